//! Two clusters, and links between them that can be cut.

use std::path::Path;
use std::time::Duration;

use ringfort_testkit::command_line::has_words;
use ringfort_testkit::http::{Request, Response};
use ringfort_testkit::{Cluster, Proxy};
use serde_json::Value;

use crate::command_line::backup::support::{Shell, until};

pub(super) fn url(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

/// A primary in the east, and its mirror in the west. Each link leads to the site of its name.
pub(crate) struct Pair<'a> {
    pub(crate) east: Shell<'a>,
    pub(crate) west: Shell<'a>,
    pub(super) to_east: Proxy,
    pub(super) to_west: Proxy,
}

impl<'a> Pair<'a> {
    pub(crate) fn start(home: &'a Path, east: &Cluster, west: &Cluster) -> Self {
        let [to_east, to_west] =
            [east, west].map(|nodes| Proxy::delaying(nodes.ports()[0], Duration::ZERO).unwrap());
        let [east, west] = [east, west].map(|nodes| Shell::new(home, nodes.ports()));
        let started = west.ok(&format!(
            "mirror start --from {} --advertise {}",
            to_east.url(),
            to_west.url()
        ));
        assert!(!started.stderr.contains("warning"), "{started:?}");
        west.becomes("following");
        Self { east, west, to_east, to_west }
    }

    pub(crate) fn cut(&self) {
        self.to_east.cut();
        self.to_west.cut();
    }

    pub(crate) fn mend(&self) {
        self.to_east.mend();
        self.to_west.mend();
    }
}

impl Shell<'_> {
    pub(super) fn mirror(&self) -> Value {
        self.http().get("/v1/mirror").map_or_default(|answer| answer.json())
    }

    #[track_caller]
    pub(crate) fn becomes(&self, state: &str) {
        let mut last = Value::Null;
        let reached = ringfort_testkit::wait_until(state, Duration::from_secs(90), || {
            last = self.mirror();
            Ok((last["state"] == state).then_some(()))
        });
        assert!(reached.is_ok(), "it does not become {state}: {last}");
    }

    pub(super) fn stale(&self, key: &str) -> Response {
        self.http().get(&format!("/v1/kv/{key}?consistency=stale")).unwrap()
    }

    /// Waits until this mirror has all that its source has now.
    #[track_caller]
    pub(crate) fn catches_up(&self) {
        let now = std::time::Instant::now();

        let listed = || self.http().get("/v1/kv?consistency=stale&limit=1").ok();
        until("the mirror's cut", || {
            let before = now.elapsed();
            let lag = listed()
                .filter(|page| page.status == 200)
                .and_then(|page| page.header("ringfort-staleness-ms")?.parse().ok());
            lag.is_some_and(|lag: u128| lag < before.as_millis())
        });
    }

    /// Waits until this node has trimmed a history.
    #[track_caller]
    pub(super) fn trims_history(&self) {
        let is_trim =
            |line: &str| line.starts_with("ringfort_history_trims_total ") && !line.ends_with(" 0");
        until("the trim", || self.http().get("/metrics").unwrap().text().lines().any(is_trim));
    }

    pub(super) fn put_with(&self, key: &str, headers: &[(&str, &str)]) -> Response {
        let target = &format!("/v1/kv/{key}");
        self.http().send(&Request { method: "PUT", target, headers, body: b"v" }).unwrap()
    }
}

#[track_caller]
pub(super) fn warns(shell: &Shell<'_>, words: &str) {
    until(words, || shell.mirror()["problem"].as_str().is_some_and(|text| has_words(text, words)));
}
