//! Writes a key of the target that is too large for one request.

use redis::{Cmd, Value};
use ringfort_request::redis::keys::Kind;

use super::deadlines;
use super::key::{Element, Key, Stop, command, parse, send_runs};
use super::server::Database;

/// A temporary key expires this long after its last piece, so a transfer that is killed leaves nothing.
const TEMPORARY_TTL_MS: u64 = 600_000;
pub(super) const DISTURBED: &str = "requests kept failing, or the unfinished copy was evicted";

/// Changes one key of the target in several requests.
#[derive(Clone, Copy)]
pub(super) struct Writer<'a> {
    pub(super) target: Database<'a>,
    pub(super) name: &'a [u8],
    /// A temporary key expires, and is compared later. The elements of another key are read back at once.
    pub(super) is_temporary: bool,
}

impl Writer<'_> {
    /// Runs commands that must not be applied twice, and returns their replies.
    pub(super) async fn send(self, commands: Vec<Cmd>) -> Result<Vec<Value>, Stop> {
        self.run(commands, false).await
    }

    /// Adds elements of `key`.
    pub(super) async fn add(self, key: &Key, elements: &[Element]) -> Result<(), Stop> {
        let has_deadlines = key.kind == Kind::Hash && deadlines::has_any(elements);
        if has_deadlines {
            deadlines::check_target(self.target).await?;
        }
        let send = async |run: &[Element]| {
            let is_repeatable = !matches!(key.kind, Kind::List | Kind::Stream);
            let mut commands = key.add(self.name, run);
            commands.extend(deadlines::set(self.name, if has_deadlines { run } else { &[] }));
            let reply = self.run(commands, is_repeatable).await?.pop();
            if self.is_temporary {
                return Ok(());
            }
            if has_deadlines {
                // The other fields may have expired already.
                let lasting = run.iter().filter(|it| !deadlines::is_near(it)).cloned();
                return self.verify(key, 0, &Vec::from_iter(lasting)).await;
            }
            let length: usize = if key.kind == Kind::List { parse(reply)? } else { 0 };
            self.verify(key, length.saturating_sub(run.len()), run).await
        };
        send_runs(elements, send).await
    }

    /// Reads back elements. In a list, the first of them has this position.
    pub(super) async fn verify(
        self,
        key: &Key,
        mut position: usize,
        elements: &[Element],
    ) -> Result<(), Stop> {
        let check = async |run: &[Element]| {
            let reply = self.target.ask(key.find(position, run)).await?;
            position += run.len();
            key.is_found(run, Some(reply))?.then_some(()).ok_or(Stop::Retry(DISTURBED))
        };
        send_runs(elements, check).await
    }

    async fn run(self, mut commands: Vec<Cmd>, is_repeatable: bool) -> Result<Vec<Value>, Stop> {
        let count = commands.len();
        commands
            .extend(self.is_temporary.then(|| command("PEXPIRE", (self.name, TEMPORARY_TTL_MS))));
        let mut answer = self.target.run(|| commands.clone()).await?;
        if answer.is_repeated && !is_repeatable {
            Err(Stop::Retry(DISTURBED))
        } else {
            answer.take(count)
        }
    }
}
