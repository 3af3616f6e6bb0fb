//! What a connection does when its requests fail.

use std::sync::Arc;
use std::time::Duration;

use ringfort_redis::connection::{Action, PATIENCE, Sessions};
use ringfort_redis::testing::Server;
use ringfort_request::redis::{Ending, RedisAnswer, RedisRequest};
use ringfort_request::{Cause, Code, Refusal};
use ringfort_types::{Monotonic, Outcome};

/// Drives the connection of a server step by step.
struct Host {
    server: Server,
    sessions: Sessions,
    now: Monotonic,
    /// The text of the last refusal, which `MUTANT_REFUSAL_TEXTS` makes random.
    last_detail: String,
}

impl Host {
    fn new() -> Self {
        Self {
            server: Server::new(1),
            sessions: Sessions::new(1),
            now: Monotonic(0),
            last_detail: String::new(),
        }
    }

    /// Adds input, and returns the next request. `None`: the connection closes.
    fn request(&mut self, input: &str) -> Option<Arc<RedisRequest>> {
        self.server.connection.input().extend_from_slice(input.as_bytes());
        loop {
            match self.server.connection.poll(self.now, &mut self.sessions, &|_| 0) {
                Action::Send { request, .. } => return Some(request),
                Action::Sleep(until) => self.now = until,
                Action::Close => return None,
                other => panic!("{other:?}"),
            }
        }
    }

    fn answer(&mut self, request: &RedisRequest) {
        let answer = self.server.execute(request);
        self.server.connection.handle_answer(self.now, &mut self.sessions, Ok(answer));
    }

    fn refuse(&mut self, refusal: Refusal) {
        self.last_detail = refusal.detail.to_string();
        self.server.connection.handle_answer(self.now, &mut self.sessions, Err(refusal));
    }

    fn refuse_until_closed(&mut self) {
        while self.request("").is_some() {
            assert!(self.now < Monotonic(0) + 2 * PATIENCE);
            self.refuse(Refusal::not_applied(Code::Unavailable, "no leader"));
        }
    }

    /// The error that reports the last refusal to the client.
    fn loading(&self) -> String {
        format!("-LOADING the database is not available: {}\r\n", self.last_detail)
    }

    fn output(&mut self) -> String {
        String::from_utf8_lossy(&std::mem::take(self.server.connection.output())).into()
    }
}

#[test]
fn a_retry_repeats_its_request_and_only_a_new_request_gets_a_new_number() {
    let mut host = Host::new();
    let first = host.request("INCR a\n").unwrap();
    for code in [Code::Unavailable, Code::Timeout, Code::Overloaded] {
        host.refuse(Refusal::unknown(code, "lost"));
        assert_eq!(host.request("INCR a\n").unwrap(), first);
    }
    host.answer(&first);
    let second = host.request("").unwrap();
    assert!(second.session == first.session && second.sequence > first.sequence);
    host.answer(&second);
    assert_eq!(host.output(), ":1\r\n:2\r\n:3\r\n:4\r\n");
}

#[test]
fn a_write_in_doubt_closes_the_connection_without_a_reply() {
    for last in [Code::Unavailable, Code::NotPrimary] {
        let mut host = Host::new();
        host.request("INCR a\nPING\n");
        host.refuse(Refusal::unknown(Code::Timeout, "lost"));
        host.refuse(Refusal::not_applied(last, "refused"));
        host.refuse_until_closed();
        assert_eq!(host.output(), "");
    }
}

#[test]
fn a_request_that_never_ran_gets_loading_after_the_retries() {
    let mut host = Host::new();
    host.request("INCR a\nINCR b\n");
    host.refuse_until_closed();
    assert!(host.now >= Monotonic(0) + PATIENCE);
    assert_eq!(host.output(), host.loading());
}

#[test]
fn a_mirror_answers_readonly_and_keeps_the_connection() {
    let mut host = Host::new();
    host.request("INCR a\nPING\nGET a\n");
    host.refuse(Refusal::of(Cause::not_primary("http://east")).with_outcome(Outcome::NotApplied));
    let refused = "-READONLY this cluster is not the primary: connect to the Redis port of the cluster at http://east\r\n";
    assert_eq!(host.output(), format!("{refused}+PONG\r\n{refused}"));
    assert!(host.request("GET a\n").is_some());
}

#[test]
fn only_a_large_answer_is_released() {
    for (len, is_large) in [(10, false), (5000, true)] {
        let mut host = Host::new();
        let request = host.request(&format!("SETRANGE a {len} x\nGETDEL a\n")).unwrap();
        host.answer(&request);
        assert_eq!(host.sessions.poll_release(host.now), None);
        let later = host.now + Duration::from_secs(1);
        let release = host.sessions.poll_release(later);
        assert_eq!(release.is_some(), is_large);
        assert!(
            release
                .is_none_or(|it| it.session == request.session && it.sequence > request.sequence)
        );
        assert_eq!(host.sessions.poll_release(later), None);
    }
}

