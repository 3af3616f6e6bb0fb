//! A consumer that acknowledges most messages, and extends, releases or forgets the others. It goes on after its lease has ended.

use ringfort_request::{
    Ack, Claim, Claimable, Claimed, ConsumeStep, Extend, Matched, Receipt, Release, StreamAnswer,
    StreamPart,
};

use super::call::{Call, Task};
use super::scene::Scene;
use super::{GROUPS, Next, Role};
use crate::cluster::mix::{MILLI, SECOND};

/// In a group with a limit of deliveries, the messages whose ids are multiples of this number always fail.
const FAILING: u64 = 7;

#[derive(Debug)]
pub(super) struct Worker {
    group: usize,
    /// Whether the group had something to claim at the last look.
    has_news: bool,
    held: Vec<Receipt>,
}

impl Worker {
    pub(super) fn new(group: usize) -> Self {
        Self { group, has_news: false, held: Vec::new() }
    }

    /// Chooses a step for some of the held messages. `None`: a message was forgotten.
    fn work(&mut self, scene: &mut Scene) -> Option<ConsumeStep> {
        let has_limit = scene.history.groups[self.group].max_deliveries > 0;
        let succeeds = |receipt: &mut Receipt| !has_limit || !receipt.id.is_multiple_of(FAILING);
        let random = &mut scene.random;
        match random.below(12) {
            _ if scene.is_healed => {}
            0 | 1 => {
                let (receipts, lease_ms) = (self.held.clone(), random.between(100, 2_000));
                return Some(ConsumeStep::Extend(Extend {
                    has_timed_out: false,
                    receipts,
                    lease_ms,
                }));
            }
            2 => return self.held.pop().and(None),
            3 | 4 => {
                let delay_ms = [None, Some(0), Some(random.between(1, 2_000))][random.index(3)];
                let receipts = Vec::from_iter(self.held.pop());
                return Some(ConsumeStep::Release(Release {
                    error: "failed".into(),
                    is_unstarted: false,
                    receipts,
                    delay_ms,
                }));
            }
            _ => {}
        }
        let receipts = Vec::from_iter(self.held.extract_if(.., succeeds));
        Some(if receipts.is_empty() {
            ConsumeStep::Release(Release {
                error: "failed".into(),
                is_unstarted: false,
                receipts: self.held.split_off(0),
                delay_ms: None,
            })
        } else {
            ConsumeStep::Ack(Ack { receipts })
        })
    }
}

impl Role for Worker {
    fn next(&mut self, scene: &mut Scene) -> Next {
        if self.group >= scene.history.groups.len() {
            return Next::Pause(SECOND / 2);
        }
        let step = if !self.held.is_empty() {
            let Some(step) = self.work(scene) else { return Next::Pause(MILLI) };
            step
        } else if !std::mem::take(&mut self.has_news) {
            return Next::Call(Task::Read(Some(StreamPart::Claimable(GROUPS[self.group].into()))));
        } else if scene.is_healed {
            ConsumeStep::Claim(Claim { limit: 100, lease_ms: 5_000 })
        } else {
            let limit = [1, 3, 10][scene.random.index(3)];
            ConsumeStep::ClaimExisting(Claim { limit, lease_ms: scene.random.between(100, 1_500) })
        };
        Next::Call(Task::Step(Some(self.group), step))
    }

    fn handle(
        &mut self,
        scene: &mut Scene,
        call: &Call,
        answer: StreamAnswer,
    ) -> Result<u64, String> {
        match &call.task {
            Task::Read(_) => self.has_news = Claimable::from(answer).has_work,
            Task::Step(_, ConsumeStep::Claim(_) | ConsumeStep::ClaimExisting(_)) => {
                let items = Claimed::from(answer).items.into_iter();
                self.held = items.map(|item| Receipt { id: item.id, claim: item.claim }).collect();
            }
            Task::Step(_, ConsumeStep::Extend(extend)) => {
                let mut found = Matched::from(answer).found.into_iter();
                self.held.retain(|_| found.next() == Some(true));
                // The job uses its extension, and sometimes outlasts it.
                return Ok(scene.random.below(extend.lease_ms * MILLI * 5 / 4));
            }
            _ => {}
        }
        Ok(scene.random.between(1, 10 * MILLI))
    }
}
