//! Random blocks that change or read ten collections, two of each type, and two strings.
//!
//! An *edit* follows from its id, and appends that id to the list `order`. The list therefore says what the collections must contain.
//! A *look* reads the length of the list, the bits of the short string, and one collection. No command of either can fail.
//! Clients send some of these blocks as Lua scripts, which have to give the same replies.

use ringfort_engine::PATCHED_BYTES_MIN;
use ringfort_sim_random::Random;

/// The first letters of the collections: hash, list, set, sorted set and stream.
const KINDS: [char; 5] = ['h', 'l', 's', 'z', 'x'];
pub(super) const COLLECTIONS: u64 = 10;
/// The number of different fields and members.
const MEMBERS: u64 = 40;

/// Runs each argument as a command.
const SCRIPT: &str = "local replies = {} for i, line in ipairs(ARGV) do local words = {} \
    for word in string.gmatch(line, '%S+') do words[#words + 1] = word end \
    replies[i] = redis.call(unpack(words)) end return replies";

/// The edits whose ids are multiples of this number change a string that engines patch in place.
const LONG_STRING_EVERY: u64 = 8;

/// The offset of the colon in that string. The edits overwrite bytes before the colon, and list their ids after it.
const LONG_STRING_COLON: usize = PATCHED_BYTES_MIN + 500;

/// Whether the ids at the end of the long string explain all its other bytes.
pub(in crate::cluster) fn is_long_string(value: &[u8]) -> bool {
    let Some((found, [b':', ids @ ..])) = value.split_at_checked(LONG_STRING_COLON) else {
        return false;
    };
    let mut expected = vec![0; LONG_STRING_COLON];
    for id in String::from_utf8_lossy(ids).split_terminator(',') {
        let Ok(number) = id.parse() else { return false };
        expected[offset_in_long_string(number)..][..id.len()].copy_from_slice(id.as_bytes());
    }
    found == expected
}

fn offset_in_long_string(id: u64) -> usize {
    PATCHED_BYTES_MIN + (id % 400) as usize
}

/// An edit as a client sends it.
pub(in crate::cluster) fn sent_edit(id: u64) -> String {
    if id.is_multiple_of(3) { script("EVAL", &edit(id)) } else { edit(id) }
}

/// A look as a client sends it.
pub(super) fn sent_look(id: u64) -> String {
    if id.is_multiple_of(7) { script("EVAL_RO", &look(id)) } else { look(id) }
}

pub(super) fn edit(id: u64) -> String {
    let random = &mut Random::new(id);
    let (kind, number) = (KINDS[random.index(KINDS.len())], random.below(2));
    let (key, other) = (format!("{kind}{number}"), format!("{kind}{}", 1 - number));
    let additions = Vec::from_iter((0..random.between(1, 8)).map(|_| add(random, kind, &key, id)));
    let then = match random.below(20) {
        0 => format!("DEL {key}"),
        1 => format!("RENAME {key} {other}"),
        2 => format!("COPY {key} {other} REPLACE"),
        3 => format!("SET {key} {id};RENAME {key} plain"),
        // No look reads the new name, so the time of the expiry does not matter.
        4 => format!("RENAME {key} v{key};PEXPIRE v{key} {}", random.between(1, 900)),
        5..9 if kind == 'z' => large_trim(&key, id),
        _ => remove(random, kind, &key, &other),
    };
    // This change is logged as a patch.
    let then = if random.one_in(2) {
        format!("SETRANGE text {} {id};{then}", random.below(400))
    } else {
        then
    };
    // The engines apply this change in place.
    let then = if id.is_multiple_of(LONG_STRING_EVERY) {
        let offset = offset_in_long_string(id);
        format!(
            "SETRANGE long {LONG_STRING_COLON} :;SETRANGE long {offset} {id};APPEND long {id},;BITCOUNT long {PATCHED_BYTES_MIN} -1;{then}"
        )
    } else {
        then
    };
    // A large reply is staged with the effects.
    let then = if random.one_in(3) { format!("{};{then}", read(kind, &key, id)) } else { then };
    format!("MULTI;RPUSH order {id};{};{then};EXEC", additions.join(";"))
}

pub(super) fn look(id: u64) -> String {
    let kind = KINDS[(id % 5) as usize];
    let key = format!("{kind}{}", id % 2);
    format!("MULTI;LLEN order;BITCOUNT text;{};EXEC", read(kind, &key, id))
}

fn script(command: &str, block: &str) -> String {
    let calls = block.trim_start_matches("MULTI;").trim_end_matches(";EXEC").replace(';', "' '");
    format!("{command} \"{SCRIPT}\" 0 '{calls}'")
}

fn read(kind: char, key: &str, id: u64) -> String {
    match kind {
        'h' => format!("HLEN {key};HGETALL {key}"),
        'l' => format!("LLEN {key};LRANGE {key} 0 -1"),
        's' => format!("SCARD {key};SMEMBERS {key}"),
        'z' => format!("ZRANK {key} member-{};ZRANGE {key} 0 -1 WITHSCORES", id % MEMBERS),
        _ => format!("XLEN {key};XRANGE {key} - +"),
    }
}

fn add(random: &mut Random, kind: char, key: &str, id: u64) -> String {
    // A long value needs a page of its own.
    let (member, width) = (random.below(MEMBERS), if random.one_in(16) { 150 } else { 8 });
    match kind {
        'h' => format!("HSET {key} member-{member} {id:0width$}"),
        'l' => format!("{}PUSH {key} {id:0width$}", ["L", "R"][random.index(2)]),
        's' => format!("SADD {key} member-{member}"),
        'z' => format!("ZINCRBY {key} {} member-{member}", id % 7),
        _ => format!("XADD {key} 1-* field {id:0width$}"),
    }
}

/// Adds members whose scores have another order than their names, and trims so many of them that a long program leaves stale elements.
fn large_trim(key: &str, id: u64) -> String {
    let members =
        String::from_iter((0..80).map(|it| format!(" {} member-{it}", (it * 37 + id) % 80)));
    format!("ZADD {key}{members};ZREMRANGEBYRANK {key} 4 69")
}

fn remove(random: &mut Random, kind: char, key: &str, other: &str) -> String {
    let (member, count) = (random.below(MEMBERS), random.between(1, 6));
    match (kind, random.one_in(2)) {
        ('h', _) => format!("HDEL {key} member-{member} member-{count}"),
        ('l', true) => format!("LMOVE {key} {other} LEFT RIGHT"),
        ('l', false) => format!("LTRIM {key} {count} {member}"),
        ('s', true) => format!("SMOVE {key} {other} member-{member}"),
        ('s', false) => format!("SDIFFSTORE {other} {other} {key}"),
        ('z', true) => format!("ZPOPMIN {key} {count}"),
        ('z', false) => format!("ZREMRANGEBYRANK {key} {count} {}", 2 * count),
        _ if random.one_in(3) => format!(
            "XGROUP DESTROY {key} g;XGROUP CREATE {key} g 0;XREADGROUP GROUP g a COUNT {member} STREAMS {key} >;\
             XAUTOCLAIM {key} g b 0 1-{count} COUNT 2 JUSTID;XPENDING {key} g"
        ),
        (_, true) => format!("XDEL {key} 1-{count};XACK {key} g 1-{count} 1-{member}"),
        (_, false) => format!("XTRIM {key} MAXLEN {member};XINFO GROUPS {key}"),
    }
}
