//! `ringfort server` and `ringfort router`: one node or router, from its configuration to its end.
//!
//! ```text
//!   configuration ──► log ──► start ──► serving ──SIGTERM, SIGINT, end of the parent──► stop ──► exit 0
//!                               │          │ ▲
//!                               │          └─┘ SIGHUP: level and output of the log, certificates
//!                               └─ a stop while starting: exit 0 at once (nothing was promised yet)
//! ```
//!
//! A second SIGTERM or SIGINT ends the process at once: what was acknowledged is on the disk anyway. For the same reason, a stop does
//! not wait for ever for a thread that hangs.

use std::io::Read;
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant};

use ringfort_api::diagnostics::Diagnostics;
use rustix::process::Signal;
use tokio::signal::unix::{SignalKind, signal};

use crate::arguments::{RouterArguments, ServerArguments};
use crate::config::{Effective, Problems, Role, Sources};
use crate::exit::{Exit, Failure};
use crate::host::{self, Certificates};
use crate::logging::{self, Logging, Output};
use crate::{allocator, diagnostics, output, pauses, scheduling, service_manager};

/// The time that a stop gets beyond its settings, to hand over leaderships and to finish the disk operations under way.
const STOP_MARGIN: Duration = Duration::from_secs(10);

pub(crate) fn run(arguments: &ServerArguments) -> Result<Exit, Failure> {
    // Before any thread is started.
    scheduling::run_in_batches();
    let sources = Sources::with_environment(arguments.config.clone(), arguments.flags());
    run_from(&sources, arguments.stop_with_stdin)
}

pub(crate) fn run_router(arguments: &RouterArguments) -> Result<Exit, Failure> {
    scheduling::run_in_batches();
    let sources =
        Sources::with_environment(arguments.config.clone(), arguments.settings.set.clone());
    run_from(&Sources { role: Role::Router, ..sources }, arguments.stop_with_stdin)
}

fn run_from(sources: &Sources, stop_with_stdin: bool) -> Result<Exit, Failure> {
    let effective = match Effective::load(sources) {
        Ok(effective) => effective,
        Err(problems) => {
            output::say(&problems.to_string());
            return Ok(Exit::Usage);
        }
    };
    if host::has_little_memory(&effective.settings) {
        allocator::return_at_once();
    }
    let log = match start_log(&effective) {
        Ok(log) => log,
        Err(problems) => {
            output::say(&problems.to_string());
            return Ok(Exit::Usage);
        }
    };
    // This covers the files that libraries create too. The log is open already, so its readers keep their access.
    rustix::process::umask(rustix::fs::Mode::RWXG | rustix::fs::Mode::RWXO);
    let of_security = crate::config::security::warnings(&effective.settings);
    let of_container = crate::config::container::warning(&effective);
    for warning in effective
        .without_effect()
        .into_iter()
        .chain(of_security)
        .chain(of_container)
        .chain(effective.ignored.clone())
    {
        tracing::warn!("{warning}");
    }
    let (diagnostics, exporter) = diagnostics::start(&effective);
    let ended = serve(stop_with_stdin, sources, &effective, &log, diagnostics);
    if let Some(exporter) = exporter {
        exporter.stop();
    }
    log.flush();
    ended
}

fn start_log(effective: &Effective) -> Result<Logging, Problems> {
    let settings = &effective.settings.logging;
    logging::install(&settings.level, settings.format, &settings.output).map_err(|error| {
        let mut problems = Problems::default();
        problems.add(effective.origin("logging.output"), "logging.output", error.to_string());
        problems
    })
}

