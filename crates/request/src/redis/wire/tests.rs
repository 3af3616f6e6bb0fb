//! The schema of a request and the comparison of the hand-written encoding with the derived encoding.

use bytes::Bytes;
use prost::Message;

use crate::redis::{self, Grants, Library, LibraryNote, PieceRequest, Watched};

#[derive(Clone, PartialEq, Message)]
struct RedisRequest {
    #[prost(uint32, tag = 1)]
    database: u32,
    #[prost(bool, tag = 2)]
    is_resp3: bool,
    #[prost(fixed64, tag = 3)]
    session: u64,
    #[prost(uint64, tag = 4)]
    sequence: u64,
    #[prost(message, repeated, tag = 5)]
    programs: Vec<Program>,
    #[prost(message, optional, tag = 6)]
    grants: Option<Grants>,
    #[prost(uint64, tag = 7)]
    value_bytes_max: u64,
    #[prost(uint64, tag = 8)]
    program_bytes_max: u64,
    #[prost(bytes = "bytes", optional, tag = 9)]
    woken_for: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = 15)]
    woken_group: Option<Bytes>,
    #[prost(bool, tag = 10)]
    has_script: bool,
    #[prost(bytes = "bytes", tag = 11)]
    user: Bytes,
    #[prost(bool, tag = 12)]
    may_be_long: bool,
    #[prost(bool, tag = 13)]
    takes_pieces: bool,
    #[prost(message, optional, tag = 14)]
    piece: Option<PieceRequest>,
    #[prost(bool, tag = 20)]
    finds_empty: bool,
    #[prost(bool, tag = 21)]
    is_trial: bool,
    #[prost(message, repeated, tag = 22)]
    libraries: Vec<Library>,
    #[prost(bool, tag = 23)]
    reports_reads: bool,
    #[prost(bool, tag = 24)]
    reports_writes: bool,
    #[prost(message, optional, tag = 30)]
    library_note: Option<LibraryNote>,
}

#[derive(Clone, PartialEq, Message)]
struct Program {
    #[prost(message, repeated, tag = 1)]
    calls: Vec<Call>,
    #[prost(bool, tag = 2)]
    is_block: bool,
    #[prost(message, repeated, tag = 3)]
    watched: Vec<Watched>,
    #[prost(bytes = "bytes", optional, tag = 4)]
    resume_after: Option<Bytes>,
    #[prost(bool, tag = 5)]
    is_whole: bool,
    #[prost(bool, tag = 6)]
    counts_deadlines: bool,
}

#[derive(Clone, PartialEq, Message)]
struct Call {
    #[prost(bytes = "bytes", repeated, tag = 1)]
    arguments: Vec<Bytes>,
    #[prost(bytes = "bytes", optional, tag = 2)]
    reply: Option<Bytes>,
    #[prost(uint32, tag = 3)]
    receivers: u32,
}

/// A request in which every field has a value, and whose long word needs lengths of two bytes.
fn full_request() -> RedisRequest {
    let call = |words: &[&str]| Call {
        arguments: words.iter().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect(),
        ..Call::default()
    };
    let answered = Call { reply: Some("+OK\r\n".into()), receivers: 300, ..call(&["UNWATCH"]) };
    let block = Program {
        calls: vec![call(&["SET", "", &"v".repeat(130)]), answered, call(&[])],
        is_block: true,
        watched: vec![Watched { name: "w".into(), version: 1, revision: 2, fingerprint: Some(3) }],
        resume_after: Some(Bytes::new()),
        is_whole: true,
        counts_deadlines: true,
    };
    let plain = Program { calls: vec![call(&["GET", "a"])], ..Program::default() };
    RedisRequest {
        database: 200,
        is_resp3: true,
        session: 7,
        sequence: 1 << 40,
        programs: vec![plain.clone(), block, Program::default(), plain],
        grants: Some(Grants { read: vec!["r".into()], write: vec![Bytes::new()] }),
        value_bytes_max: 8,
        program_bytes_max: u64::MAX,
        woken_for: Some("key".into()),
        woken_group: Some(Bytes::new()),
        has_script: true,
        user: "user".into(),
        may_be_long: true,
        takes_pieces: true,
        piece: Some(PieceRequest { id: 9, number: Some(0) }),
        finds_empty: true,
        is_trial: true,
        reports_reads: true,
        reports_writes: true,
        libraries: vec![Library { digest: "d".into(), text: "t".into(), functions: "f".into() }],
        library_note: Some(LibraryNote { epoch: 5, ..LibraryNote::default() }),
    }
}

