//! What can differ between the sides of a comparison besides the executable, and the servers of one side.

use std::fs;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::{Parser, ValueEnum};
use ringfort_testkit::certificates::Authority;
use ringfort_testkit::tls::ClientTls;
use ringfort_testkit::{Cluster, Router, ServerOptions, retry};

use super::collector;
use crate::launcher::{Launcher, running};
use crate::load::Target;
use crate::peers::Peer;

/// The maximum time until a new cluster accepts changes of its users.
const ACCOUNTS_TIMEOUT: Duration = Duration::from_secs(60);
const PASSWORD_FILE: &str = "password";

#[derive(Clone, Debug, Default, Parser)]
pub(super) struct Setup {
    /// A setting of the nodes; repeatable
    #[arg(long = "set", value_name = "SECTION.KEY=VALUE", value_parser = parse_setting)]
    settings: Vec<(String, String)>,
    /// An argument for `ringfort bench`, such as --route or --protocol=client; repeatable
    #[arg(long = "bench-arg", value_name = "ARGUMENT", allow_hyphen_values = true)]
    bench_arguments: Vec<String>,
    /// Secure the connections of clients
    #[arg(long, conflicts_with = "via")]
    security: Option<Security>,
    /// Send the load through a proxy. The figures of the servers are then those of the proxy alone
    #[arg(long)]
    via: Option<Via>,
    /// Trace this share of the requests, from 0 to 1, and send the traces to a collector that discards them
    #[arg(long, value_name = "SHARE")]
    traces: Option<f64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Security {
    /// TLS without authentication
    Tls,
    /// TLS and a token
    Token,
    /// TLS and a password
    Password,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Via {
    Router,
    Haproxy,
}

/// The running servers of a side.
pub(super) struct Side<'a> {
    setup: &'a Setup,
    launcher: &'a Launcher,
    router: Option<Router>,
    haproxy: Option<Peer>,
    cluster: Cluster,
    /// Owns the files of the certificates.
    _authority: Authority,
    /// The file with the authority's certificate.
    ca: String,
}

impl Setup {
    pub(super) fn start<'a>(
        &'a self,
        launcher: &'a Launcher,
        nodes: usize,
    ) -> anyhow::Result<Side<'a>> {
        let authority = Authority::new()?;
        let files = authority.sign_server()?;
        let tls = ClientTls::new(&files.ca, None)?;
        let mut settings = Vec::new();
        if self.security.is_some() {
            settings.push(("security.client_cert", files.cert.display().to_string()));
            settings.push(("security.client_key", files.key.display().to_string()));
        }
        if self.has_users() {
            let file = launcher.directory.file(PASSWORD_FILE);
            fs::write(&file, "only for this benchmark")?;
            settings.push(("security.root_password_file", file.display().to_string()));
        }
        if let Some(share) = self.traces {
            settings
                .push(("tracing.endpoint", format!("http://{}/v1/traces", collector::start()?)));
            settings.push(("tracing.sample", share.to_string()));
        }
        settings.extend(self.settings.iter().map(|(key, value)| (key.as_str(), value.clone())));
        let cluster = launcher.cluster_with(nodes, |options: ServerOptions| {
            let options = if self.security.is_some() { options.client_tls(&tls) } else { options };
            settings.iter().fold(options, |options, (key, value)| options.set(key, value))
        })?;
        let ca = files.ca.display().to_string();
        let (router, haproxy) = match self.via {
            Some(Via::Router) => (Some(launcher.router(&cluster)?), None),
            Some(Via::Haproxy) => {
                (None, Some(Peer::haproxy(&cluster.ports(), &launcher.directory)?))
            }
            None => (None, None),
        };
        let side =
            Side { setup: self, launcher, router, haproxy, cluster, _authority: authority, ca };
        if self.has_users() { side.add_user() } else { side.cluster.await_feature_level() }?;
        Ok(side)
    }

    fn has_users(&self) -> bool {
        matches!(self.security, Some(Security::Token | Security::Password))
    }
}

impl Side<'_> {
    /// The target for the next load. Each target has a new token, because tokens expire.
    pub(super) fn target(&self) -> anyhow::Result<Target> {
        let mut target = match (&self.router, &self.haproxy) {
            (Some(router), _) => Target::of([&**router])?,
            (_, Some(haproxy)) => haproxy.target(),
            _ => Target::of(running(&self.cluster))?,
        };
        if let Some(security) = self.setup.security {
            for endpoint in &mut target.endpoints {
                *endpoint = endpoint.replace("http:", "https:");
            }
            target.arguments = self.credentials(security)?;
        }
        target.arguments.extend_from_slice(&self.setup.bench_arguments);
        Ok(target)
    }

    /// The arguments with which the load generator connects and logs in.
    fn credentials(&self, security: Security) -> anyhow::Result<Vec<String>> {
        let file = |name| self.launcher.directory.file(name).display().to_string();
        let mut arguments = vec![format!("--ca={}", self.ca)];
        match security {
            Security::Tls => {}
            Security::Token => {
                fs::write(file("token"), self.auth("bench", "token")?)?;
                arguments.push(format!("--token-file={}", file("token")));
            }
            Security::Password => {
                arguments.push("--user=bench".to_owned());
                arguments.push(format!("--password-file={}", file(PASSWORD_FILE)));
            }
        }
        Ok(arguments)
    }

    fn add_user(&self) -> anyhow::Result<()> {
        retry("the cluster to accept roles", ACCOUNTS_TIMEOUT, || {
            self.auth("root", "role add bench --read-write _bench: --allow metrics")
        })?;
        let add = format!("user add bench --role bench --new-password-file {PASSWORD_FILE}");
        self.auth("root", &add).map(drop)
    }

    /// Runs `ringfort auth` as a user, and returns its output.
    fn auth(&self, user: &str, line: &str) -> anyhow::Result<Vec<u8>> {
        let endpoint = format!("https://127.0.0.1:{}", self.cluster.node(0).port());
        let output = Command::new(&self.launcher.executable)
            .arg("auth")
            .args(line.split(' '))
            .args(["--endpoint", &endpoint, "--ca", &self.ca])
            .args(["--user", user, "--password-file", PASSWORD_FILE])
            .current_dir(self.launcher.directory.path())
            .stdin(Stdio::null())
            .output()
            .with_context(|| format!("cannot run ringfort auth {line}"))?;
        ensure!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(output.stdout)
    }
}

fn parse_setting(text: &str) -> anyhow::Result<(String, String)> {
    let (key, value) = text.split_once('=').context("expected SECTION.KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}
