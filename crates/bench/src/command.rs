//! Executes `ringfort bench`.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Context;
use ringfort_client::Security;
use ringfort_types::random::Random;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::LocalSet;

use crate::arguments::{Arguments, Protocol, UsageError, Workload};
use crate::clean::{self, Trail};
use crate::drive::{Measured, Phase, drive};
use crate::drivers::{Endpoint, Servers, endpoint};
use crate::progress::Until;
use crate::report::Report;
use crate::workload::{Operations, Values};

/// Runs the load and returns the result.
///
/// # Errors
/// No server responds at the endpoint, or a given process cannot be read. Invalid arguments are a [`crate::UsageError`].
pub fn execute(arguments: Arguments) -> anyhow::Result<Report> {
    execute_with(arguments, Security::default())
}

/// As [`execute`], with TLS settings and credentials for Ringfort.
///
/// # Errors
/// As [`execute`].
pub fn execute_with(mut arguments: Arguments, security: Security) -> anyhow::Result<Report> {
    arguments.check()?;
    if arguments.endpoints.is_empty() {
        arguments.endpoints = vec![endpoint::default_of(arguments.target).to_owned()];
    }
    let endpoints = arguments
        .endpoints
        .iter()
        .map(|text| endpoint::parse(text, arguments.target))
        .collect::<Result<Vec<_>, _>>()?;
    if arguments.protocol == Protocol::Grpc && endpoints.iter().any(Endpoint::is_tls) {
        return Err(UsageError("--protocol grpc has no TLS: use http or client".to_owned()).into());
    }
    let servers = Servers { endpoints, security };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        // The default of 61 polls would look for I/O too seldom: only lanes run here.
        .event_interval(127)
        .build()
        .context("cannot start the runtime")?;
    let report = run_and_clean(&arguments, &servers, interrupted);
    let report = LocalSet::new().block_on(&runtime, report);
    // Dropping the runtime would wait for unfinished DNS queries.
    runtime.shutdown_background();
    report
}

/// Waits for a signal to terminate.
async fn interrupted() -> std::io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    tokio::select! {
        interrupt = tokio::signal::ctrl_c() => interrupt,
        _ = terminate.recv() => Ok(()),
        _ = hangup.recv() => Ok(()),
    }
}

/// Runs all phases, and removes the keys that they wrote, unless they should remain. The first interrupt ends the phases, the second one
/// the removal.
async fn run_and_clean<I: Future<Output = std::io::Result<()>>>(
    arguments: &Arguments,
    servers: &Servers,
    interrupted: impl Fn() -> I,
) -> anyhow::Result<Report> {
    let values = Values::new(arguments.value_bytes, &mut Random::new(arguments.seed));
    let values = Rc::new(values);
    let stays = clean::stays(arguments, servers, &values).await;
    let trail = Trail::default();
    let report = run_phases(arguments, servers, &values, &trail, pin!(interrupted())).await;
    if stays {
        return report;
    }
    match clean::remove(arguments, servers, &values, &trail, interrupted()).await {
        Ok(()) => report,
        Err(left) => match report {
            Ok(report) => Ok(Report { keys_left: Some(left), ..report }),
            Err(error) => Err(error.context(left)),
        },
    }
}

