//! The memory of an import that refuses a row. This executable has only one test, because the allocator counts for all threads.

use std::alloc::System;

use ringfort_import::kv::{Hints, Input, check};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

#[test]
fn an_oversized_row_is_held_only_once() {
    // Each size is just below a capacity that a growing buffer reaches.
    let (key, value) = (7_800_000, 31 << 20);
    let (long_key, long_value) = ("a key must have", "no cluster takes it");
    for (start, bytes, end, cause) in [
        ("key,value\na,\"\"\"", value, "\"\n", long_value),
        ("key,value\n", key, ",1\n", long_key),
        ("key,value,ttl\na,1,", key, "\n", "ttl is too long"),
        (r#"{"key":"a","value":"\n"#, value, r#""}"#, long_value),
        (r#"{"value":"1","key_b64":""#, key, r#""}"#, "key_b64 is too long"),
        (r#"[{"value":"1","key":"\n"#, key, r#""}]"#, long_key),
        (r#"[{"key":"a","\n"#, key, r#"":1}]"#, "has no value"),
        (r#"{"a":"1","\n"#, key, r#"":"2"}"#, long_key),
    ] {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, [start, &"1".repeat(bytes), end].concat()).unwrap();
        let input = Input::open(Some(file.path()), |file| file).unwrap();
        let region = Region::new(ALLOCATOR);
        let refusal = check(&input, &Hints::default(), |reader| reader).unwrap().err().unwrap();
        let allocated = region.change().bytes_allocated;
        assert!(refusal.problems[0].cause.contains(cause), "{start}: {:?}", refusal.problems);
        assert!(allocated < bytes / 4 * 5 + (3 << 20), "{start}: {allocated} bytes");
    }
}
