//! The counters of quotas, and the checks that every replica makes of an eviction.

use std::time::Duration;

use ringfort_replica::command::{
    CacheEviction, CommandIdentity, CountedRange, PayloadBuilder, QuotaStep, Victim,
};
use ringfort_replica::{Demand, Pressure, Replica};
use ringfort_request::quota::{Quota, Quotas, QuotasVersion};
use ringfort_request::{Claim, Condition, Consume, ConsumeStep, Operation, Receipt, Release};
use ringfort_types::{FeatureLevel, NamespaceId};

use crate::replica::{Host, fresh};
use crate::sessions::{hex, records};
use crate::support::{Bench, delete, key, machine, put, put_if};
use crate::transactions::{lock_of, prepare, resolve};

const NONE: &CommandIdentity = &CommandIdentity::None;

fn cache(prefix: &'static str) -> Quota {
    Quota {
        name: "c".into(),
        prefix: prefix.into(),
        limit_bytes: Some(9),
        is_cache: true,
        ..Quota::default()
    }
}

fn define(recovery: u64, revision: u64, list: &[Quota]) -> QuotaStep {
    let definitions =
        Some(Quotas { version: QuotasVersion { recovery, revision }, list: list.to_vec() });
    QuotaStep { definitions, ..QuotaStep::default() }
}

/// Counts the keys between two names, and then the streams if the count gets that far.
fn count(start: &str, end: &str) -> QuotaStep {
    let range = |start, end| CountedRange { prefix: "c/".into(), start, end };
    let keys = range(Replica::expiry_name(&key(start)), Replica::expiry_name(&key(end)));
    QuotaStep { counts: vec![keys, range("\nc/".into(), "\nc0".into())], ..QuotaStep::default() }
}

fn evict(prefix: &'static str, names: &[&str], version_max: u64) -> QuotaStep {
    let victims = names
        .iter()
        .map(|it| Victim { data_key: Replica::expiry_name(&key(it)), version_max })
        .collect();
    QuotaStep {
        eviction: Some(CacheEviction { prefix: prefix.into(), victims }),
        ..QuotaStep::default()
    }
}

fn append() -> Operation {
    Operation::Append { key: key("c/s"), value: "job".into(), ttl: None, delay: None }
}

impl Bench {
    /// Applies operations and then a step in one entry. Returns the counted bytes, after comparing them with a recount.
    fn quota_step(&mut self, operations: &[Operation], step: &QuotaStep) -> u64 {
        self.entry(|payload| {
            if !operations.is_empty() {
                payload.operations(NamespaceId::default(), NONE, true, operations);
            }
            payload.quota_step(step);
        });
        let all = self.machine.recount(&self.engine).unwrap();
        assert_eq!(all, machine(&self.engine, 2).recount(&self.engine).unwrap());
        assert!(all.iter().all(|(counted, found)| counted == found), "{all:?}");
        all.iter().map(|(it, _)| it.key_bytes + it.stream_bytes).sum()
    }
}

#[test]
fn writes_during_a_count_failed_batches_and_transactions_count_exactly_once() {
    let (mut bench, nothing) = (Bench::new(), QuotaStep::default());
    let existing = [put("c/a", "1"), put("c/b", "1"), put("c/x", "1"), put("c0", "1"), append()];
    assert_eq!(bench.quota_step(&existing, &define(0, 1, &[cache("c/")])), 0);
    assert_eq!(bench.quota_step(&[delete("c/a"), put("c/c", "1")], &count("c/", "c/m")), 2 * 132);
    assert_eq!(bench.quota_step(&[put("c/d", "1"), put("c/y", "1")], &count("c/", "c/m")), 3 * 132);
    let all = 5 * 132 + 131 + 2 * 134;
    assert_eq!(bench.quota_step(&[append()], &count("c/m", "c0")), all);
    let failing = [delete("c/b"), append(), put_if("c/x", "2", Condition::Absent)];
    assert_eq!(bench.quota_step(&failing, &nothing), all);
    let lock = lock_of(bench.step(&prepare(1, false), &[put("c/z", "1"), append()]));
    assert_eq!(bench.quota_step(&[], &define(0, 2, &[cache("a/"), cache("c/")])), all);
    bench.step(&resolve(1, lock), &[]);
    assert_eq!(bench.quota_step(&[], &nothing), all + 132 + 134);
    assert_eq!(bench.quota_step(&[put("c/e", "1")], &define(0, 3, &[])), 0);
    assert_eq!(bench.quota_step(&[], &define(0, 4, &[cache("c/")])), 0);
}