#[test]
fn a_pop_in_doubt_is_repeated_when_the_node_stops_but_not_when_the_client_has_gone() {
    for has_gone in [false, true] {
        let mut host = Host::new();
        let first = host.request("INCR a\nBLPOP jobs 0\n").unwrap();
        host.refuse(Refusal::unknown(Code::Timeout, "lost"));
        host.server.connection.handle_stop();
        if has_gone {
            host.server.connection.handle_end_of_input();
        }
        assert_eq!(host.request(""), (!has_gone).then_some(first));
    }
}

#[test]
fn a_large_answer_is_released_although_a_stalled_connection_has_borrowed_its_session() {
    let mut host = Host::new();
    let first = host.request("SETRANGE a 5000 x\nGETDEL a\n").unwrap();
    host.answer(&first);
    let unsent = host.request("INCR a\n").unwrap();
    let release = host.sessions.poll_release(host.now + Duration::from_secs(1)).unwrap();
    assert_eq!([release.session, unsent.session], [first.session; 2]);
    assert!(first.sequence < release.sequence && release.sequence < unsent.sequence);
}

#[test]
fn a_script_is_not_sent_to_a_third_leader() {
    for (command, is_answered) in [("EVAL", false), ("EVAL_RO", true), ("EVALSHA_RO", true)] {
        let mut host = Host::new();
        let first = host.request(&format!("{command} return 0\n")).unwrap();
        let outcome = first.is_write().then_some(Outcome::NotApplied);
        host.refuse(Refusal::unknown(Code::Unavailable, "lost"));
        for _ in 0..3 {
            assert_eq!(host.request("").as_ref(), Some(&first), "{command}");
            host.refuse(Refusal { outcome, ..Refusal::new(Code::Unavailable, "no leader") });
        }
        assert_eq!(host.request(""), Some(first), "{command}");
        host.refuse(Refusal::unknown(Code::Unavailable, "lost"));
        let output = if is_answered { host.loading() } else { String::new() };
        assert_eq!((host.request(""), host.output()), (None, output), "{command}");
    }
}

#[test]
fn script_kill_outlasts_any_number_of_leaders() {
    let mut host = Host::new();
    let first = host.request("SCRIPT KILL\n").unwrap();
    for _ in 0..3 {
        host.refuse(Refusal::unknown(Code::Unavailable, "lost"));
        assert_eq!(host.request("").as_ref(), Some(&first));
    }
}

#[test]
fn a_blocked_command_looks_for_its_element_itself_while_the_leader_has_no_room_for_waits() {
    let mut host = Host::new();
    let request = host.request("BLPOP jobs 0\r\n").unwrap();
    host.answer(&request);
    let action = host.server.connection.poll(host.now, &mut host.sessions, &|_| 0);
    assert!(matches!(action, Action::Wait(..)), "{action:?}");
    host.server.connection.handle_woken(host.now, Err(Refusal::new(Code::Overloaded, "no room")));
    assert_eq!(host.request("").unwrap().programs, request.programs);
    assert!(host.now <= Monotonic(0) + Duration::from_millis(200));
}

fn busy() -> Refusal {
    Refusal::of(Cause::DatabaseBusy).with_outcome(Outcome::NotApplied)
}

#[test]
fn a_busy_database_gives_an_error_on_an_open_connection() {
    let mut host = Host::new();
    host.request("INCR a\n");
    while host.server.connection.output().is_empty() {
        host.request("").unwrap();
        host.refuse(busy());
    }
    assert_eq!(host.now.since(Monotonic(0)).as_secs(), PATIENCE.as_secs());
    assert!(host.output().starts_with("-BUSY "));
    assert!(host.request("GET a\n").is_some());
}

#[test]
fn a_running_write_is_repeated_without_a_limit_and_never_gets_an_error() {
    let mut host = Host::new();
    let first = host.request("INCR a\n");
    for _ in 0..100 {
        host.now = host.now + PATIENCE / 2;
        host.refuse(Refusal::not_applied(Code::Overloaded, "full"));
        assert_eq!(host.request(""), first);
        let running = RedisAnswer { ending: Some(Ending::Running(())), ..RedisAnswer::default() };
        host.server.connection.handle_answer(host.now, &mut host.sessions, Ok(running));
    }
    let last_report = host.now;
    while host.request("").is_some() {
        host.refuse(busy());
    }
    assert_eq!((host.now.since(last_report).as_secs(), &*host.output()), (630, ""));
}

#[test]
fn a_piece_is_asked_for_again_and_a_lost_piece_closes_the_connection() {
    let mut host = Host::new();
    host.server.run("SET a abcdefghijklmnopqrstuvwxyz");
    crate::long::force(&mut host.server);
    for input in ["GETDEL a\nPING\n", ""] {
        let request = host.request(input).unwrap();
        host.refuse(Refusal::not_applied(Code::Unavailable, "no leader"));
        assert_eq!(host.request("").unwrap(), request);
        host.answer(&request);
        // The client is slow to read the output.
        host.now = host.now + 2 * PATIENCE;
    }
    host.refuse(Refusal::not_applied(Code::Internal, "no such piece"));
    assert_eq!((host.request(""), &*host.output()), (None, "$26\r\nabcdefghijk"));
}
