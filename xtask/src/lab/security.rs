//! `cargo xtask security`: what TLS and credentials cost a single node at 64 kept connections.
//!
//! Each round measures every mode on a new node, and begins with another mode than the round before. A ratio is the median of the ratios
//! within the rounds, so that slow changes of the machine cancel out.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use anyhow::{Context, ensure};

use super::load::{Load, LoadResult, Target, Until, median};
use super::options::Options;
use super::process::LabDirectory;
use super::servers::{
    START_PATIENCE, STOP_PATIENCE, Server, System, release_executable, target_directory,
};

const KEYS: u64 = 10_000;
const WORKLOADS: [&str; 2] = ["put", "get"];
/// The others are compared with the first.
const MODES: [Mode; 4] = [
    Mode { name: "plain", has_tls: false, credentials: "" },
    Mode { name: "TLS", has_tls: true, credentials: "" },
    Mode { name: "TLS+token", has_tls: true, credentials: "--token-file token" },
    Mode { name: "TLS+password", has_tls: true, credentials: AS_USER },
];
const AS_ROOT: &str = "--user root --password-file password";
const AS_USER: &str = "--user bench --password-file password";

struct Mode {
    name: &'static str,
    has_tls: bool,
    /// The flags of the load generator. Empty: authentication is off.
    credentials: &'static str,
}

/// The results by mode and workload.
type Round = [[LoadResult; WORKLOADS.len()]; MODES.len()];

/// Runs the command.
pub(crate) fn security(root: &Path, arguments: &[String]) -> anyhow::Result<ExitCode> {
    let mut options = Options::new(arguments);
    let rounds = options.number("--rounds", 4, 100)?;
    // Both workloads must end before the token expires.
    let seconds = options.number("--seconds", 3, 300)?;
    let chosen = options.text("--executable")?;
    options.finish()?;
    let executable = release_executable(root, chosen)?;
    let directory = LabDirectory::new(&target_directory(root))?;
    let lab = Lab { executable, files: directory.fresh("credentials")?, directory };
    std::fs::write(lab.files.join("password"), "only for this benchmark")?;
    std::fs::write(lab.files.join("profile.toml"), "ca = \"ca.pem\"")?;
    lab.run("certs init node --dir .")?;
    let mut results = vec![Round::default(); usize::try_from(rounds)?];
    for (number, round) in results.iter_mut().enumerate() {
        for mode in (0..MODES.len()).map(|step| (number + step) % MODES.len()) {
            eprintln!("round {} of {rounds}: {}", number + 1, MODES[mode].name);
            round[mode] = lab.measure(&MODES[mode], seconds)?;
        }
    }
    print!("{}", table(&results));
    Ok(ExitCode::SUCCESS)
}

struct Lab {
    executable: PathBuf,
    directory: LabDirectory,
    /// The directory with certificates and secrets, in which commands run.
    files: PathBuf,
}

impl Lab {
    fn measure(&self, mode: &Mode, seconds: u64) -> anyhow::Result<[LoadResult; 2]> {
        let (mut server, endpoint) = self.start(mode)?;
        if !mode.credentials.is_empty() {
            let auth =
                |line: &str, user| self.run(&format!("auth {line} {user} --endpoint {endpoint}"));
            auth("role add bench --read-write _bench: --allow metrics", AS_ROOT)?;
            auth("user add bench --role bench --new-password-file password", AS_ROOT)?;
            std::fs::write(self.files.join("token"), auth("token", AS_USER)?)?;
        }
        let target = Target { endpoints: vec![endpoint], ..server.target() };
        let run = |load: Load| {
            let mut command = load.command(&self.executable, &target);
            load.run_as(self.complete(&mut command, mode.credentials), &target)
        };
        run(Load::of_all(KEYS))?;
        let until = Until::Seconds(seconds);
        let [put, get] =
            WORKLOADS.map(|workload| run(Load { workload, until, ..Load::of_all(KEYS) }));
        let results = [put?, get?];
        server.process.terminate(STOP_PATIENCE)?;
        Ok(results)
    }

    /// Starts a node. Returns it with its endpoint when it is ready.
    fn start(&self, mode: &Mode) -> anyhow::Result<(Server, String)> {
        let setting = |key, file| format!("security.{key}={}", self.files.join(file).display());
        let mut settings = Vec::new();
        if mode.has_tls {
            settings
                .extend([setting("client_cert", "node.pem"), setting("client_key", "node.key")]);
        }
        if !mode.credentials.is_empty() {
            settings.push(setting("root_password_file", "password"));
        }
        let data = self.directory.fresh("ringfort")?;
        let mut server = Server::spawn_with(
            System::Ringfort,
            &self.executable,
            &self.directory,
            &data,
            &settings,
        )?;
        let scheme = if mode.has_tls { "https" } else { "http" };
        let endpoint = format!("{scheme}://{}", server.address);
        let health = format!("health --endpoint {endpoint}");
        server.process.await_that(START_PATIENCE, || self.run(&health).is_ok())?;
        Ok((server, endpoint))
    }

    /// Runs the executable, and returns its output.
    fn run(&self, line: &str) -> anyhow::Result<Vec<u8>> {
        let output = self.complete(&mut Command::new(&self.executable), line).output();
        let output = output.with_context(|| format!("cannot run ringfort {line}"))?;
        ensure!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(output.stdout)
    }

    /// Adds arguments to a command, and lets it find the files.
    fn complete<'a>(&self, command: &'a mut Command, words: &str) -> &'a mut Command {
        command.args(words.split_whitespace()).stdin(Stdio::null());
        command.current_dir(&self.files).env("RINGFORT_PROFILE", "profile.toml")
    }
}

fn table(rounds: &[Round]) -> String {
    let mut text = "| workload | mode | operations/s | ratio to plain | p99, µs | server CPU, µs/op | generator CPU, µs/op |\n".to_owned();
    text += "| --- | --- | ---: | ---: | ---: | ---: | ---: |\n";
    for (load, workload) in WORKLOADS.iter().enumerate() {
        for (mode, Mode { name, .. }) in MODES.iter().enumerate() {
            let rate = |round: &Round| round[mode][load].per_second;
            text += &format!(
                "| {workload} | {name} | {:.0} | {:.2} | {:.0} | {:.1} | {:.1} |\n",
                median(rounds, |round| Some(rate(round))),
                median(rounds, |round| Some(rate(round) / round[0][load].per_second)),
                median(rounds, |round| Some(round[mode][load].p99_us)),
                median(rounds, |round| round[mode][load].cpu_us),
                median(rounds, |round| round[mode][load].generator_cpu_us),
            );
        }
    }
    text
}
