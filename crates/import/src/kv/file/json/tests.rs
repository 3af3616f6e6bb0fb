use std::io::{Cursor, Read};

use super::super::decode::BUFFER_BYTES;
use super::super::hints::Hints;
use super::super::problem::ReadError;
use super::super::read::Rows;
use super::super::tests::read_with;
use super::scanner::Scanner;

const CONSUL: &str = r#"[{"key":"a","flags":0,"value":"b25l"},{"key":"b/","flags":0,"value":""}]"#;
const ETCD: &str = r#"{"header":{"cluster_id":1,"revision":3},"kvs":[
    {"key":"YQ==","create_revision":2,"mod_revision":2,"version":1,"value":"b25l"},
    {"key":"Yi8=","create_revision":3,"mod_revision":3,"version":1}],"count":2}"#;
const CONSUL_LINE: &str = r#"{"key":"a","flags":0,"value":"b25l"}"#;
const LEASED: &str =
    r#"{"kvs":[{"key":"YQ==","mod_revision":2,"value":"b25l","lease":7}],"more":true}"#;

#[test]
fn arrays_maps_and_exports_are_read() {
    let named = "--key-column id --value-column name";
    for (flags, file, expected, note) in [
        (
            "",
            r#"[{"key":"a","value":"1","ttl":"1s"}, {"key":2,"value":true}]"#,
            "a=1/1000 2=true",
            "",
        ),
        (
            "",
            "{\n \"key\": \"a\",\n \"value\": 1\n}\n{\n \"key\": \"b\", \"value\": 2}",
            "a=1 b=2",
            "",
        ),
        (
            "",
            "{\r\n \"EUR\": \"\\u20ac\",\r\n \"ttl\": 1.10, \"c\": 123456789012345678901234\r\n}",
            "EUR=€ ttl=1.10 c=123456789012345678901234",
            "",
        ),
        ("", " [ ] ", "", ""),
        ("", "{}", "", ""),
        ("--format map", r#"{"key":"a","value":"1"}"#, "key=a value=1", ""),
        (
            "--json-values --prefix p/",
            r#"{"a": {"b": [1.0, "\\", " \" "]}}"#,
            r#"p/a={"b":[1.0,"\\"," \" "]}"#,
            "",
        ),
        (
            "--value-column name",
            r#"{"NO":{"key":1,"name":"Norge","ttl_s":1}}"#,
            "NO=Norge/1000",
            "",
        ),
        (named, r#"[{"id":1,"name":"Ada","tags":[{}]}]"#, "1=Ada", ""),
        (named, r#"{"id":1,"name":"Ada"}"#, "1=Ada", ""),
        ("", CONSUL, "a=one b/=", "export of consul"),
        (
            "",
            r#"[{"LockIndex":0,"Key":"a","Flags":4,"Value":null,"ModifyIndex":9}]"#,
            "a=",
            "\"Flags\" is not",
        ),
        ("--format json", CONSUL, "a=b25l b/=", "\"flags\" is not"),
        ("--format consul", CONSUL_LINE, "a=one", ""),
        ("--format jsonl", CONSUL_LINE, "a=b25l", "\"flags\" is not"),
        ("", r#"{"key":"a","flags":0,"value":"5432"}"#, "a=5432", "\"flags\" is not"),
        ("", r#"[{"key":"a","flags":"0","value":"b25l"}]"#, "a=one", "export of consul"),
        ("--skip-missing", r#"{"a":null,"b":"1","c":null}"#, "b=1", "are skipped"),
        ("", ETCD, "a=one b/=", "3: keys without a value"),
        ("", r#"{"header":{"cluster_id":1,"revision":3}}"#, "", ""),
        ("--ignore-column lease", LEASED, "a=one", "etcd has more keys"),
    ] {
        let (rows, notes) =
            read_with(flags, file).unwrap_or_else(|error| panic!("{file}: {error}"));
        assert_eq!(rows, expected, "{file}");
        assert!(notes.contains(note) && notes.is_empty() == note.is_empty(), "{file}: {notes}");
    }
}

#[test]
fn what_is_wrong_or_ambiguous_names_its_place_and_a_remedy() {
    for (flags, file, problem) in [
        (
            "",
            "[\n{\"key\":\"a\",\"value\":\"\"},\n{\"key\":\"b\"}]",
            "3: entry 2: the row has no value",
        ),
        ("", r#"[{"id":1,"name":"Ada"}]"#, "choose --key-column from \"id\", \"name\""),
        ("", "{\"id\":1}\n{\"id\":2}\n", "1: the row has no key: choose --key-column"),
        ("", r#"[["a","1"]]"#, "is not an object such as"),
        ("", r#"{"a":null}"#, "1: \"a\": the row has no value"),
        ("", r#"{"data":[{"key":"a","value":"1"}]}"#, "give --json-values"),
        (
            "",
            "{\n\"a\":\"1\",\n\"key\":\"2\",\n\"value\":\"3\"}",
            "3: the member \"key\" leaves open",
        ),
        ("", "{\n\"a\":\"1\",\n}", "3: the file is not valid JSON"),
        ("", "[{\"key\":\"a\",\n\"value\":x}]", "2: the file is not valid JSON"),
        ("", "[]\n[]", "2: text follows"),
        ("", CONSUL_LINE, "give --format consul"),
        ("", r#"{"key":"YQ==","mod_revision":2,"value":"b25l"}"#, "give --format etcd"),
        ("", r#"[{"key":"a","flags":0,"value":"a b"}]"#, "give --format json"),
        ("", r#"[{"key":"a","flags":0,"value":"b25l","owner":"x"}]"#, "give --format consul"),
        ("", LEASED, "give --ignore-column lease"),
        ("", r#"{"kvs":[],"a":"1"}"#, "give --format map"),
        ("--ttl-column life", r#"[{"key":"a","value":"1"}]"#, "no row has the member \"life\""),
    ] {
        let found = read_with(flags, file).unwrap_err();
        assert!(found.contains(problem), "{file}: {found}");
    }
}

#[test]
fn a_document_that_is_cut_off_is_refused() {
    for file in [CONSUL, ETCD, r#"{"a":"1","b":23}"#] {
        for end in 1..file.len() {
            assert!(read_with("", &file[..end]).is_err(), "{}", &file[..end]);
        }
    }
}

#[test]
fn the_end_of_a_buffer_can_be_anywhere() {
    let values = ["-12.5e+3", "true", r#""é\u00e9""#, r#"{"a":[-1.5,null]}"#];
    let text = values.join(" ");
    for shift in 0..=text.len() {
        let padded = " ".repeat(BUFFER_BYTES - shift) + &text;
        let mut scanner = Scanner::new(Box::new(Cursor::new(padded)), 100);
        assert_eq!(values.map(|_| scanner.value().unwrap().to_owned()), values);
    }
}

#[test]
fn an_endless_value_is_refused_at_the_limit() {
    for (start, byte) in [(&b"\""[..], b'x'), (b"", b'['), (b"", b'1')] {
        let mut scanner = Scanner::new(Box::new(start.chain(std::io::repeat(byte))), 1 << 20);
        let Err(ReadError::File(problem)) = scanner.value() else { panic!("{byte}") };
        assert!(problem.cause.starts_with("the entry has more than 1"), "{problem:?}");
    }
}

/// Repeats a text for ever.
struct Endless(std::iter::Cycle<std::str::Bytes<'static>>);

impl Read for Endless {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        buffer.iter_mut().zip(&mut self.0).for_each(|(place, byte)| *place = byte);
        Ok(buffer.len())
    }
}

#[test]
fn rows_come_before_the_end_of_their_document() {
    for (start, entry) in [
        ("[", r#"{"key":"a","value":"1"},"#),
        ("{", r#""a":"1","#),
        (r#"{"kvs":["#, r#"{"key":"YQ==","value":"MQ=="},"#),
    ] {
        let hints = Hints::default();
        let mut rows =
            Rows::open(Box::new(start.as_bytes().chain(Endless(entry.bytes().cycle()))), &hints)
                .unwrap();
        assert!((0..10_000).all(|_| rows.next().unwrap().unwrap().value == "1"), "{entry}");
    }
}

#[test]
fn the_length_of_a_string_is_known_without_decoding_it() {
    for json in [r#""""#, r#""é\\u0041\"""#, r#""\u0041\u00e9\u20ac\ud83d\ude00\n.""#] {
        assert_eq!(super::text::string_length(json), super::text::string(json).unwrap().len());
    }
}
