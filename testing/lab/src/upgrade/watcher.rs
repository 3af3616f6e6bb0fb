//! A watcher of all keys that resumes with its token, and has to see every acknowledged change in order.
//!
//! The watcher moves to the next node when its connection ends, and also after a number of changes. So each version gets tokens that the
//! other version has issued. The watcher never asks for the state, so a loss of history fails the test.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use ringfort_testkit::wait_until;
use serde_json::Value;

use super::bank;
use super::nodes::{Change, Nodes, TRANSIENT};

/// The number of new changes after which the watcher moves to the next node.
const CHANGES_PER_CONNECTION: usize = 500;
/// The maximum time until a watch has begun, and until it has caught up after the last write.
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Watcher {
    /// The node of the next connection.
    node: usize,
    /// `None` before the first line.
    token: Option<String>,
    /// The values of each key by version. A change is only added if it is newer than all known changes of its key.
    seen: HashMap<String, BTreeMap<u64, String>>,
    /// The last version of each key on the present connection.
    on_connection: HashMap<String, u64>,
    /// The number of changes in `seen`.
    pub(super) changes: usize,
    /// The number of connections that began with a token.
    pub(super) resumptions: usize,
}

impl Watcher {
    /// Begins to watch at a node. The watcher has to see every write that is requested after this call.
    pub(super) fn begin(nodes: &Nodes, node: usize) -> anyhow::Result<Self> {
        let mut watcher = Self { node, ..Self::default() };
        wait_until("the first line of a watch", TIMEOUT, || {
            watcher.follow(nodes, |_| false)?;
            Ok(watcher.token.as_ref().map(drop))
        })?;
        Ok(watcher)
    }

    /// Reads from one connection. `continues` is asked after each line. Returns without an error if the node is unavailable.
    pub(super) fn follow(
        &mut self,
        nodes: &Nodes,
        mut continues: impl FnMut(&Self) -> bool,
    ) -> anyhow::Result<()> {
        let client = nodes.client(self.node);
        self.node += 1;
        let target = format!("/v1/watch?from={}", self.token.as_deref().unwrap_or("now"));
        // A node that restarts refuses and breaks connections.
        let Ok(lines) = client.lines(&target) else { return Ok(()) };
        let mut lines = lines.map_while(Result::ok);
        match lines.next().and_then(|line| line.split(' ').nth(1)?.parse().ok()) {
            Some(200) => {}
            Some(status) if !TRANSIENT.contains(&status) => {
                bail!("a watch has got {status}, {}", lines.last().unwrap_or_default())
            }
            _ => return Ok(()),
        }
        self.resumptions += usize::from(self.token.is_some());
        self.on_connection.clear();
        let enough = self.changes + CHANGES_PER_CONNECTION;
        let mut body = lines.skip_while(|line| !line.is_empty()).skip(1);
        while let Some(text) = body.next() {
            match serde_json::from_str(&text) {
                Ok(line) => self.take(&line).with_context(|| format!("a watch has got {text}"))?,
                // The connection broke within its last line.
                Err(_) if body.next().is_none() => break,
                Err(error) => bail!("a watch has got {text}: {error}"),
            }
            if !continues(self) || self.changes >= enough {
                break;
            }
        }
        Ok(())
    }

    /// Watches until all acknowledged changes have been seen.
    ///
    /// # Errors
    /// A change is missing or has another value, or the watcher has seen a change of the bank that no transfer has made.
    pub(super) fn check(&mut self, nodes: &Nodes, changes: &[Change]) -> anyhow::Result<()> {
        let (mut missing, begun) = (changes.iter().peekable(), Instant::now());
        let mut is_behind = |watcher: &Self| {
            while missing.next_if(|change| watcher.has(change)).is_some() {}
            missing.peek().is_some() && begun.elapsed() < TIMEOUT
        };
        while is_behind(self) {
            self.follow(nodes, &mut is_behind)?;
        }
        self.compare(changes)
    }

    fn take(&mut self, line: &Value) -> anyhow::Result<()> {
        // The keys of Redis databases have an internal form, so the test only follows their tokens.
        let is_redis = line["key"].as_str().is_some_and(|key| key.starts_with("{redis"));
        match line["type"].as_str() {
            Some("put" | "delete") if is_redis => {}
            Some("put") => {
                let key = line["key"].as_str().context("the line has no key")?;
                let version = line["version"].as_u64().context("the line has no version")?;
                self.add(key, version, line["value"].as_str().context("the line has no value")?)?;
            }
            Some("progress") => {}
            Some("end") if line["code"] == "unavailable" => {}
            _ => bail!("the line is unexpected"),
        }
        let token = line["token"].as_str().filter(|token| *token != "state");
        self.token = Some(token.context("the watch cannot be resumed from this line")?.to_owned());
        Ok(())
    }

    fn add(&mut self, key: &str, version: u64, value: &str) -> anyhow::Result<()> {
        let before = self.on_connection.insert(key.to_owned(), version);
        ensure!(before < Some(version), "the change follows version {before:?} of its key");
        let versions = self.seen.entry(key.to_owned()).or_default();
        if versions.last_key_value().is_none_or(|(newest, _)| *newest < version) {
            versions.insert(version, value.to_owned());
            self.changes += 1;
        }
        // A resumed watch may repeat a change, but must not deliver an older change that it had skipped.
        let is_known = versions.get(&version).is_some_and(|known| known == value);
        ensure!(is_known, "the change is neither the newest of its key nor a repetition");
        Ok(())
    }

    fn has(&self, change: &Change) -> bool {
        let seen = self.seen.get(&change.key).and_then(|versions| versions.get(&change.version));
        seen == Some(&change.value)
    }

    fn compare(&self, changes: &[Change]) -> anyhow::Result<()> {
        if let Some(missing) = changes.iter().find(|change| !self.has(change)) {
            bail!("a watcher has not seen the acknowledged {missing:?}");
        }
        // A retried put may be applied twice, but a transfer has an idempotency key.
        let known: HashSet<_> = changes.iter().map(|it| (&it.key, it.version)).collect();
        for (key, versions) in self.seen.iter().filter(|(key, _)| key.starts_with(bank::PREFIX)) {
            if let Some(extra) = versions.keys().find(|it| !known.contains(&(key, **it))) {
                bail!("a watcher has seen version {extra} of {key}, which no transfer has written");
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a watcher that got these versions of one key on each connection. The versions 1 to 3 were acknowledged.
    fn passes(connections: &[&[u64]]) -> bool {
        let key = format!("{}key", bank::PREFIX);
        let mut watcher = Watcher::default();
        let is_ordered = connections.iter().all(|versions| {
            watcher.on_connection.clear();
            versions.iter().all(|version| watcher.add(&key, *version, "value").is_ok())
        });
        let change = |version| Change { key: key.clone(), version, value: "value".to_owned() };
        is_ordered && watcher.compare(&[1, 2, 3].map(change)).is_ok()
    }

    #[test]
    fn every_change_has_to_come_in_order() {
        assert!(passes(&[&[1, 2, 3]]));
        assert!(passes(&[&[1, 2], &[2, 3]]), "a repetition after resuming");
        assert!(!passes(&[&[1, 2, 2, 3]]), "a repetition on one connection");
        assert!(!passes(&[&[1], &[3]]), "a gap");
        assert!(!passes(&[&[1, 3], &[2]]), "a late change");
        assert!(!passes(&[&[1, 2]]), "the last change is missing");
        assert!(!passes(&[&[1, 2, 3, 4]]), "a change that was not acknowledged");
    }
}
