use bytes::Bytes;
use ringfort_request::{Principal, Trace};
use ringfort_types::Key;

use super::*;

const LAYOUT: Layout = Layout { shards: 8, workers: 2 };

fn begin(deletes: &mut RangeDeletes<()>, identity: Identity) -> Result<(), Refusal> {
    let (principal, trace) = (Principal::default(), Trace::default());
    let context = Context { arrived: Monotonic(0), deadline: Monotonic(100), principal, trace };
    let (prefix, start) = (Bytes::from("p"), Bytes::new());
    let delete = DeleteRange { prefix, start, end: None, keys_max: 80, dry_run: false, identity };
    deletes.begin(&context, delete, || ())
}

/// Runs a delete at one time, in rounds. Returns the number of writes in each round that has some, and the answer.
fn run(
    now: u64,
    write: impl Fn(u32) -> Result<RangeDeleted, Refusal>,
) -> (Vec<usize>, Result<RangeDeleted, Refusal>) {
    let (mut deletes, mut rounds) = (RangeDeletes::new(LAYOUT), Vec::new());
    begin(&mut deletes, Identity::IdempotencyKey("k".into())).unwrap();
    loop {
        let steps = Vec::from_iter(std::iter::from_fn(|| deletes.poll_request()));
        rounds.extend(steps[0].0.write.is_some().then_some(steps.len()));
        for (step, _, request) in steps {
            let result = match request {
                Request::ShardWrite(ShardWrite { shard, .. }) => {
                    assert_eq!(shard, step.shard);
                    write(step.shard.0).map(Response::RangeDeleted)
                }
                _ => Ok(Response::Page(Page::default())),
            };
            if let Some(((), answer)) =
                deletes.handle_result(Monotonic(now), Restraint::NONE, step, result)
            {
                assert!(deletes.open.is_empty() && !deletes.has_requests());
                return (rounds, answer.and_then(Response::into_range_deleted));
            }
        }
    }
}

fn deleted(keys: u64, last: Option<u32>) -> RangeDeleted {
    let next_after = last.map(|last| Key::new(format!("p{last}")).unwrap());
    RangeDeleted { keys, next_after, replayed: false }
}

#[test]
fn full_shards_work_one_at_a_time_unless_it_is_late() {
    let full = |shard| Ok(deleted(10, Some((shard + 3) % 8)));
    assert_eq!(run(24, full), (vec![1; 8], Ok(deleted(80, Some(0)))));
    assert_eq!(run(25, full).0, [1, 7]);
    assert_eq!(run(0, |_| Ok(deleted(1, None))), (vec![1, 2, 4, 1], Ok(deleted(8, None))));
}

#[test]
fn a_delete_pauses_between_shards_as_far_as_its_time_allows() {
    for (deadline, expected) in [(100_000, 8 * 10 + 7 * 30), (1_000, 200), (100, 80)] {
        let mut deletes = RangeDeletes::new(LAYOUT);
        begin(&mut deletes, Identity::IdempotencyKey("k".into())).unwrap();
        deletes.open.get_mut(&1).unwrap().context.deadline = Monotonic(deadline);
        let (mut now, mut answer) = (Monotonic(0), None);
        while answer.is_none() {
            now = deletes.due().unwrap_or(now);
            deletes.resume(now);
            let (step, ..) = deletes.poll_request().unwrap();
            let result = match step.write {
                Some(_) => Response::RangeDeleted(deleted(10, Some(0))),
                None => Response::Page(Page::default()),
            };
            now = Monotonic(now.0 + 5);
            answer = deletes.handle_result(now, Restraint(3), step, Ok(result));
        }
        assert!(
            (expected * 8 / 10..=expected).contains(&now.0),
            "{now:?} with the deadline {deadline}"
        );
    }
}

#[test]
fn a_refusal_is_not_applied_only_if_no_key_can_have_been_deleted() {
    let outcome = |keys, refusal: Refusal| {
        let write = |shard| if shard == 6 { Err(refusal.clone()) } else { Ok(deleted(keys, None)) };
        let (rounds, answer) = run(0, write);
        assert_eq!(rounds, [1, 2], "no shard begins after it");
        let refusal = answer.unwrap_err();
        assert_eq!(refusal.code == Code::Overloaded, refusal.outcome == Some(Outcome::NotApplied));
        refusal.outcome.unwrap()
    };
    assert_eq!(outcome(0, Refusal::not_applied(Code::Overloaded, "")), Outcome::NotApplied);
    assert_eq!(outcome(1, Refusal::not_applied(Code::Overloaded, "")), Outcome::Unknown);
    assert_eq!(outcome(0, Refusal::unknown(Code::Timeout, "")), Outcome::Unknown);
}

#[test]
fn their_number_is_limited() {
    let mut deletes = RangeDeletes::new(LAYOUT);
    let begun = (0..2 * OPEN_MAX).filter(|_| begin(&mut deletes, Identity::None).is_ok());
    assert_eq!(begun.count(), OPEN_MAX);
}

#[test]
fn what_retries_are_recognised_by_is_frozen() {
    let mut deletes = RangeDeletes::new(LAYOUT);
    begin(&mut deletes, Identity::None).unwrap();
    assert_eq!(hash_of_range(&deletes.open[&1].list), 14_901_763_786_253_071_850);
}
