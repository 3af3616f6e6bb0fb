//! A job queue in the primary, and its checks.
//!
//! One client makes random calls: appends with delays, claims, releases, retries, trims, and changes of groups and of the retention. The
//! [`records`] of the queue must then be equal in a primary and its mirror, and in a restore point and the restored cluster. At the end,
//! the last primary must deliver exactly the messages that its records show as unfinished.
//!
//! The client does not repeat a call, so a call whose outcome is unknown may change the queue during a check. A check that fails soon after
//! such a call is therefore repeated, or counted as inconclusive.

pub(super) mod records;

use std::collections::BTreeSet;
use std::time::Duration;

use ringfort_node::KeyRequest;
use ringfort_request::{
    Ack, Claim, Claimed, Code, Consume, ConsumeStep, GroupSettings, GroupUpdate, Identity,
    MESSAGES_MAX, MessageIds, Operation, OperationResult, Receipt, Refusal, Release, SettleDead,
    StreamAnswer, Trim, Write,
};
use ringfort_types::{Key, Outcome};

use self::records::{FOREVER_MS, QUEUE, Records};
use super::journal::{difference, violation};
use super::world::World;
use crate::cluster::mix::{MILLI, SECOND};
use crate::cluster::report::Violation;

const GROUPS: [&str; 3] = ["limited", "plain", "late"];
/// For how long a call with an unknown outcome is taken to be on its way.
const DOUBT: u64 = 30 * SECOND;
/// How many claims, 100 ms apart, may be needed to get every unfinished message of a group.
const CLAIMS_MAX: usize = 100;

/// Runs the client. It never ends.
pub(super) async fn run(world: &World) {
    let (mut site, mut last_id) = (0, 0);
    loop {
        world.pause(world.below(100 * MILLI)).await;
        if world.is_paused.get() {
            continue;
        }
        match act(world, site, last_id).await.map(|answer| answer.stream()) {
            Ok(answer) => last_id = if answer.generation > 0 { answer.last_id } else { last_id },
            Err(refusal) => site ^= usize::from(refusal.code == Code::NotPrimary),
        }
    }
}

async fn act(world: &World, site: usize, last_id: u64) -> Result<StreamAnswer, Refusal> {
    let group = GROUPS[world.index(GROUPS.len())];
    let recent = last_id.saturating_sub(world.below(12));
    let ids = || MessageIds { ids: (recent..recent + 4).collect() };
    let configure = |start, max_deliveries, backoff_ms| {
        Some(ConsumeStep::Configure(GroupSettings {
            start,
            max_deliveries,
            backoff_ms,
            has_jitter: true,
        }))
    };
    let (group, step) = match world.below(40) {
        0..12 => {
            let operation = Operation::Append {
                key: queue(),
                value: world.next_number().to_string().into(),
                ttl: None,
                delay: choose_delay(world).map(Duration::from_millis),
            };
            return write(world, site, operation).await.map(|_| StreamAnswer::default());
        }
        12..26 => return consume(world, site, group).await,
        26 => (
            GROUPS[0],
            Some(ConsumeStep::SettleDead(SettleDead {
                is_retry: world.below(2) == 0,
                after: recent,
                last: last_id,
                generation: 0,
            })),
        ),
        28..31 => (GROUPS[0], configure(0, 1 + world.below(2), 50)),
        31 => {
            let update =
                GroupUpdate { max_deliveries: Some(1 + world.below(2)), ..GroupUpdate::default() };
            (GROUPS[0], Some(ConsumeStep::Update(update)))
        }
        32 => (GROUPS[2], configure([GroupSettings::END, recent][world.index(2)], 0, 0)),
        33 => (GROUPS[2], None),
        34 => (GROUPS[0], Some(ConsumeStep::Retry(ids()))),
        27 | 35 => (group, Some(ConsumeStep::Discard(ids()))),
        36 => ("", Some(ConsumeStep::Trim(Trim { before: recent, keep: world.below(20) }))),
        _ => ("", Some(ConsumeStep::RemoveFinished(world.below(4) > 0))),
    };
    execute(world, site, group, step).await
}

