//! Builds the images from the Dockerfile, and checks them.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::ensure;
use ringfort_testkit::http::HttpClient;
use ringfort_testkit::wait_until;
use xtask::shell::Shell;

use super::{WaitFor, step};
use crate::directory::LabDirectory;

/// What the Dockerfile builds in.
const BUILD_IMAGE: &str = "rust:1-slim-bookworm";
/// The stand-in for it.
const LOCAL_BUILD_IMAGE: &str = "ringfort-build-base";
const IMAGE_BYTES_MAX: u64 = 64_000_000;
const START_MAX: Duration = Duration::from_secs(1);
const HEALTH: &str = "docker inspect --format '({{.State.Health.Status}})' $CONTAINER";
/// Creates the directory `$context` below `$SCRATCH`, with the last stages of the Dockerfile and the files for `$EXECUTABLE`.
pub(super) const CONTEXT: &str = r#"
context=$(mktemp -d -p "$SCRATCH")
sh deploy/image/assemble.sh "$EXECUTABLE" "$context/image"
{ printf 'FROM scratch AS build\nCOPY image /image\n'; sed -n '/^FROM scratch AS base/,$p' Dockerfile; } > "$context/Dockerfile"
"#;

/// Builds `ringfort` and `ringfort-router`, with these features of cargo.
pub(super) fn build(root: &Path, build_image: Option<&str>, features: &str) -> anyhow::Result<()> {
    let shell = Shell::new(root);
    let build_image = match build_image {
        Some(image) => image,
        None if shell.run(&format!("docker pull --quiet {BUILD_IMAGE}")).is_ok() => BUILD_IMAGE,
        None => local_build_image(root)?,
    };
    step("build the images");
    // Other images may lack rustup, which installs the tool for the profile.
    let shell = shell.with("NO_PROFILE", if build_image == BUILD_IMAGE { "" } else { "1" });
    shell.with("BUILD_IMAGE", build_image).with("FEATURES", features).run(
        "arguments='--build-arg BUILD_IMAGE --build-arg FEATURES --build-arg NO_PROFILE'
         docker build $arguments --tag ringfort .
         docker build $arguments --tag ringfort-router --target router .",
    )?;
    Ok(())
}

/// Builds `ringfort` and `ringfort-router` around a static executable.
pub(super) fn build_around(root: &Path, executable: &Path) -> anyhow::Result<()> {
    step("build the images around the executable");
    let scratch = LabDirectory::new(root)?;
    Shell::new(root).with("EXECUTABLE", executable).with("SCRATCH", scratch.path()).run(
        &format!(
            r#"{CONTEXT}
           docker build --tag ringfort "$context"
           docker build --tag ringfort-router --target router "$context""#
        ),
    )?;
    Ok(())
}

/// Creates the image of the build stage: Debian with compilers, this machine's toolchain, and the packages that cargo has here.
fn local_build_image(root: &Path) -> anyhow::Result<&'static str> {
    const SCRIPT: &str = r#"
debootstrap --variant=minbase --include=gcc,g++,libc6-dev,libclang-dev,ca-certificates bookworm "$TREE"
mkdir -p "$TREE/usr/local/rust" "$TREE/usr/local/cargo"
cp -a "$(readlink -f "$(rustc --print sysroot)")"/{bin,lib} "$TREE/usr/local/rust/"
cargo fetch --locked
cp -a "${CARGO_HOME:-$HOME/.cargo}/registry" "$TREE/usr/local/cargo/"
tar -C "$TREE" -c . | docker import \
  --change 'ENV PATH=/usr/local/rust/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin' \
  --change 'ENV CARGO_HOME=/usr/local/cargo' --change 'ENV CARGO_NET_OFFLINE=true' - "$IMAGE"
"#;
    let shell = Shell::new(root).with("IMAGE", LOCAL_BUILD_IMAGE);
    if shell.run("docker image inspect $IMAGE").is_err() {
        step("create an image for the build stage");
        let directory = LabDirectory::new(root)?;
        shell.with("TREE", directory.fresh("tree")?).run(SCRIPT)?;
    }
    Ok(LOCAL_BUILD_IMAGE)
}

/// Checks what the manual says about single containers.
pub(super) fn check(shell: &Shell, engine: &str) -> anyhow::Result<()> {
    let size = shell.run("docker image inspect --format '{{.Size}}' ringfort")?;
    println!("  the image has {size} bytes");
    let is_small = size.parse::<u64>()? <= IMAGE_BYTES_MAX;
    ensure!(is_small || engine == "rocksdb", "more than {IMAGE_BYTES_MAX} bytes");

    step("a node starts fast, with any user and a read-only file system");
    let open = format!(
        "--read-only --user 12345:12345 --publish 127.0.0.1:7400:7400 --env RINGFORT_SECURITY__INSECURE=true \
         --env RINGFORT_LISTEN__CLIENT=0.0.0.0:7400 --env RINGFORT_LISTEN__ADVERTISE_CLIENT=127.0.0.1:7400 \
         --env RINGFORT_STORAGE__ENGINE={engine} ringfort"
    );
    with_container(shell, &open, |node| {
        let begun = Instant::now();
        let mut client = HttpClient::new(7400);
        wait_until("the container to be ready", START_MAX * 60, || {
            Ok(client.is_ok("/readyz").then_some(()))
        })?;
        let took = begun.elapsed();
        println!("  ready {} ms after its start", took.as_millis());
        ensure!(took <= START_MAX, "more than {START_MAX:?}");
        node.expect("docker exec $CONTAINER /ringfort cluster status -o json", engine)?;
        let count = "docker cp $CONTAINER:/etc/ssl/certs/ca-certificates.crt - | grep -ac 'BEGIN CERTIFICATE'";
        ensure!(node.run(count)?.parse::<u32>()? > 50, "the public CAs are missing");
        Ok(())
    })?;

    step("without settings it is healthy, and says what to set; so are both kinds of routers");
    with_container(shell, "ringfort", |node| {
        node.wait_for(HEALTH, "(healthy)")?;
        node.expect("docker logs $CONTAINER 2>&1", "Set RINGFORT_LISTEN__CLIENT=0.0.0.0:7400")?;
        for router in ["ringfort-router", "ringfort router"] {
            let beside = format!("--network container:$CONTAINER {router}");
            with_container(node, &beside, |router| router.wait_for(HEALTH, "(healthy)"))?;
        }
        Ok(())
    })
}

/// Runs a container while `check` runs, which knows it as `$CONTAINER`.
fn with_container(
    shell: &Shell,
    arguments: &str,
    check: impl FnOnce(&Shell) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let shell = shell.with("CONTAINER", shell.run(&format!("docker run --detach {arguments}"))?);
    let checked = check(&shell);
    shell.run("docker rm --force --volumes $CONTAINER")?;
    checked
}