#[test]
fn the_error_of_a_job_counts_until_its_group_is_deleted() {
    let (mut bench, nothing) = (Bench::new(), QuotaStep::default());
    bench.quota_step(&[append()], &define(0, 1, &[cache("c/")]));
    let before = bench.quota_step(&[], &count("c/", "c0"));
    let consume = |step| Operation::Consume {
        key: key("c/s"),
        consume: Consume::new("g".into(), step).into(),
    };
    let claim = consume(Some(ConsumeStep::Claim(Claim { limit: 1, lease_ms: 5_000 })));
    assert_eq!(bench.quota_step(&[claim], &nothing), before);
    let receipts = vec![Receipt { id: 1, claim: bench.machine.revision().0 }];
    let release = Release { receipts, error: "failed".into(), ..Release::default() };
    assert_eq!(
        bench.quota_step(&[consume(Some(ConsumeStep::Release(release)))], &nothing),
        before + 6
    );
    assert_eq!(bench.quota_step(&[consume(None)], &nothing), before);
}

#[test]
fn each_key_of_a_redis_database_counts_once_in_the_bytes_of_the_fixture() {
    let step = |start, end| {
        let [start, end] = [start, end].map(|it| Replica::expiry_name(&key(it)));
        let database = Some(CountedRange { prefix: "{redis3}/".into(), start, end });
        QuotaStep { database, ..QuotaStep::default() }
    };
    let (first, last) = (step("{redis3}/", "{redis3}/m"), step("{redis3}/m", "{redis3}0"));
    let puts = |names: &str| {
        Vec::from_iter(names.split(' ').map(|it| put(&format!("{{redis3}}{it}"), "1")))
    };
    let (mut bench, mut payload) = (Bench::new(), PayloadBuilder::new());
    bench.level = FeatureLevel::FLOOR;
    bench.quota_step(&puts("/a /b /x ~p1"), &last);
    bench.quota_step(&[delete("{redis3}/a")], &first);
    bench.quota_step(&puts("/b /c /y"), &first);
    payload.quota_step(&first);
    let record = records(&bench, 0).into_iter().find(|it| it.starts_with("0009")).unwrap();
    let found = format!("{}\n{record}\n", hex(&payload.finish(bench.now, FeatureLevel(7))));
    assert!(found == include_str!("../../fixtures/database-sizes-level7.txt"), "\n{found}");
    bench.quota_step(&[delete("{redis3}/b"), put_if("{redis3}/x", "2", Condition::Absent)], &last);
    let lock = lock_of(bench.step(&prepare(1, false), &puts("/z")));
    bench.quota_step(&[], &last);
    bench.step(&resolve(1, lock), &[]);
    bench.quota_step(&[], &first);
    assert_eq!(bench.machine.recount(&bench.engine).unwrap()[0].0.keys, 5);

    // The next level counts again, and includes the deadlines.
    let brief = |name, seconds| Operation::Put {
        key: key(name),
        value: "1".into(),
        ttl: Some(Duration::from_secs(seconds)),
        condition: Condition::Always,
    };
    bench.quota_step(&[brief("{redis3}/c", 5), brief("{redis3}/x", 5)], &last);
    bench.level = FeatureLevel::REDIS_FIGURES;
    bench.quota_step(&[], &last);
    bench.quota_step(&[], &first);
    bench.quota_step(&[brief("{redis3}/c", 7), brief("{redis3}/y", 9)], &last);
    bench
        .quota_step(&[brief("{redis3}/z", 1), put_if("{redis3}/x", "2", Condition::Absent)], &last);
    bench.quota_step(&puts("/x"), &first);
    let record = records(&bench, 0).into_iter().find(|it| it.starts_with("0009")).unwrap();
    assert_eq!(format!("{record}\n"), include_str!("../../fixtures/database-sizes-level8.txt"));
}

