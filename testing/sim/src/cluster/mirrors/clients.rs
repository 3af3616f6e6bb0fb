//! Clients that know both clusters. Each write is a transaction with an idempotency key, and is repeated until it is acknowledged.
//! Between these writes, the clients read, and put keys in sessions.

use std::time::Duration;

use bytes::Bytes;
use ringfort_node::KeyRequest;
use ringfort_request::{
    Batch, Code, Condition, Consistency, Done, Get, Identity, Operation, OperationResult,
    Principal, Refusal, Step, Write,
};
use ringfort_types::{Key, SessionId};

use super::journal::{Absence, Written};
use super::world::World;
use crate::cluster::formed::CLUSTER;
use crate::cluster::mix::{MILLI, SECOND};

pub(super) const COUNT: usize = 3;
pub(super) const TTL: u64 = 3 * SECOND;
pub(super) const STREAM: &str = "outbox";
const ACCOUNTS: u64 = 6;

fn key(name: String) -> Key {
    Key::new(name).expect("it is short")
}

/// The effects of a write follow from its number, so the audit needs only the marks.
pub(super) fn operations(number: usize, client: usize) -> Vec<Operation> {
    let (n, condition) = (number as u64, || Condition::Always);
    let put = |name, ttl| Operation::Put {
        key: key(name),
        value: n.to_string().into(),
        ttl,
        condition: condition(),
    };
    let add = |account: u64, by| Operation::Increment {
        key: key(format!("account/{account}")),
        step: Step::by(by),
        ttl: None,
        condition: condition(),
    };
    let (from, amount, own) =
        (n % ACCOUNTS, (n % 97).cast_signed() + 1, format!("own/{client}/{}", n % 3));
    let mut all = vec![put(format!("mark/{n}"), None)];
    match n % 7 {
        0 => all.push(put(format!("lease/{n}"), Some(Duration::from_nanos(TTL)))),
        1 => all.push(Operation::Delete { key: key(own), condition: condition() }),
        2 => all.push(put(own, None)),
        3 => all.push(Operation::Append {
            delay: None,
            key: key(STREAM.into()),
            value: n.to_string().into(),
            ttl: None,
        }),
        _ => all.extend([
            add(from, -amount),
            add((from + 1 + n / 7 % (ACCOUNTS - 1)) % ACCOUNTS, amount),
        ]),
    }
    all
}

/// Runs one client. It never ends.
pub(super) async fn run(world: &World, client: usize) {
    let mut site = 0;
    loop {
        world.pause(world.below(300 * MILLI)).await;
        if world.is_paused.get() {
            continue;
        }
        write(world, client, &mut site).await;
        if world.below(3) > 0 {
            read(world).await;
            continue;
        }
        let (number, bases) = (world.next_number(), world.journal.borrow().bases);
        // A write that overlaps a restore may have happened before the restore deleted its key.
        if put_in_session(world, site, number).await.is_ok()
            && world.journal.borrow().bases == bases
        {
            world.journal.borrow_mut().sessions.push((site, number));
        }
    }
}

/// Makes one attempt to put the key `session/{number}`, as the only write of a session.
pub(super) async fn put_in_session(
    world: &World,
    site: usize,
    number: u64,
) -> Result<OperationResult, Refusal> {
    let session = SessionId::issue((number + 1) << 16, CLUSTER, &Principal::default());
    let identity = Identity::Session { session, sequence: 1, lowest_open: 1 };
    put(world, site, format!("session/{number}"), identity).await
}

/// Makes one attempt to put a key with an empty value.
pub(super) async fn put(
    world: &World,
    site: usize,
    name: String,
    identity: Identity,
) -> Result<OperationResult, Refusal> {
    let operation = Operation::Put {
        key: key(name),
        value: Bytes::new(),
        ttl: None,
        condition: Condition::Always,
    };
    world.ask(site, KeyRequest::Write(Write { operation, identity })).await?.results?.remove(0)
}

async fn write(world: &World, client: usize, site: &mut usize) {
    let number = world.journal.borrow().writes.len();
    world.journal.borrow_mut().writes.push(Written {
        client,
        sent: world.now(),
        ..Written::default()
    });
    loop {
        let identity = Identity::IdempotencyKey(number.to_string().into());
        let txn = Batch { operations: operations(number, client), atomic: true, identity };
        world.journal.borrow_mut().writes[number].sites[*site] = true;
        let results = world.ask(*site, KeyRequest::Txn(txn)).await.and_then(|reply| reply.results);
        match results.and_then(|mut results| results.remove(0)) {
            // The answer is lost, and the retry may come after a switchover.
            Ok(_) if world.below(16) == 0 => {
                world.pause(world.below(1 + world.below(3 * SECOND))).await;
                // Before its start, the second cluster is a primary of its own.
                *site = if world.journal.borrow().is_mirrored_since.is_some() {
                    world.index(2)
                } else {
                    *site
                };
            }
            Ok(result) => {
                let Done::Put(version) = result.done else { unreachable!("the mark is a put") };
                let written = &mut world.journal.borrow_mut().writes[number];
                (written.acknowledged, written.site, written.version) =
                    (Some(world.now()), *site, version.0);
                return world.count("transactions acknowledged");
            }
            Err(refusal) => {
                *site ^= usize::from(refusal.code == Code::NotPrimary);
                world.pause(world.below(200 * MILLI)).await;
            }
        }
    }
}

/// Reads the mark or the lease of a recent write, in any way and at either site.
async fn read(world: &World) {
    let count = world.journal.borrow().writes.len();
    let (number, site, sent) =
        (count - 1 - world.index(count.min(16)), world.index(2), world.now());
    let consistency = [Consistency::Stale, Consistency::Linearizable][world.index(2)];
    // A lease may be evicted at any time.
    let is_lease = number % 7 == 0 && !world.with_run(site, |run| run.sizes.evicts);
    let key = key(format!("{}/{number}", if is_lease { "lease" } else { "mark" }));
    let Ok(reply) =
        world.ask(site, KeyRequest::Get(Get { key, consistency, max_staleness: None })).await
    else {
        return;
    };
    let Ok(Ok(result)) = reply.results.map(|mut results| results.remove(0)) else { return };
    let mut journal = world.journal.borrow_mut();
    world.count("reads answered");
    let has_begun = site == 0 || journal.is_mirrored_since.is_some_and(|since| since < sent);
    if result.done == Done::Read(None) && has_begun {
        // The bound is that of the moment of the answer, which is later.
        let as_of = sent.saturating_sub(reply.staleness_ms.unwrap_or(0) * MILLI);
        journal.absences.push(Absence { number, site, as_of, answered: world.now(), is_lease });
    }
}
