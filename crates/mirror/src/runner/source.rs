//! What the runner of a mirror checks about its source.

use std::time::Duration;

use ringfort_request::{Cause, Code, Description, Intent, Refusal};

use super::{Runner, another_history};
use crate::calls::{self, Host, meet};
use crate::problem;
use crate::record::{Peer, Record, State};

/// How often the feature level of the source is checked.
const LEVEL_EVERY: Duration = Duration::from_secs(5);
/// How long a source may not name its mirror before that is reported. `mirror start` tells the source only after it has started the mirror.
pub(super) const PAIRING_TIME: Duration = Duration::from_secs(3);

impl<H: Host> Runner<'_, H> {
    /// A recovered source refuses without a cause. It needs the same remedy as a source that was set back, and gets that cause.
    pub(super) async fn explain(&self, refusal: Refusal) -> Refusal {
        let asks = self.record.role_name() == "mirror" && !problem::is_divergence(&refusal.detail);
        let Some(known) = self.record.peer.as_ref().filter(|_| asks) else { return refusal };
        match meet(self.shards.host, &known.urls).await {
            Ok(met) if met.peer.origin == known.origin => refusal,
            Ok(met) if self.record.knows(&met.peer.origin.cluster_id) => {
                Refusal::of(Cause::SourceRolledBack)
            }
            Ok(_) => Refusal::of(Cause::SourceReplaced),
            Err(unreachable) => unreachable,
        }
    }

    pub(super) async fn note_pairing(&mut self, is_named: bool) -> Result<(), Refusal> {
        let now = self.shards.host.now();
        self.unpaired = (!is_named && !self.record.is_drill).then(|| self.unpaired.unwrap_or(now));
        let lasts = |since| self.record.is_unpaired || now.since(since) >= PAIRING_TIME;
        let is_unpaired = self.unpaired.is_some_and(lasts);
        if is_unpaired != self.record.is_unpaired {
            self.write(Record { is_unpaired, ..self.record.clone() }).await?;
        }
        Ok(())
    }

    pub(super) fn check_source(&self, theirs: &Record) -> Result<(), Refusal> {
        match theirs.state() {
            _ if theirs.generation < self.record.generation => {
                Err(Refusal::of(Cause::SourceRolledBack))
            }
            _ if theirs.generation > self.record.generation => Err(another_history()),
            State::Serving | State::HandingOver | State::Opening => Ok(()),
            _ => Err(Refusal::new(Code::Conflict, "the other cluster is no longer the primary")),
        }
    }

    /// Refuses to take over from a source with a lower feature level, which would get no changes afterwards. A source of version 0.4.0
    /// begins such a switchover, and cancels it when the final cut stays unconfirmed.
    pub(super) async fn check_successor_level(&self, source: &Peer) -> Result<(), Refusal> {
        let theirs: Description = source.call(self.shards.host, 0, Intent::default()).await?;
        let (their_level, own_level) = (theirs.feature_level, self.shards.level);
        if their_level >= own_level {
            return Ok(());
        }
        let detail = format!(
            "this mirror refuses the switchover, because the primary has feature level {their_level} and could not follow a cluster of level {own_level}: finish the primary's upgrade first"
        );
        Err(Refusal::new(Code::Conflict, detail))
    }

    /// Refuses a source that is too old. A source can also become too old, by starting from earlier disks. Also notes the user
    /// as whom the source knows this mirror.
    pub(super) async fn check_level(&mut self, source: &Peer) -> Result<(), Refusal> {
        let host = self.shards.host;
        self.refresh_level().await?;
        if host.now() >= self.level_due {
            let description = source.call(host, 0, Intent::default()).await?;
            calls::check_floor(&description)?;
            if description.caller != self.record.reader {
                self.write(Record { reader: description.caller, ..self.record.clone() }).await?;
            }
            // An earlier runner that was paused may have stored older users meanwhile.
            (self.level_due, self.controls) = (host.now() + LEVEL_EVERY, None);
        }
        Ok(())
    }
}
