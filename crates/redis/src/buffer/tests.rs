use ringfort_request::redis::{EffectRef, Effects, keys};

use super::*;

fn buffer() -> Box<Buffer> {
    let mut buffer = Box::<Buffer>::default();
    buffer.hash_with(1);
    buffer
}

fn set(buffer: &mut Buffer, key: &str, value: &'static str) {
    let origin = buffer.get(key.as_bytes()).map_or_default(Origin::of);
    buffer.write(key.as_bytes(), Write { value: Some(value.into()), ..Write::default() }, origin);
}

fn puts(effects: &RoundEffects) -> String {
    let text = |effect| {
        let EffectRef::Put { key, value, .. } = effect else { panic!("{effect:?}") };
        format!("{}={}", keys::split(key).unwrap().1.escape_ascii(), value.escape_ascii())
    };
    assert_eq!(effects.each().count(), effects.count());
    Vec::from_iter(effects.each().map(text)).join(" ")
}

#[test]
fn a_round_logs_the_last_state_of_each_key_and_the_named_keys_first() {
    let mut buffer = buffer();
    for (key, value) in [("~s", "1"), ("/b", "2"), ("/a", "3"), ("/b", "4")] {
        set(&mut buffer, &format!("{{redis0}}{key}"), value);
        buffer.keep_program();
    }
    assert_eq!(puts(&RoundEffects::new(buffer)), "/b=4 /a=3 ~s=1");
}

#[test]
fn a_command_and_a_program_undo_exactly_their_own_writes() {
    let (mut buffer, [a, b]) = (buffer(), ["{redis0}/a", "{redis0}/b"]);
    set(&mut buffer, a, "kept");
    buffer.keep_program();
    for value in ["first", "second"] {
        set(&mut buffer, a, value);
        set(&mut buffer, b, value);
        buffer.keep_command();
    }
    assert_eq!(buffer.program_writes().count(), 2);
    set(&mut buffer, a, "failed");
    buffer.undo_command();
    assert_eq!(buffer.get(a.as_bytes()).unwrap().value, Some("second".into()));
    set(&mut buffer, b, "unfinished");
    buffer.undo_program();
    assert_eq!((buffer.totals.effects, buffer.totals.bytes), (1, a.len() + "kept".len()));
    assert_eq!(puts(&RoundEffects::new(buffer)), "/a=kept");
}

#[test]
fn a_cleared_buffer_is_empty_and_keeps_the_memory_of_a_small_round_only() {
    for (count, is_kept) in [(1000, true), (10_000, false)] {
        let mut buffer = buffer();
        for number in 0..count {
            set(&mut buffer, &format!("{{redis0}}/{number}"), "value");
            buffer.keep_program();
        }
        buffer.clear();
        assert_eq!((buffer.kept_bytes() > 0, buffer.memory_bytes()), (is_kept, 0));
        assert!(buffer.kept_bytes() <= KEPT_BYTES_MAX && buffer.get(b"{redis0}/1").is_none());
    }
}
