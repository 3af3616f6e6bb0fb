//! One client writes faster than a mirror can follow.

use std::rc::Rc;

use ringfort_mirror::Action;
use ringfort_node::KeyRequest;
use ringfort_redis::connection::Sessions;
use ringfort_request::{Condition, Identity, Operation, Write};
use ringfort_sim_random::Random;
use ringfort_types::Key;

use super::host::Site;
use super::outlasting::{reaches, state_of};
use super::{Sites, World, audit, collections, operator};
use crate::cluster::mix::{MILLI, SECOND};
use crate::cluster::script::usual_cluster;

/// Overwrites a few keys for a time, with Redis commands if there are sessions. Returns the longest latency.
async fn write(world: &World, time: u64, mut sessions: Option<Sessions>) -> u64 {
    let (until, mut longest) = (world.now() + time, 0);
    while world.now() < until {
        let (name, sent) = (format!("probe/bulk/{}", world.below(8)), world.now());
        let value = format!("{:04}", world.next_number() % 10_000).repeat(1 << 10);
        if let Some(sessions) = &mut sessions {
            assert_eq!(
                collections::call(world, 0, sessions, &format!("SET {name} {value}")).await,
                "OK"
            );
        } else {
            let (key, condition) = (Key::new(name).unwrap(), Condition::Always);
            let operation = Operation::Put { key, value: value.into(), ttl: None, condition };
            let write = KeyRequest::Write(Write { operation, identity: Identity::None });
            world.ask(0, write).await.unwrap().results.unwrap().remove(0).unwrap();
        }
        longest = longest.max(world.now() - sent);
        world.pause(5 * MILLI).await;
    }
    longest
}

/// Waits until the mirror follows, and has all writes. Returns whether it has copied a shard again since the last call.
async fn catch_up(world: &World) -> bool {
    let probes = audit::probe(world, 0).await.unwrap();
    while !reaches(world, 1, &probes).await || state_of(world, 1).await != "following" {
        assert_ne!(state_of(world, 1).await, "broken");
    }
    world.recopy_phase.take().is_some()
}

#[test]
fn writers_wait_within_the_bound_and_only_for_a_paired_mirror_that_answers() {
    let runs = [1, 2].map(|seed| {
        let mut run = usual_cluster(seed, 3, 2, |formed| formed);
        (run.clients.script_only, run.mix.retry_bytes_max) = (true, 16 << 20);
        run.clients.watchers.history.bytes_max = 256 << 10;
        run
    });
    let world = &Rc::new(World::new(Random::new(1), runs, None));
    world.is_paused.set(true);
    let script = async {
        while operator::command(world, 1, Action::Start, false).await.is_err() {
            world.pause(100 * MILLI).await;
        }
        catch_up(world).await;
        assert!(write(world, 2 * SECOND, None).await < 50 * MILLI, "a mirror that is not paired");
        assert!(catch_up(world).await);

        operator::command(world, 0, Action::Pair, false).await.unwrap();
        catch_up(world).await;
        catch_up(world).await;
        for sessions in [None, Some(Sessions::new(2))] {
            let longest = write(world, 3 * SECOND, sessions).await;
            assert!((100 * MILLI..550 * MILLI).contains(&longest), "{longest}");
            let status = ringfort_mirror::status(&Site::new(world, 0)).await.unwrap();
            assert!(status.problem.unwrap().starts_with("writes are delayed"));
            assert!(!catch_up(world).await, "the history has kept the changes");
        }

        world.hidden.set(Some(0));
        world.pause(3 * SECOND).await;
        assert!(write(world, SECOND, None).await < 50 * MILLI, "a mirror that is away");
        world.hidden.set(None);
        assert!(catch_up(world).await);
        Ok(())
    };
    assert_eq!(Sites { world: Rc::clone(world) }.run_script(0, script).err(), None);
}
