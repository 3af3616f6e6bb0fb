//! Decides which of two primaries yields (`docs/rfd/0052-one-primary-and-true-lags.md`).
//!
//! A primary applies the same rule whether it has read the other cluster's record, or that cluster has presented the record. So one
//! direction of the link is enough.

use ringfort_request::{Code, Promotion, Refusal, StoredRecord};

use crate::calls::{self, Host};
use crate::record::{Record, State};

/// Fences this cluster if its paired mirror presents a record that supersedes this cluster's record.
///
/// # Errors
/// The sender is not the paired mirror, or the first shard does not answer.
pub async fn handle_promotion(host: &impl Host, promotion: Promotion) -> Result<(), Refusal> {
    let theirs = Record::of(&StoredRecord { epoch: 0, content: promotion.record })?;
    let (epoch, record) = calls::read_record(host).await?;
    // A generation needs successors, or no promotion could lift the fence.
    let is_primary = theirs.state() == State::Serving && u32::try_from(theirs.generation).is_ok();
    if !record.knows(&promotion.origin.cluster_id) || !is_primary {
        return Err(Refusal::not_applied(
            Code::Conflict,
            "only the promotion of its paired mirror fences a primary",
        ));
    }
    let next = record.facing(&theirs, true);
    if next == record || !matches!(record.state(), State::Serving | State::HandingOver) {
        return Ok(());
    }
    // The count replaces the runner, which may be waiting for the broken direction of the link.
    let next = Record { commands: record.commands + 1, ..next };
    calls::write_record(host, epoch..epoch + 1, &next).await
}

impl Record {
    /// The record of a primary that has seen the record of its partner. Without `remembers_promotions`, only generations and times decide.
    pub(crate) fn facing(&self, theirs: &Self, remembers_promotions: bool) -> Self {
        let (mut next, is_rival) = (self.clone(), theirs.role_name() == "primary");
        // A cluster that was put back has forgotten generations. Its promotion is still the latest decision of an operator.
        let is_latest = remembers_promotions
            && self.has_promotion_unknown_to(theirs)
            && !theirs.has_promotion_unknown_to(self);
        if is_latest && (is_rival || theirs.generation > self.generation) {
            next.generation = self.generation.max(theirs.generation.saturating_add(1));
        }
        if !is_rival {
            next.promotion = 0;
        }
        if theirs.supersedes(&next) { next.superseded_by(theirs) } else { next }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn primary(generation: u64, promotion: u64, opened_unix_ms: u64) -> Record {
        Record { generation, opened_unix_ms, promotion, ..Record::default() }
    }

    #[test]
    fn a_new_promotion_wins_whatever_the_generations_and_the_clocks_say() {
        for (generation, opened_unix_ms) in [(1, 9), (2, 1), (2, 9), (7, 1), (7, 9)] {
            let old = primary(generation, 0, opened_unix_ms);
            let promoted = primary(2, 77, 5).facing(&old, true);
            assert_eq!((promoted.state(), promoted.generation), (State::Serving, generation + 1));
            let old = old.facing(&promoted, true);
            assert_eq!(old.state(), State::Superseded);
            assert_eq!(promoted.facing(&old, true).promotion, 0);
        }
    }

    #[test]
    fn a_promotion_that_returns_from_disk_images_does_not_win_again() {
        let image = primary(2, 77, 5);
        let later = primary(1, 0, 0).facing(&image, true).opening(3, 0, 1);
        assert_eq!(image.facing(&later, true).state(), State::Superseded);
        assert_eq!(image.facing(&primary(3, 0, 1), false).state(), State::Superseded);
    }

    #[test]
    fn of_two_new_promotions_the_higher_generation_wins() {
        let (lower, higher) = (primary(2, 77, 9), primary(3, 78, 1));
        assert_eq!(lower.facing(&higher, true).state(), State::Superseded);
        assert_eq!(higher.facing(&lower, true), higher);
    }
}