/// Copies a request field by field, so that two fields with swapped tags are noticed.
fn nested(flat: redis::RedisRequest) -> RedisRequest {
    let call = |call: redis::Call<'_>| {
        assert_eq!(call.notes.command, None);
        let (arguments, reply) = (call.arguments.to_vec(), call.reply.cloned());
        Call { arguments, reply, receivers: call.notes.receivers }
    };
    let program = |program: redis::Program<'_>| Program {
        calls: program.calls().map(call).collect(),
        is_block: program.is_block,
        watched: program.watched.clone(),
        resume_after: program.resume_after.clone(),
        is_whole: program.is_whole,
        counts_deadlines: program.counts_deadlines,
    };
    RedisRequest {
        database: flat.database,
        is_resp3: flat.is_resp3,
        session: flat.session,
        sequence: flat.sequence,
        programs: flat.programs.iter().map(program).collect(),
        grants: flat.grants,
        value_bytes_max: flat.value_bytes_max,
        program_bytes_max: flat.program_bytes_max,
        woken_for: flat.woken_for,
        woken_group: flat.woken_group,
        has_script: flat.has_script,
        user: flat.user,
        may_be_long: flat.may_be_long,
        takes_pieces: flat.takes_pieces,
        piece: flat.piece,
        finds_empty: flat.finds_empty,
        is_trial: flat.is_trial,
        libraries: flat.libraries,
        reports_reads: flat.reports_reads,
        reports_writes: flat.reports_writes,
        library_note: flat.library_note.map(|note| *note),
    }
}

/// Both decoders refuse the bytes, or they find the same request, which both encoders then give the same bytes.
fn assert_agreement(bytes: &[u8]) {
    let (flat, derived) =
        (redis::RedisRequest::decode(bytes).ok(), RedisRequest::decode(bytes).ok());
    assert_eq!(
        flat.as_ref().map(|it| (it.encode_to_vec(), it.encoded_len())),
        derived.as_ref().map(|it| (it.encode_to_vec(), it.encoded_len())),
        "{bytes:x?}"
    );
    assert_eq!(flat.map(nested), derived, "{bytes:x?}");
}

#[test]
fn whole_cut_and_damaged_requests_are_treated_as_by_the_derived_encoding() {
    let bytes = full_request().encode_to_vec();
    assert_eq!(nested(redis::RedisRequest::decode(&bytes[..]).unwrap()), full_request());
    assert_agreement(&bytes.repeat(2));
    for position in 0..bytes.len() {
        assert_agreement(&bytes[..position]);
        for bit in 0..8 {
            let mut damaged = bytes.clone();
            damaged[position] ^= 1 << bit;
            assert_agreement(&damaged);
        }
    }
}

#[test]
fn changes_of_flat_programs_equal_those_of_nested_programs() {
    let flat = || redis::RedisRequest::decode(&full_request().encode_to_vec()[..]).unwrap();
    for count in 0..=4 {
        let ([mut head, mut tail], mut expected) = ([flat(), flat()], full_request().programs);
        head.programs.truncate(count);
        tail.programs.remove_first(count);
        tail.programs.replace_first_command(vec!["PING".into()]);
        if let Some([call]) = expected.get_mut(count).map(|it| &mut it.calls[..]) {
            call.arguments = vec!["PING".into()];
        }
        assert_eq!(nested(head).programs, expected[..count]);
        assert_eq!(nested(tail).programs, expected[count..]);
    }
}