/// Runs the optional load and the measured run. An interrupt between the two ends the second.
async fn run_phases(
    arguments: &Arguments,
    servers: &Servers,
    values: &Rc<Values>,
    trail: &Trail,
    mut interrupt: impl Future<Output = std::io::Result<()>> + Unpin,
) -> anyhow::Result<Report> {
    let load = |trail| Phase {
        name: "load",
        operations: Operations::load(arguments).counted_by(trail),
        warmup: Duration::ZERO,
        until: Until::Operations(arguments.keys),
        rate: None,
        is_watched: false,
    };
    let mut loaded: Option<Measured> = None;
    if arguments.load {
        let phase = load(&trail.loaded);
        let measured = drive(arguments, servers, values, phase, &mut interrupt).await?;
        anyhow::ensure!(
            !measured.interrupted,
            "interrupted while keys were loaded; nothing was measured"
        );
        loaded = Some(measured);
    }
    let phase = if arguments.workload == Workload::Load {
        Phase { rate: arguments.rate, ..load(&trail.sent) }
    } else {
        Phase {
            name: "run",
            operations: Operations::new(arguments).counted_by(&trail.sent),
            warmup: arguments.warmup,
            until: arguments
                .requests
                .map_or_else(|| Until::Elapsed(arguments.measured_time()), Until::Operations),
            rate: arguments.rate,
            is_watched: arguments.watchers > 0,
        }
    };
    let measured = drive(arguments, servers, values, phase, &mut interrupt).await?;
    let mut report = Report::new(arguments, measured)?;
    if let Some(loaded) = loaded {
        let load_report = Report::new(arguments, loaded)?;
        report.add_errors(load_report.errors, load_report.error_examples);
    }
    Ok(report)
}

#[cfg(test)]
pub(crate) mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct CommandLine {
        #[command(flatten)]
        arguments: Arguments,
    }

    pub(crate) fn arguments(line: &[&str]) -> Arguments {
        CommandLine::try_parse_from(["bench"].iter().chain(line)).unwrap().arguments
    }

    #[test]
    fn errors_of_invalid_arguments_name_the_option() {
        for (line, flag) in [
            (&["--connections", "0"][..], "--connections"),
            (&["--keys", "0"], "--keys"),
            (&["--route", "--target", "etcd"], "--route"),
            (&["--read-share", "1.1"], "--read-share"),
            (&["--read-share", "NaN"], "--read-share"),
            (&["--rate", "0"], "--rate"),
            (&["--rate", "inf"], "--rate"),
            (&["--requests", "0"], "--requests"),
            (&["--watchers", "1", "--workload", "get"], "--watchers"),
            (&["--duration", "0s"], "--duration"),
            (&["--etcd-channels", "65"], "--etcd-channels"),
            (&["--value-bytes", "99999999"], "--value-bytes"),
            (&["--workload", "load", "--load"], "--workload"),
            (&["--workload", "scan", "--target", "redis"], "--target"),
            (&["--workload", "range", "--protocol", "grpc"], "--protocol grpc"),
            (&["--protocol", "client", "--target", "redis"], "--protocol"),
            (&["--protocol", "grpc", "--endpoint", "https://127.0.0.1:1"], "TLS"),
            (&["--workload", "increment", "--load"], "--load"),
            (&["--workload", "transfer", "--keys", "1"], "two keys"),
            (&["--workload", "scan", "--value-bytes", "901"], "--value-bytes"),
            (&["--target", "etcd", "--endpoint", "https://127.0.0.1:1"], "TLS"),
        ] {
            let error = execute(arguments(line)).unwrap_err();
            assert!(error.is::<UsageError>(), "{line:?}: {error}");
            assert!(error.to_string().contains(flag), "{line:?}: {error}");
        }
    }

    /// The server accepts connections and never responds.
    #[test]
    fn an_interrupted_load_is_followed_by_no_run() {
        let mute = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoints = vec![mute.local_addr().unwrap().into()];
        let servers = Servers { endpoints, security: Security::default() };
        let line = ["--load", "--connections", "2", "--timeout", "50ms"];
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let interrupted = || std::future::ready(Ok(()));
        let arguments = arguments(&line);
        let report = run_and_clean(&arguments, &servers, interrupted);
        let error = format!("{:#}", LocalSet::new().block_on(&runtime, report).unwrap_err());
        assert!(error.contains("interrupted while keys were loaded"), "{error}");
    }

    #[test]
    fn the_defaults_are_valid() {
        arguments(&[]).check().unwrap();
    }
}
