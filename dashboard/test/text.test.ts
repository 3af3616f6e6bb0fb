import assert from "node:assert/strict";
import { test } from "node:test";
import {
  type Bytes,
  fromPercent,
  fromText,
  parseHex,
  parseKey,
  showKey,
  toPercent,
  visibleValue,
} from "../src/bytes";
import { clock, dateTime, exactSpan, parseDuration, size, span, stateNote } from "../src/format";
import { indented } from "../src/json";

test("every key is shown so that it can be typed again, and put into a link", () => {
  const parts = ["\\", "x", "4", "%", "\xff", "\xc3", "\xa4", "\0", "\xef\xbb\xbf", "\xed\xa0\x80"];
  let keys = [""];
  for (let length = 0; length < 4; length++) {
    keys = keys.flatMap((key) => parts.map((part) => key + part));
    for (const key of keys as Bytes[]) {
      assert.equal(parseKey(showKey(key)), key);
      assert.equal(fromPercent(toPercent(key)), key);
    }
  }
  assert.equal(showKey(fromText("C:\\new/ä\n\u202e")), "C:\\new/ä\\x0a\\xe2\\x80\\xae");
});

test("keys that differ only in invisible characters look different, and prose keeps them", () => {
  const marks = [..."\u00ad\u200c\u200d\u00a0\u034f\u2800\u3164\ufe0f\u{e0041}"];
  for (const key of [...marks.map((mark) => `order${mark}limit`), "order "].map(fromText)) {
    assert.match(showKey(key), /^order(\\x[0-9a-f]{2})+(limit)?$/);
    assert.equal(parseKey(showKey(key)), key);
  }
  assert.equal(showKey(fromText("größe 日本")), "größe 日本");
  assert.equal(visibleValue("a\u00adb\u200c\n\u202e "), "a\u00adb\u200c\n\\xe2\\x80\\xae ");
});

test("indenting JSON changes no token", () => {
  const json = '{"a":18446744073709551615,"a" : [ ],"b\\"{, :":[1.0]}';
  const lines = [
    "{",
    '  "a": 18446744073709551615,',
    '  "a": [],',
    '  "b\\"{, :": [',
    "    1.0",
    "  ]",
    "}",
  ];
  assert.equal(indented(json), lines.join("\n"));
});

test("durations and hex are read as people type them, or refused", () => {
  assert.deepEqual(
    ["1h30m", " 1.5 S ", "1h 5ms"].map((text) => exactSpan(parseDuration(text, ""))),
    ["1h30m", "1s500ms", "1h5ms"],
  );
  for (const text of ["", "30", "0s", "-1s", "1 week", "1,5s"]) {
    assert.throws(() => parseDuration(text, "It"), /It looks like/);
  }
  assert.equal(parseHex("00 fF\n41"), "\0\xffA");
  assert.throws(() => parseHex("0"), /pairs/);
  assert.equal(span(3_599_900), "1h");
});

test("sizes are spelled as on the command line", () => {
  const sizes = ["0 B", "1023 B", "1.9 KiB", "8.0 MiB", "1024.0 TiB"];
  assert.deepEqual([0, 1023, 2047, 8 << 20, 2 ** 50].map(size), sizes);
});

test("times are in UTC, whatever the time zone of the browser", () => {
  process.env.TZ = "Asia/Tokyo";
  const time = Date.parse("2026-01-31T23:30:05Z");
  assert.equal(new Date(time).getHours(), 8);
  assert.deepEqual([clock(time), dateTime(time)], ["23:30:05", "2026-01-31 23:30:05 UTC"]);
});

test("the duration of a state stands beside the state, not after the remedy", () => {
  const reason = "it answers no probes: start it again, or add a node";
  assert.equal(stateNote("down", reason, 39_000), `down for 39s: ${reason}`);
  assert.equal(stateNote("down", reason), reason);
});
