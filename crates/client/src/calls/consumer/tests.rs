//! The rules of a consumer that depend on time, without a server.

use std::time::Duration;

use super::handler::JobEnd;
use super::jobs::Jobs;
use super::settings::Settings;
use crate::calls::messages::{Claimed, Delivery, Message, Step};
use crate::calls::switchover::SwitchoverWait;
use crate::error::{Error, Failure};

fn at(second: u64) -> Duration {
    Duration::from_secs(second)
}

/// A consumer that has claimed the jobs 1 to `count` at the time 0. Their ids are their receipts.
fn holding(count: u64) -> Jobs {
    holding_with(count, Settings::default())
}

fn holding_with(count: u64, settings: Settings) -> Jobs {
    let mut jobs = Jobs::new(settings, at(60), SwitchoverWait::default());
    let delivery = |id| Delivery {
        message: Message { id, value: "".into() },
        receipt: id.to_string(),
        deliveries: 1,
    };
    let items = (1..=count).map(delivery).collect();
    let claimed = Claimed { items, backoff: Some(at(1)), ..Claimed::default() };
    jobs.handle_claim(at(0), Ok(claimed)).unwrap();
    jobs
}

fn outage() -> Error {
    Error { endpoint: None, failure: Failure::NotSent("down".into()), outcome: None, attempts: 1 }
}

fn warnings(jobs: &mut Jobs) -> String {
    format!("{:?}", jobs.take_warnings())
}

#[test]
fn lasting_problems_are_reported_once_a_minute() {
    let mut jobs = holding(1);
    jobs.handle_result("1".into(), &JobEnd::<()>::Done);
    for second in 0..130 {
        let ack = jobs.poll_settlement(at(second)).unwrap();
        jobs.handle_step(at(second), ack, Err(outage())).unwrap();
        jobs.handle_claim(at(second), Ok(Claimed { full: true, ..Claimed::default() })).unwrap();
        let said = warnings(&mut jobs);
        assert_eq!(["Retrying", "GroupFull"].map(|it| said.contains(it)), [second % 60 == 0; 2]);
    }
}

#[test]
fn a_shutdown_repeats_requests_for_ten_seconds_after_the_last_handler() {
    let mut jobs = holding(1);
    jobs.end();
    jobs.poll_timer(at(0));
    jobs.handle_result("1".into(), &JobEnd::<()>::Done);
    assert_eq!(jobs.poll_timer(at(20)), at(30));
    let ack = jobs.poll_settlement(at(20)).unwrap();
    jobs.handle_step(at(20), ack, Err(outage())).unwrap();
    jobs.handle_timer(at(29));
    assert!(jobs.poll_settlement(at(29)).is_some() && !jobs.is_over());
    jobs.handle_timer(at(30));
    assert!(jobs.is_over() && warnings(&mut jobs).contains("Unsettled(1,"));
}

#[test]
fn a_timeout_counts_as_a_failure_also_during_an_interruption() {
    let mut jobs = holding(1);
    jobs.handle_timer(at(900));
    jobs.handle_drop();
    let expected = Step::release(None, Some("the job was cancelled at its timeout of 15m"));
    assert_eq!(jobs.poll_settlement(at(900)).unwrap().step, expected);
}

#[test]
fn many_different_errors_do_not_hold_up_an_acknowledgement() {
    let mut jobs = holding(100);
    for id in 1..100 {
        jobs.handle_result(id.to_string(), &JobEnd::<()>::Failed(id.to_string()));
    }
    jobs.handle_result("100".into(), &JobEnd::<()>::Done);
    let sent = Vec::from_iter(std::iter::from_fn(|| jobs.poll_settlement(at(0))));
    assert_eq!((sent.len(), &sent[16].step), (17, &Step::Ack));
}

#[test]
fn a_new_generation_is_reported_and_has_its_own_missed_messages() {
    let mut jobs = holding(0);
    for (generation, missed) in [(7, 5), (0, 5), (7, 5), (9, 2)] {
        jobs.handle_claim(at(0), Ok(Claimed { missed, generation, ..Claimed::default() })).unwrap();
    }
    assert_eq!(warnings(&mut jobs), "[Missed(5), StreamReplaced, Missed(2)]");
}

#[test]
fn silence_is_reported_while_the_request_continues() {
    let mut jobs = holding(0);
    jobs.poll_claim(at(20)).unwrap();
    assert_eq!(jobs.poll_timer(at(20)), at(26));
    jobs.handle_timer(at(26));
    assert!(warnings(&mut jobs).contains("Retrying") && jobs.poll_claim(at(30)).is_none());
}

#[test]
fn a_consumer_at_its_limit_has_the_timeout_of_its_client_until_it_is_stopped() {
    let mut jobs = holding_with(1, Settings { limit: 1, ..Settings::default() });
    jobs.handle_result("1".into(), &JobEnd::<()>::Done);
    assert_eq!(jobs.poll_timer(at(20)), at(80));
    jobs.end();
    assert_eq!(jobs.poll_timer(at(25)), at(35));
}
