//! `cargo xtask release`: builds everything that a release publishes into `target/artifacts`. It publishes nothing.
//!
//! Each architecture has one static executable, which goes into its archive, its package and its images.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use clap::Args;
use xtask::chart;
use xtask::shell::Shell;
use xtask::workspace::{target_directory, version};

use super::{image, package, step};
use crate::directory::LabDirectory;
use crate::dist;
use crate::options::existing_file;

const ARCHIVE: &str = r#"
name=ringfort-$VERSION-linux-$ARCHITECTURE
mkdir "$SCRATCH/$name"
install -m 755 "$EXECUTABLE" "$SCRATCH/$name/ringfort"
cp LICENSE CHANGELOG.md crates/ringfort/*.example.toml deploy/systemd/*.service "$SCRATCH/$name/"
ln -s ringfort "$SCRATCH/$name/ringfort-router"
tar -C "$SCRATCH" --owner 0 --group 0 -czf "$OUTPUT/$name.tar.gz" $name
"#;
/// Builds the stages in `$context`. No step runs in them, so they need no emulator.
const IMAGES: &str = r#"
images=()
for target in $TARGETS; do
  image=$REPOSITORY-$target
  image=${image%-server}:$VERSION$VARIANT
  # The earlier builder cannot name another architecture.
  DOCKER_BUILDKIT=1 docker build --platform linux/$ARCHITECTURE --build-arg RINGFORT_REVISION="$(git rev-parse --short HEAD)" \
    --target $target --tag $image-$ARCHITECTURE "$context"
  [ "$(docker image inspect --format '{{.Architecture}}' $image-$ARCHITECTURE)" = $ARCHITECTURE ]
  # The name that the chart uses, for a machine that loads this file.
  docker tag $image-$ARCHITECTURE $image
  images+=($image-$ARCHITECTURE $image)
done
docker save "${images[@]}" | gzip > "$OUTPUT/ringfort-$VERSION$VARIANT-images-$ARCHITECTURE.tar.gz"
"#;
const SDKS: &str = r#"for task in sdk/*/task; do "$task" package "$OUTPUT"; done"#;
const CHART: &str = r#"
cp -a deploy/chart "$CHART"
sed -i "s|^  repository: .*|  repository: $REPOSITORY|" "$CHART/values.yaml"
helm package "$CHART" --destination "$OUTPUT"
"#;

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// The name of the images
    #[arg(long, value_name = "NAME", default_value = "ringfort")]
    repository: String,
    /// Fail unless this tag matches the version
    #[arg(long, value_name = "vVERSION")]
    tag: Option<String>,
    /// Also build the image with the engine rocksdb
    #[arg(long)]
    rocksdb: bool,
    /// Build without profile-guided optimization
    #[arg(long)]
    no_profile: bool,
    /// Also package this executable, which `cargo xtask dist` has built on a machine with the other architecture
    #[arg(long, value_name = "PATH", value_parser = existing_file)]
    other_executable: Option<PathBuf>,
}

pub(crate) fn run(root: &Path, options: &Options) -> anyhow::Result<()> {
    let (repository, tag, version) = (&options.repository, options.tag.as_deref(), version(root)?);
    ensure!(tag.is_none_or(|tag| tag == format!("v{version}")), "the tag must be v{version}");
    let is_plain =
        |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'_' | b'-' | b'/' | b':');
    ensure!(repository.bytes().all(is_plain), "--repository is an image's name in lower case");
    let output = target_directory(root).join("artifacts");
    let shell = Shell::new(root)
        .with("VERSION", &version)
        .with("REPOSITORY", repository)
        .with("OUTPUT", &output);
    shell.require("docker helm dpkg-deb git python3 npm")?;
    shell.run(r#"docker version; rm -rf "$OUTPUT"; mkdir -p "$OUTPUT""#)?;

    step("SDKs");
    shell.run(SDKS)?;
    let executables = executables(root, options)?;
    let scratch = LabDirectory::new(root)?;
    let shell = shell
        .with("SCRATCH", scratch.fresh("files")?)
        .with("COMPLETIONS", scratch.fresh("completions")?);
    // This machine's comes last, so that the images without an architecture in their name run here.
    let (native, own_architecture) =
        executables.last().context("this architecture is not released")?;
    package::write_completions(&shell, native)?;
    let images = [image::CONTEXT, IMAGES].concat();
    for (executable, architecture) in &executables {
        step(&format!("archive, package and images for {architecture}"));
        let shell = shell.with("EXECUTABLE", executable).with("ARCHITECTURE", architecture);
        shell.run(ARCHIVE)?;
        package::build(&shell, &output.join(format!("ringfort_{version}_{architecture}.deb")))?;
        shell.with("TARGETS", "server router").with("VARIANT", "").run(&images)?;
    }
    if options.rocksdb {
        let executable = dist::build(root, "rocksdb", !options.no_profile)?;
        let shell = shell.with("EXECUTABLE", executable).with("ARCHITECTURE", own_architecture);
        shell.with("TARGETS", "server").with("VARIANT", "-rocksdb").run(&images)?;
    }
    step("chart, manifests and checksums");
    let shell = shell.with("CHART", scratch.file("chart"));
    shell.run(CHART)?;
    let manifests = output.join(format!("ringfort-{version}-kubernetes.yaml"));
    std::fs::write(manifests, chart::manifests(&shell)?)?;
    println!("{}", shell.run(r#"cd "$OUTPUT"; pwd; sha256sum ringfort* | tee SHA256SUMS"#)?);
    Ok(())
}

/// The executables with their architectures. This machine's is built here, and is the last.
fn executables(root: &Path, options: &Options) -> anyhow::Result<Vec<(PathBuf, &'static str)>> {
    let (own, other, machine) = match std::env::consts::ARCH {
        "x86_64" => ("amd64", "arm64", "AArch64"),
        "aarch64" => ("arm64", "amd64", "X86-64"),
        _ => bail!("only x86_64 and aarch64 are released"),
    };
    if let Some(executable) = &options.other_executable {
        let shell = Shell::new(root).with("EXECUTABLE", executable);
        let header = shell.run(r#"readelf --file-header "$EXECUTABLE""#)?;
        ensure!(header.contains(machine), "--other-executable is not built for {other}");
    }
    let given = options.other_executable.clone().map(|executable| (executable, other));
    Ok(given.into_iter().chain([(dist::build(root, "", !options.no_profile)?, own)]).collect())
}