/// What happens to a running node.
enum Event {
    Stop(&'static str),
    Reload,
    Started(Result<host::Running, host::NotStarted>),
    Stopped,
}

fn serve(
    stop_with_stdin: bool,
    sources: &Sources,
    effective: &Effective,
    log: &Logging,
    diagnostics: Diagnostics,
) -> Result<Exit, Failure> {
    let (sender, events) = mpsc::channel();
    monitor_signals(sender.clone())?;
    spawn("pauses", pauses::watch)?;
    if stop_with_stdin {
        monitor_parent(sender.clone())?;
    }
    let certificates = Certificates::default();
    service_manager::notify("STATUS=starting: reads its data, or waits for other nodes");
    start_node(effective, certificates.clone(), diagnostics, sender.clone())?;
    let mut node = None;
    let why = loop {
        match next(&events)? {
            Event::Reload => {
                reload(sources, log);
                certificates.reload("SIGHUP");
            }
            Event::Started(Ok(started)) => {
                if let Some(notice) = crate::output::SLOW_BUILD {
                    tracing::info!("{notice}");
                }
                tracing::info!(version = ringfort_server::VERSION, "started");
                service_manager::notify("READY=1\nSTATUS=serving");
                node = Some(started);
            }
            Event::Started(Err(error)) => return Err(cannot_start(effective, &error)),
            Event::Stop(why) => break why,
            Event::Stopped => {}
        }
    };
    tracing::info!("stopping: {why}");
    service_manager::notify("STOPPING=1\nSTATUS=stopping");
    match node {
        Some(node) => stop_node(node, effective, sender, &events),
        None => Ok(Exit::Done),
    }
}

fn next(events: &Receiver<Event>) -> Result<Event, Failure> {
    events.recv().map_err(|_| Failure::not_done("the signal handler has ended"))
}

/// What kept the node from starting, on standard error and in the log, once where they are the same.
fn cannot_start(effective: &Effective, error: &host::NotStarted) -> Failure {
    let what = match error.setting {
        Some(key) => format!("{key} ({}): {}", effective.origin(key), error.what),
        None => error.what.clone(),
    };
    if effective.settings.logging.output != Output::Stderr {
        tracing::error!("cannot start: {what}");
    }
    Failure::new(error.exit, format_args!("cannot start: {what}"))
}

/// Starts the node beside the signals, so that a long replay can be interrupted.
fn start_node(
    effective: &Effective,
    certificates: Certificates,
    diagnostics: Diagnostics,
    events: Sender<Event>,
) -> Result<(), Failure> {
    let settings = effective.settings.clone();
    spawn("start", move || {
        let started = host::start(&settings, &certificates, diagnostics);
        // First: until this is known, a signal ends the process at once.
        send(&events, Event::Started(started));
        allocator::give_back();
    })
}

/// Stops the node beside the signals, so that a second one can end it at once.
fn stop_node(
    node: host::Running,
    effective: &Effective,
    sender: Sender<Event>,
    events: &Receiver<Event>,
) -> Result<Exit, Failure> {
    let delay = match node {
        host::Running::Node(_) => Duration::ZERO,
        host::Running::Router(_) => effective.settings.router.stop_delay,
    };
    spawn("stop", move || {
        node.stop();
        send(&sender, Event::Stopped);
    })?;
    await_stop(events, delay + effective.settings.server.stop_timeout + STOP_MARGIN)
}

fn await_stop(events: &Receiver<Event>, limit: Duration) -> Result<Exit, Failure> {
    let began = Instant::now();
    loop {
        let Ok(event) = events.recv_timeout(limit.saturating_sub(began.elapsed())) else {
            // A failure would be printed without the log's queue, and standard error may be on the disk that hangs.
            tracing::warn!(
                "the process ends without waiting for its threads, because the stop takes too long: check the disk. No acknowledged write is lost"
            );
            return Ok(Exit::Done);
        };
        match event {
            Event::Stopped => return Ok(Exit::Done),
            Event::Stop("the parent process ended") | Event::Reload | Event::Started(_) => {}
            Event::Stop(_) => {
                return Err(Failure::not_done(
                    "stopped by a second signal, before all requests in flight were answered",
                ));
            }
        }
    }
}

/// The receiver is gone only when the process ends.
fn send(events: &Sender<Event>, event: Event) {
    events.send(event).unwrap_or_default();
}

fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> Result<(), Failure> {
    let spawned = std::thread::Builder::new().name(name.into()).spawn(work);
    spawned
        .map(drop)
        .map_err(|error| Failure::not_done(format_args!("a thread cannot be started: {error}")))
}

/// Takes over the signals before anything is started: none is lost.
fn monitor_signals(events: Sender<Event>) -> Result<(), Failure> {
    let runtime = super::runtime::build()?;
    let entered = runtime.enter();
    let handle = |kind| {
        signal(kind)
            .map_err(|error| Failure::not_done(format_args!("signals cannot be handled: {error}")))
    };
    let mut terminate = handle(SignalKind::terminate())?;
    let mut interrupt = handle(SignalKind::interrupt())?;
    let mut hangup = handle(SignalKind::hangup())?;
    // Handled so that it does not end the process: a file that may not grow is a disk that is full.
    let mut file_size = handle(SignalKind::from_raw(Signal::XFSZ.as_raw()))?;
    drop(entered);
    spawn("signals", move || {
        runtime.block_on(async {
            loop {
                let event = tokio::select! {
                    Some(()) = terminate.recv() => Event::Stop("SIGTERM"),
                    Some(()) = interrupt.recv() => Event::Stop("SIGINT"),
                    Some(()) = hangup.recv() => Event::Reload,
                    Some(()) = file_size.recv() => continue,
                    else => return,
                };
                send(&events, event);
            }
        });
    })
}

/// Monitors standard input, which a parent keeps open as long as it lives.
fn monitor_parent(events: Sender<Event>) -> Result<(), Failure> {
    spawn("parent", move || {
        let mut ignored = [0; 64];
        let mut input = std::io::stdin().lock();
        while matches!(input.read(&mut ignored), Ok(1..)) {}
        send(&events, Event::Stop("the parent process ended"));
    })
}

/// Reads the configuration again. Only the level of the log changes; the log's file is opened anew.
fn reload(sources: &Sources, log: &Logging) {
    log.reopen();
    match Effective::load_again(sources) {
        Ok(effective) => {
            let level = &effective.settings.logging.level;
            log.set_filter(level);
            tracing::info!(
                level = level.as_str(),
                "SIGHUP: the log's level was read again and its output reopened"
            );
        }
        Err(problems) => {
            for problem in &problems.0 {
                tracing::warn!(
                    "SIGHUP: the configuration was read again and is not valid: {problem}"
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_that_hangs_ends_at_its_limit() {
        let (sender, events) = mpsc::channel();
        let (began, limit) = (Instant::now(), Duration::from_millis(20));
        send(&sender, Event::Reload);
        assert!(matches!(await_stop(&events, limit), Ok(Exit::Done)));
        assert!(began.elapsed() >= limit);
    }
}