/// Claims messages, and acknowledges, releases or forgets them.
async fn consume(world: &World, site: usize, group: &'static str) -> Result<StreamAnswer, Refusal> {
    let claim = Claim { limit: 3, lease_ms: 100 + world.below(900) };
    let claimed = execute(world, site, group, Some(ConsumeStep::Claim(claim))).await?;
    let receipts = receipts_of(&claimed);
    let step = match world.below(5) {
        _ if receipts.is_empty() || world.is_paused.get() => return Ok(claimed),
        0 => return Ok(claimed),
        1 | 2 => ConsumeStep::Release(Release {
            error: "failed".into(),
            is_unstarted: false,
            receipts,
            delay_ms: choose_delay(world),
        }),
        _ => ConsumeStep::Ack(Ack { receipts }),
    };
    execute(world, site, group, Some(step)).await.map(|_| claimed)
}

fn choose_delay(world: &World) -> Option<u64> {
    match world.below(8) {
        0 => Some(FOREVER_MS),
        1..4 => Some(1 + world.below(1_000)),
        _ => None,
    }
}

/// Compares a copy of the queue with its original. Returns false if a late call may be the cause of a difference.
///
/// # Errors
/// The violation `name`.
pub(super) fn compare(
    world: &World,
    name: &'static str,
    copy: &Records,
    original: &Records,
) -> Result<bool, Violation> {
    match difference(&copy.entries(), &original.entries()) {
        Some(what) => unless_in_doubt(world, violation(name, what)).map(|()| false),
        None => {
            original.counts().for_each(|(what, count)| world.counts.borrow_mut().add(what, count));
            Ok(true)
        }
    }
}

/// Has each group of a primary finish all messages that are not dead or delayed for ever. `records` are those of the primary.
pub(super) async fn drain(world: &World, site: usize, records: &Records) -> Result<(), Violation> {
    for group in GROUPS.into_iter().filter(|group| records.has_group(group)) {
        let expected = records.deliverable(group);
        let Ok(delivered) = drain_group(world, site, group, &expected).await else {
            world.count("checks of queues that were inconclusive");
            continue;
        };
        if delivered != expected {
            let what = format!("{group} gets {delivered:?} instead of {expected:?}: {records:?}");
            return unless_in_doubt(world, violation("a_queue_delivers_what_is_unfinished", what));
        }
        world.counts.borrow_mut().add("jobs delivered by the last primary", expected.len() as u64);
    }
    Ok(())
}

async fn drain_group(
    world: &World,
    site: usize,
    group: &'static str,
    expected: &BTreeSet<u64>,
) -> Result<BTreeSet<u64>, Refusal> {
    let mut delivered = BTreeSet::new();
    for _ in 0..CLAIMS_MAX {
        let claim = Claim { limit: MESSAGES_MAX, lease_ms: FOREVER_MS };
        let claimed = execute(world, site, group, Some(ConsumeStep::Claim(claim))).await?;
        let receipts = receipts_of(&claimed);
        delivered.extend(receipts.iter().map(|receipt| receipt.id));
        if !receipts.is_empty() {
            execute(world, site, group, Some(ConsumeStep::Ack(Ack { receipts }))).await?;
        } else if delivered.is_superset(expected) {
            break;
        }
        world.pause(100 * MILLI).await;
    }
    Ok(delivered)
}

fn unless_in_doubt(world: &World, violation: Violation) -> Result<(), Violation> {
    if world.journal.borrow().queue_in_doubt_until < world.now() {
        return Err(violation);
    }
    world.count("checks of queues that were inconclusive");
    Ok(())
}

fn receipts_of(claimed: &StreamAnswer) -> Vec<Receipt> {
    Claimed::from(claimed.clone())
        .items
        .iter()
        .map(|item| Receipt { id: item.id, claim: item.claim })
        .collect()
}

fn queue() -> Key {
    Key::new(QUEUE).expect("it is a name")
}

async fn execute(
    world: &World,
    site: usize,
    group: &'static str,
    step: Option<ConsumeStep>,
) -> Result<StreamAnswer, Refusal> {
    let consume = Consume { unix_ms: 1 << 40, group: group.into(), step }.into();
    write(world, site, Operation::Consume { key: queue(), consume }).await?.into_consumed()
}

/// Makes one attempt, and notes for how long the attempt may still take effect.
async fn write(
    world: &World,
    site: usize,
    operation: Operation,
) -> Result<OperationResult, Refusal> {
    let set_doubt =
        |until| std::mem::replace(&mut world.journal.borrow_mut().queue_in_doubt_until, until);
    let earlier = set_doubt(world.now() + DOUBT);
    let request = KeyRequest::Write(Write { operation, identity: Identity::None });
    let result = world.ask(site, request).await.and_then(|reply| reply.results?.remove(0));
    if result.as_ref().err().is_none_or(|refusal| refusal.outcome != Some(Outcome::Unknown)) {
        set_doubt(earlier);
    }
    result
}
