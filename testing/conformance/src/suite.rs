//! Runs the scenarios for each driver, directly and through a router.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::thread;
use std::time::Instant;

use anyhow::{Result, anyhow, ensure};
use ringfort_testkit::{Cluster, Router, ServerOptions, free_ports};

use crate::driver::Driver;
use crate::language::Language;
use crate::programs;
use crate::scenarios::{ALL, Kind, Scenario};
use crate::scene::Scene;

/// So many scenarios run at once. Most of them wait most of the time.
const THREADS: usize = 4;

/// The servers that all scenarios share.
pub(crate) struct Site {
    pub(crate) cluster: Mutex<Cluster>,
    pub(crate) nodes: Vec<u16>,
    router: Router,
    /// Web pages from here may call the servers.
    origin: String,
}

impl Site {
    /// Starts a router, and three nodes with these engines.
    pub(crate) fn start(engines: [&str; 3]) -> Result<Self> {
        let origin = format!("http://127.0.0.1:{}", free_ports(1)?[0]);
        let allow = |options: ServerOptions| options.set("security.allowed_origins", &origin);
        let cluster = Cluster::start(3, 3, |node, it| {
            allow(it)
                .with_production_defaults()
                .set("cluster.shards", "8")
                .set("storage.engine", engines[node])
        })?;
        cluster.await_agreement()?;
        cluster.await_feature_level()?;
        let (nodes, router) = (cluster.ports(), Router::start(&cluster.ports(), allow)?);
        Ok(Self { cluster: Mutex::new(cluster), nodes, router, origin })
    }

    pub(crate) fn driver(&self, language: Language) -> Result<Driver> {
        Driver::start(language, &[("CONFORMANCE_ORIGIN", &self.origin)])
    }
}

pub(crate) fn check(languages: &[Language], only: &str, is_full: bool) -> Result<()> {
    let (site, report) = (Site::start(["memory", "memory", "lsm"])?, Report::default());
    for &language in languages {
        let mut driver = site.driver(language)?;
        let run = |(name, scenario, is_routed): &(String, &Scenario, bool)| {
            let ports = if *is_routed { vec![site.router.port()] } else { site.nodes.clone() };
            let prefix = format!("{language}-{}/", driver.number());
            let scene =
                Scene { language, driver: &driver, cluster: &site.cluster, ports, prefix, is_full };
            report.run(language, name, || (scenario.run)(&scene));
        };
        let (alone, together): (Vec<_>, Vec<_>) =
            selected(language, only).partition(|(_, scenario, _)| scenario.kind == Kind::Kills);
        let (waiting, together): (Vec<_>, Vec<_>) = together
            .into_iter()
            .partition(|(_, it, _)| matches!(it.kind, Kind::Waits | Kind::Hangs));
        let next = AtomicUsize::new(0);
        thread::scope(|scope| {
            for scenario in &waiting {
                scope.spawn(move || run(scenario));
            }
            for _ in 0..THREADS {
                scope.spawn(|| {
                    std::iter::from_fn(|| together.get(next.fetch_add(1, SeqCst))).for_each(run);
                });
            }
        });
        alone.iter().for_each(run);
        driver.finish()?;
        if !matches!(language, Language::Browser | Language::Cli) && "recipes".contains(only) {
            report.run(language, "recipes", || programs::recipes(language));
        }
    }
    let (runs, failures) = (report.runs.into_inner(), report.failures.into_inner());
    ensure!(runs > 0, "no scenario has {only:?} in its name");
    ensure!(failures == 0, "{failures} of {runs} scenarios have failed");
    Ok(())
}

/// The runs of a language: name, scenario, and whether it goes through the router.
fn selected(
    language: Language,
    only: &str,
) -> impl Iterator<Item = (String, &'static Scenario, bool)> {
    let runs = ALL.iter().flat_map(|scenario| [(scenario, false), (scenario, true)]);
    runs.filter(move |(scenario, is_routed)| match scenario.kind {
        _ if language == Language::Cli && !has_command_line(scenario) => false,
        Kind::Both | Kind::Kills => true,
        Kind::Direct | Kind::Waits => !is_routed,
        Kind::Hangs => !is_routed && !matches!(language, Language::Rust | Language::Cli),
        Kind::Library => !is_routed && language != Language::Cli,
        Kind::Files => !is_routed && language != Language::Browser,
        Kind::Batches => !is_routed && language != Language::Rust,
    })
    .map(|(it, is_routed)| {
        (format!("{}{}", it.name, if is_routed { " (router)" } else { "" }), it, is_routed)
    })
    .filter(move |(name, ..)| name.contains(only))
}

fn has_command_line(scenario: &Scenario) -> bool {
    ["consumer", "safe_defaults"].iter().any(|word| scenario.name.contains(word))
}

#[derive(Default)]
struct Report {
    runs: AtomicUsize,
    failures: AtomicUsize,
}

impl Report {
    fn run(&self, language: Language, name: &str, run: impl FnOnce() -> Result<()> + Send) {
        let began = Instant::now();
        let result = thread::scope(|scope| {
            let thread = thread::Builder::new().name(format!("{language} {name}"));
            thread
                .spawn_scoped(scope, run)?
                .join()
                .map_err(|_| anyhow!("see its assertion above"))?
        });
        self.runs.fetch_add(1, SeqCst);
        self.failures.fetch_add(result.is_err().into(), SeqCst);
        let verdict = result.map_or_else(|error| format!("FAILED: {error:#}"), |()| "ok".into());
        println!("{language:12} {:5.1} s  {name}: {verdict}", began.elapsed().as_secs_f64());
    }
}
