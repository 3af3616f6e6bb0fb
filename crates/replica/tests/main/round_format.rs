//! A round of Redis programs in the log, and what it leaves in the store.

use bytes::Bytes;
use prost::Message;
use ringfort_replica::ApplyOutput;
use ringfort_replica::command::{CommandIdentity, PayloadBuilder, RememberedAnswer, Round};
use ringfort_request::redis::{
    Effect, Events, ProgramOptions, Programs, RedisAnswer, RedisRequest, keys,
};
use ringfort_types::{
    Entry, FeatureLevel, Index, NamespaceId, SessionId, ShardTime, Term, Version,
};

use crate::sessions::{hex, records};
use crate::support::{Bench, put};

/// Applies a round of term 1 in an entry of this term, and returns the entry's payload.
fn apply(bench: &mut Bench, term: Term) -> Bytes {
    let answer =
        RedisAnswer { replies: "+OK\r\n".into(), lengths: vec![5], ..RedisAnswer::default() };
    let answer = answer.encode_to_vec().into();
    let effects = vec![
        Effect::Put { key: keys::key(3, b"a"), value: "1".into(), due: Some(ShardTime(90_000)) },
        Effect::Delete { key: keys::key(3, b"b") },
        Effect::Publish { channel: keys::key(3, b"c"), message: "m".into() },
    ];
    let answers = vec![RememberedAnswer { session: SessionId(7), sequence: 2, answer }];
    let mut payload = PayloadBuilder::new();
    payload.round(&Round { term: Term(1), time: ShardTime(5), effects, answers });
    let payload = payload.finish(ShardTime(6), FeatureLevel(6));
    let entries = [Entry { term, index: Index(1), payload: payload.clone() }];
    let applied = bench.machine.apply(&mut bench.engine, &entries, &mut ApplyOutput::default());
    assert_eq!(applied.ok(), Some(1));
    payload
}

#[test]
fn the_bytes_of_a_round_and_its_request_never_change() {
    let mut bench = Bench::new();
    let payload = apply(&mut bench, Term(1));
    let block = ProgramOptions { is_block: true, ..ProgramOptions::default() };
    let request = RedisRequest {
        database: 3,
        is_resp3: true,
        session: 7,
        sequence: 2,
        programs: Programs::of_program([["INCR".into(), "a".into()]], block),
        value_bytes_max: 8,
        program_bytes_max: 9,
        ..RedisRequest::default()
    };
    let (request, records) = (hex(&request.encode_to_vec()), records(&bench, 0).join("\n"));
    let found = format!("{request}\n{}\n{records}\n", hex(&payload));
    assert!(found == include_str!("../../fixtures/round-level6.txt"), "\n{found}");
}

#[test]
fn the_byte_of_a_discarded_answer_never_changes_and_is_no_answer() {
    assert_eq!(hex(&RememberedAnswer::DISCARDED), "ff");
    assert!(RedisAnswer::decode(RememberedAnswer::DISCARDED).is_err());
}

#[test]
fn a_round_has_no_effect_in_an_entry_of_another_term() {
    let mut bench = Bench::new();
    apply(&mut bench, Term(2));
    assert_eq!((bench.machine.revision(), bench.machine.session_bytes()), (Version::ABSENT, 0));
}

#[test]
fn the_bytes_of_an_entry_with_keyspace_events_never_change() {
    let mut payload = PayloadBuilder::new();
    payload.events = Events::parse(b"KEA").unwrap();
    payload.operations(
        NamespaceId::default(),
        &CommandIdentity::None,
        false,
        &[put("{redis3}/a", "1")],
    );
    let payload = payload.finish(ShardTime(6), FeatureLevel(7));
    let (channel, message) = Events::parse(b"KEA").unwrap().record(3, b"a", "set");
    let found = format!("{}\n{}={}\n", hex(&payload), hex(&channel), hex(&message));
    assert!(found == include_str!("../../fixtures/events-level7.txt"), "\n{found}");

    let (mut bench, entries) = (Bench::new(), [Entry { term: Term(1), index: Index(1), payload }]);
    bench.machine.apply(&mut bench.engine, &entries, &mut ApplyOutput::default()).unwrap();
    assert_eq!(bench.machine.revision(), Version(1), "an event takes no version of its own");
}