#[test]
fn a_step_of_a_count_ends_its_batch_even_without_keys() {
    assert_eq!(Bench::new().applied_at_once(|it| it.quota_step(&count("c/", "c0"))), 1);
}

#[test]
fn an_eviction_spares_foreign_internal_locked_and_rewritten_keys() {
    let names = ["{redis0}/old", "other", "{redis0}~p1", "{redis0}/locked", "{redis0}/rewritten"];
    let mut bench = Bench::new();
    bench.quota_step(&names.map(|it| put(it, "1")), &define(0, 1, &[cache("{redis0}")]));
    bench.step(&prepare(1, false), &[put(names[3], "2")]);
    bench.quota_step(&[put(names[4], "2")], &evict("{redis0}", &names, 5));
    bench.step(&resolve(1, None), &[]);
    assert_eq!(names.map(|it| bench.value(it).is_some()), [false, true, true, true, true]);
}

#[test]
fn a_forced_eviction_takes_a_rewritten_key_but_spares_a_key_that_was_read() {
    let (mut host, names) = (fresh(), Vec::from_iter((10..70).map(|it| format!("c/{it}"))));
    let (quotas, mut rows) = (define(0, 1, &[cache("c/")]).definitions.unwrap(), usize::MAX);
    while !host
        .replica
        .upkeep()
        .advance_quotas(&mut host.engine, host.now, &quotas, &mut rows)
        .unwrap()
    {
        host.settle();
    }
    (0..).zip(&names).for_each(|(ticket, name)| host.write(ticket, put(name, "1")));
    host.settle();
    host.replica.take_usage(192, |_, _, _| {});
    let mut demand = |host: &mut Host, bytes, pressure| {
        let demand = Demand { bytes, pressure, ends_with_lap: false };
        host.replica
            .upkeep()
            .work_on_cache(&mut host.engine, host.now, 0, demand, &mut rows)
            .unwrap();
        host.pass(Duration::from_secs(1));
    };
    // The hand chooses the oldest keys before they are used again.
    demand(&mut host, 0, Pressure::Due);
    host.replica.note_read(names[0].as_bytes(), host.now);
    host.write(60, put(&names[1], "2"));
    host.settle();
    demand(&mut host, 1, Pressure::Stuck);
    assert_eq!(Vec::from_iter(names.iter().filter(|it| host.reads(it).is_none())), [&names[1]]);
}

#[test]
fn only_a_working_cache_evicts_and_older_definitions_do_not_revive_one() {
    for other in [
        Quota { is_paused: true, ..cache("c/") },
        Quota { is_removing: true, ..cache("c/") },
        Quota { is_cache: false, ..cache("c/") },
        cache("d/"),
    ] {
        let mut bench = Bench::new();
        bench.quota_step(&[put("c/a", "1")], &define(1, 2, &[other]));
        for step in
            [define(0, 9, &[cache("c/")]), define(1, 1, &[cache("c/")]), evict("c/", &["c/a"], 9)]
        {
            bench.quota_step(&[], &step);
        }
        assert!(bench.value("c/a").is_some());
    }
}

#[test]
fn the_bytes_of_steps_and_their_records_never_change() {
    let (mut bench, mut payload) = (Bench::new(), PayloadBuilder::new());
    bench.command(NONE, true, &[put("c/a", "1"), put("c/b", "2"), append()]);
    for step in
        [define(1, 2, &[cache("a/"), cache("c/")]), count("c/", "c0"), evict("c/", &["c/a"], 1)]
    {
        payload.quota_step(&step);
        bench.quota_step(&[], &step);
    }
    let found = format!(
        "{}\n{}\n",
        hex(&payload.finish(bench.now, FeatureLevel(7))),
        records(&bench, 0).join("\n")
    );
    assert!(found == include_str!("../../fixtures/quotas-level7.txt"), "\n{found}");
}
