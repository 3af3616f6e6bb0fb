//! `cargo xtask deploy-test`: builds the images, runs the files of Compose, and kills and replaces containers while a client writes.
//!
//! Needs a Docker daemon, Compose 2 or later, and the ports 6379 to 6381, 7400, 7410, 7420 and 7500 of the loopback address. Where the
//! build stage's image cannot be pulled, the command creates one from this machine's Rust toolchain and a Debian system of `debootstrap`.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::Args;
use xtask::shell::Shell;

use super::writer::{Failures, Writer};
use super::{WaitFor, image, redis, step};
use crate::directory::LabDirectory;
use crate::options::existing_file;

const FUNCTIONS: &str = r#"
export COMPOSE_PROJECT_NAME=ringfort-deploy-test
compose() { if docker compose version >/dev/null 2>&1; then docker compose "$@"; else docker-compose "$@"; fi; }
ringfort() { compose exec -T node1 /ringfort "$@"; }
client() {
  if [ $SCHEME = http ]; then curl --silent "$@"; return; fi
  curl --silent --cacert "$RINGFORT_SECRETS/ca.pem" --user "root:$(cat "$RINGFORT_SECRETS/root.password")" "$@"
}
URL=$SCHEME://127.0.0.1:7500
"#;

#[derive(Args, Debug, Default)]
pub(crate) struct Options {
    /// The image in which the executable is built
    #[arg(long, value_name = "NAME")]
    build_image: Option<String>,
    /// Make the images from this static executable instead of compiling one
    #[arg(long, value_name = "PATH", value_parser = existing_file, conflicts_with_all = ["build_image", "no_build"])]
    executable: Option<PathBuf>,
    /// Test the images that Docker already has
    #[arg(long)]
    no_build: bool,
    /// Test the variant with the engine rocksdb
    #[arg(long)]
    rocksdb: bool,
}

pub(crate) fn run(root: &Path, options: &Options) -> anyhow::Result<()> {
    let shell = Shell::new(root);
    shell.run("docker version").context("a Docker daemon is needed")?;
    if let Some(executable) = &options.executable {
        image::build_around(root, executable)?;
    } else if !options.no_build {
        image::build(
            root,
            options.build_image.as_deref(),
            if options.rocksdb { "rocksdb" } else { "" },
        )?;
    }
    image::check(&shell, if options.rocksdb { "rocksdb" } else { "memory" })?;
    let directory = LabDirectory::new(root)?;
    let shell = shell.with("RINGFORT_SECRETS", directory.fresh("secrets")?).defining(FUNCTIONS);
    for (scheme, files) in
        [("http", "compose.yaml"), ("https", "compose.yaml:compose.tls.yaml:compose.redis.yaml")]
    {
        step(&format!("start {files} from nothing"));
        let shell = shell.with("SCHEME", scheme).with("COMPOSE_FILE", files);
        let checked = check_start(&shell, scheme).and_then(|()| check_changes(&shell, files));
        if checked.is_err() {
            eprintln!("{}", shell.run("compose logs --tail 20")?);
        }
        shell.run("compose down --volumes --timeout 10")?;
        checked?;
    }
    println!("deploy-test: everything holds");
    Ok(())
}

fn check_start(shell: &Shell, scheme: &str) -> anyhow::Result<()> {
    shell.run(
        r#"(umask 022; head -c 24 /dev/urandom | base64 > "$RINGFORT_SECRETS/root.password")
           compose up --detach --no-build --wait
           compose cp node1:/certificates/ca.pem "$RINGFORT_SECRETS""#,
    )?;
    if scheme == "https" {
        shell.expect("client --user root:wrong -w '%{http_code}' $URL/v1/kv/k", "401")?;
    }
    let map = shell.run("client $URL/v1/cluster/map")?;
    for (node, port) in [(1, 7400), (2, 7410), (3, 7420)] {
        ensure!(map.contains(&format!("127.0.0.1:{port}")), "{map}");
        shell.run(&format!("client --fail $SCHEME://127.0.0.1:{port}/readyz"))?;
        let up = format!("ringfort_router_node_up{{address=\"node{node}:7400\"}} 1");
        shell.wait_for("client $URL/metrics", &up)?;
    }
    let metrics = shell.run("client $URL/metrics")?;
    ensure!(!metrics.contains("address=\"127.0.0.1"), "the router dials the host's addresses");
    Ok(())
}

fn check_changes(shell: &Shell, files: &str) -> anyhow::Result<()> {
    let redis = files.contains("redis").then(|| redis_client(shell)).transpose()?;
    if let Some(redis) = &redis {
        redis.check_scripts()?;
    }
    let mut writer = Writer::new(shell.clone());
    writer.during("kill a container, and start it again", Failures::Allowed, || {
        shell
            .run("compose kill -s SIGKILL node2; compose up --detach --no-deps --wait node2")
            .map(drop)
    })?;
    let replace = |services: &str| {
        let script = format!(
            r#"for service in {services}; do
                 before=$(compose ps --quiet $service)
                 compose up --detach --no-deps --wait $service
                 [ "$before" != "$(compose ps --quiet $service)" ]
               done"#
        );
        shell.run(&script).map(drop)
    };
    shell.run(
        r"printf 'FROM ringfort\nLABEL deploy-test=%s\n' $RANDOM | docker build --tag ringfort -",
    )?;
    let upgrade = || replace("node1 node2 node3");
    writer.during("upgrade the nodes", Failures::None, || match &redis {
        Some(redis) => redis.count_during(upgrade),
        None => upgrade(),
    })?;
    // Only one container can have the published port.
    writer.during("upgrade the router", Failures::Allowed, || replace("router"))
}

fn redis_client(shell: &Shell) -> anyhow::Result<redis::Client> {
    Ok(redis::Client {
        addresses: (6379..=6381).map(|port| format!("127.0.0.1:{port}")).collect(),
        host: "redis".to_owned(),
        ca: shell.run(r#"echo "$RINGFORT_SECRETS/ca.pem""#)?.into(),
        user: "root",
        password: shell.run(r#"cat "$RINGFORT_SECRETS/root.password""#)?,
    })
}
