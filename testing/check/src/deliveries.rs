//! Checks what the consumers of one group got.

use crate::{Breach, Guarantee};

/// What a consumer did with a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ack {
    /// It did not finish it.
    None,
    /// It finished it. The acknowledgement was refused, or had no answer.
    Sent,
    /// The acknowledgement succeeded.
    Accepted,
}

/// A message in the answer to a claim.
#[derive(Clone, Copy, Debug)]
pub struct Delivery {
    pub id: u64,
    /// The count of its deliveries in the answer.
    pub number: u64,
    /// The time of the request plus the lease.
    pub leased_until_us: u64,
    /// The time of the answer.
    pub returned_us: u64,
    /// What followed.
    pub ack: Ack,
}

/// Checks a group that has nothing pending and nothing left, of a stream whose messages do not expire.
///
/// # Errors
/// The first breach.
pub fn check_deliveries(last_id: u64, deliveries: &[Delivery]) -> Result<(), Breach> {
    let mut sorted = deliveries.to_vec();
    sorted.sort_by_key(|delivery| (delivery.id, delivery.number));
    for (one, next) in
        sorted.iter().zip(sorted.iter().skip(1)).filter(|(one, next)| one.id == next.id)
    {
        if one.number == next.number
            || next.returned_us < one.leased_until_us
            || one.ack == Ack::Accepted
        {
            return Guarantee::Leased.broken(format!("{next:?} follows {one:?}"));
        }
    }
    sorted.retain(|delivery| delivery.ack != Ack::None);
    let lost =
        (1..=last_id).find(|id| sorted.binary_search_by_key(id, |delivery| delivery.id).is_err());
    lost.map_or(Ok(()), |id| {
        Guarantee::AtLeastOnce.broken(format!("no consumer has finished message {id}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_guarantee_is_named() {
        let first =
            Delivery { id: 1, number: 1, leased_until_us: 10, returned_us: 1, ack: Ack::None };
        let again =
            Delivery { number: 3, leased_until_us: 20, returned_us: 10, ack: Ack::Sent, ..first };
        let broken = |last_id, all: &[Delivery]| {
            check_deliveries(last_id, all).err().map(|breach| breach.guarantee)
        };
        assert_eq!(broken(1, &[again, first]), None);
        assert_eq!(broken(1, &[first]), Some(Guarantee::AtLeastOnce));
        assert_eq!(broken(2, &[first, again]), Some(Guarantee::AtLeastOnce));
        assert_eq!(
            broken(1, &[first, Delivery { returned_us: 9, ..again }]),
            Some(Guarantee::Leased)
        );
        assert_eq!(broken(1, &[first, Delivery { number: 1, ..again }]), Some(Guarantee::Leased));
        assert_eq!(
            broken(1, &[Delivery { ack: Ack::Accepted, ..first }, again]),
            Some(Guarantee::Leased)
        );
    }
}
