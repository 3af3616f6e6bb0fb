//! A small use of every feature: [`Probes::set_up`] writes before a situation, and [`Probes::check`] continues after it.
//!
//! All names begin with `p.`. The checks only read, delete, claim and overwrite, so a full node has to serve them too. The writes that need
//! more space are in [`Probes::grow`].

use std::hash::{DefaultHasher, Hash, Hasher};

use ringfort_testkit::http::{Request, Response};
use serde_json::{Value, json};

use crate::command_line::backup::support::{Shell, until};

/// What a client can keep from before a situation. Only some situations leave these things valid.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Handle {
    WatchToken,
    ChannelToken,
    Generation,
    Receipt,
    Session,
}

pub(super) const ALL_HANDLES: [Handle; 5] = [
    Handle::WatchToken,
    Handle::ChannelToken,
    Handle::Generation,
    Handle::Receipt,
    Handle::Session,
];

const WATCH: &str = "watch?key=p.key";
const CHANNEL: &str = "channels/p.news";
const GROUP: &str = "streams/p.jobs/groups/g";

/// What the client has received during the set-up.
pub(super) struct Probes {
    watch_token: String,
    channel_token: String,
    generation: Value,
    /// The receipt of the second job, which is pending.
    receipt: Value,
    /// The value of the header `Ringfort-Session`.
    session: String,
    fencing_number: u64,
}

impl Probes {
    pub(super) fn set_up(shell: &Shell<'_>) -> Self {
        let token = |target| text(&events(shell, target).next().unwrap()["token"]);
        let (watch_token, channel_token) = (token(WATCH), token(CHANNEL));
        for (target, body) in first_writes() {
            write(shell, target, &body);
        }
        std::fs::write(shell.home.join("password"), "the password of all users").unwrap();
        shell.ok("auth role add reader --read p. --timeout 60s");
        shell.ok("auth user add ada --role reader --new-password-file password --timeout 60s");
        let claimed = on_group(shell, "claim?limit=2&lease=1h", &Value::Null);
        on_group(shell, "ack", &json!({"receipts": [claimed["items"][0]["receipt"]]}));
        let opened = send(shell, "POST", "sessions", &[], &Value::Null).json();
        let probes = Self {
            watch_token,
            channel_token,
            generation: read(shell, "streams/p.jobs")["generation"].take(),
            receipt: claimed["items"][1]["receipt"].clone(),
            session: format!("{}, 1, 1", text(&opened["session"])),
            fencing_number: version(shell, "p.lock"),
        };
        assert_eq!(probes.write_in_session(shell).json()["value"], "1");
        probes
    }

    /// Checks that the data is there and that each feature continues. Returns the handles that are still valid, and checks that the cluster
    /// refuses the other handles with the right code.
    pub(super) fn check(&self, shell: &Shell<'_>) -> Vec<Handle> {
        for (target, body) in first_writes() {
            let repeated = write(shell, target, &body);
            assert_eq!(repeated.header("ringfort-replayed"), Some("true"), "{target} {body}");
        }
        let has_session = self.check_session(shell);
        assert_eq!(read(shell, "auth/users/ada")["roles"], json!(["reader"]));
        check_listings(shell);
        check_conditions_and_a_new_watch(shell);
        check_counters_and_deletes(shell);
        self.check_lock(shell);
        let are_valid = [
            resumes(shell, WATCH, &self.watch_token, &["1", "2"]),
            resumes(shell, CHANNEL, &self.channel_token, &["1"]),
            self.check_stream(shell),
            self.check_queue(shell),
            has_session,
        ];
        ALL_HANDLES.into_iter().zip(are_valid).filter(|pair| pair.1).map(|pair| pair.0).collect()
    }

    /// Takes the released lock, publishes, appends and imports.
    pub(super) fn grow(&self, shell: &Shell<'_>) {
        let holder = shell.ok("lock p.lock --timeout 60s -- printenv RINGFORT_LOCK_FENCING_NUMBER");
        assert!(holder.text().trim().parse::<u64>().unwrap() > self.fencing_number);
        let mut subscription = events(shell, CHANNEL);
        subscription.next().unwrap();
        write(shell, CHANNEL, &json!(2));
        assert_eq!(subscription.find(is_news).unwrap()["value"], "2");
        assert_eq!(write(shell, "streams/p.jobs", &json!(4)).json()["id"], 4);
        shell.ok("kv export --partial p.jsonl --prefix p.");
        shell.ok("kv import p.jsonl --prefix copy.");
        assert_eq!(shell.values("copy.p."), shell.values("p."));
    }

    fn write_in_session(&self, shell: &Shell<'_>) -> Response {
        let headers = [("Ringfort-Session", self.session.as_str())];
        send(shell, "POST", "increment/p.session", &headers, &Value::Null)
    }

    fn check_session(&self, shell: &Shell<'_>) -> bool {
        let repeated = self.write_in_session(shell).json();
        assert!(repeated["value"] == "1" || repeated["code"] == "session_expired", "{repeated}");
        repeated["value"] == "1"
    }

    /// The holder keeps a contender out, renews the lock, fences a write with the lock, and releases the lock.
    fn check_lock(&self, shell: &Shell<'_>) {
        shell.run("lock p.lock --no-wait --timeout 60s -- true").exits(1).says("another holder");
        let held = version(shell, "p.lock");
        assert!(held >= self.fencing_number);
        let renewal = json!({"op": "put", "key": "p.lock", "value": "holder", "ttl": "1h", "if_version": held});
        let renewed =
            write(shell, "batch", &json!({"ops": [renewal]})).json()["results"][0]["version"]
                .take();
        let release = |version: &Value| json!({"checks": [{"key": "p.lock", "if_version": version}], "ops": [{"op": "delete", "key": "p.lock"}]});
        assert_eq!(attempt(shell, "txn", &release(&json!(held))).status, 412);
        write(shell, "txn", &release(&renewed));
    }

    fn check_stream(&self, shell: &Shell<'_>) -> bool {
        assert_eq!(column(&read(shell, "streams/p.jobs")["items"], "value"), ["1", "2", "3"]);
        let target = format!("streams/p.jobs?generation={}", self.generation);
        let status = send(shell, "GET", &target, &[], &Value::Null).status;
        assert!(matches!(status, 200 | 410), "{status}");
        status == 200
    }

    /// The pending job is delivered again exactly if its receipt is void. The third job then fails, and is dead.
    fn check_queue(&self, shell: &Shell<'_>) -> bool {
        let acknowledged = on_group(shell, "ack", &json!({"receipts": [self.receipt]}));
        let status = &acknowledged["results"][0]["status"];
        let claimed = on_group(shell, "claim?limit=9&lease=1h", &Value::Null);
        let jobs = column(&claimed["items"], "value");
        assert!(
            status == 200 && jobs == ["3"] || status == 412 && jobs == ["2", "3"],
            "{acknowledged} {claimed}"
        );
        assert_eq!(send(shell, "PUT", GROUP, &[], &json!({"max_deliveries": 1})).status, 200);
        let last = json!({"receipts": [claimed["items"][jobs.len() - 1]["receipt"]]});
        for step in ["extend", "release"] {
            assert_eq!(on_group(shell, step, &last)["results"][0]["status"], 200, "{step}");
        }
        assert_eq!(column(&read(shell, &format!("{GROUP}/dead"))["items"], "id"), [3]);
        status == 200
    }
}

/// Turns authentication on, so no other probe can follow. The user of the set-up logs in, and is then removed.
pub(super) fn check_login(shell: &Shell<'_>) {
    let run = |line: &str| shell.run(&format!("{line} --password-file password --timeout 60s"));
    // A paired mirror has no credentials here, so it could never confirm the changes.
    shell.ok("mirror stop");
    run("auth enable").exits(0);
    assert_eq!(run("kv get p.key --user ada").exits(0).text(), "2");
    run("kv del p.key --user ada").exits(3).says("permission_denied");
    run("auth user remove ada --yes --user root").exits(0);
    run("kv get p.key --user ada").exits(3).says("unauthenticated");
}

/// One write of each kind. A repetition that is executed again changes what [`check_listings`] finds.
fn first_writes() -> Vec<(&'static str, Value)> {
    let put = |key: &str| json!({"op": "put", "key": key, "value": "1"});
    let add = |key: &str, by: i64| json!({"op": "increment", "key": key, "by": by});
    let lock =
        json!({"op": "put", "key": "p.lock", "value": "holder", "ttl": "1h", "if_version": 0});
    let append = |value: &str| json!({"op": "append", "key": "p.jobs", "value": value});
    vec![
        ("increment/p.count?by=5", Value::Null),
        // `Shell::next_point` overwrites the last key.
        ("batch", json!({"ops": [put("p.key"), put("p.range.a"), lock, put("~tick")]})),
        ("expire/p.count?ttl=1h", Value::Null),
        ("delete", json!({"prefix": "p.range."})),
        ("batch", json!({"ops": [put("p.range.b"), put("p.range.c")]})),
        ("txn", json!({"ops": [add("p.from", 7), add("p.to", 3), append("1"), append("2")]})),
        ("streams/p.jobs", json!(3)),
        (CHANNEL, json!(1)),
    ]
}

/// An export, a listing in pages and a count show the result of the set-up.
fn check_listings(shell: &Shell<'_>) {
    let exported = shell.values("p.").into_iter().map(|(name, (value, _, expires))| {
        format!("{name}={}{}", text(&value), if expires { "+ttl" } else { "" })
    });
    assert_eq!(
        Vec::from_iter(exported).join(" "),
        "count=5+ttl from=7 key=1 lock=holder+ttl range.b=1 range.c=1 session=1 to=3"
    );
    let page =
        |cursor: &str| read(shell, &format!("kv?prefix=p.&reverse=true&limit=2&cursor={cursor}"));
    let second = page(&text(&page("")["next_cursor"]));
    assert_eq!(column(&second["items"], "key"), ["p.range.c", "p.range.b"]);
    assert_eq!(read(shell, "count?prefix=p.")["count"], 8);
    assert_eq!(shell.ok("kv scan p. --keys-only --timeout 60s").text().lines().count(), 8);
}

/// A compare-and-swap succeeds once, and a key expires. A watch that begins now sees all of that.
fn check_conditions_and_a_new_watch(shell: &Shell<'_>) {
    let mut watch = events(shell, "watch?prefix=p.&from=state");
    assert_eq!(
        watch.by_ref().take_while(|line| line["type"] != "current").filter(is_news).count(),
        8
    );
    let seen = version(shell, "p.key");
    for (value, status) in [("2", 200), ("3", 412)] {
        let put = json!({"op": "put", "key": "p.key", "value": value, "if_version": seen});
        let answer = write(shell, "batch", &json!({"ops": [put]})).json();
        assert_eq!(answer["results"][0]["status"], status, "{answer}");
    }
    assert_eq!(watch.find(is_news).unwrap()["value"], "2");
    write(shell, "expire/p.count?ttl=1ms", &Value::Null);
    let expiry = watch.find(|line| is_news(line) && line["type"] != "put").unwrap();
    assert_eq!([&expiry["type"], &expiry["key"]], ["expire", "p.count"]);
}

fn check_counters_and_deletes(shell: &Shell<'_>) {
    assert_eq!(write(shell, "increment/p.to", &Value::Null).json()["value"], "4");
    let transfer = |amount: i64| {
        let from = json!({"op": "increment", "key": "p.from", "by": -amount, "min": 0});
        json!({"ops": [from, {"op": "increment", "key": "p.to", "by": amount}]})
    };
    assert_eq!(attempt(shell, "txn", &transfer(8)).status, 412);
    assert_eq!(column(&write(shell, "txn", &transfer(2)).json()["results"], "value"), ["5", "6"]);
    assert_eq!(write(shell, "delete", &json!({"prefix": "p.range"})).json()["deleted"], 2);
}

/// Whether a token still leads to these values. Otherwise the reader has to get `history_gone`.
fn resumes(shell: &Shell<'_>, target: &str, token: &str, values: &[&str]) -> bool {
    let separator = if target.contains('?') { '&' } else { '?' };
    let mut lines = events(shell, &format!("{target}{separator}from={token}")).filter(is_news);
    values.iter().all(|value| {
        let line = lines.next().unwrap();
        assert!(line["value"] == *value || line["code"] == "history_gone", "{target}: {line}");
        line["value"] == *value
    })
}

/// Sends a request, and repeats the request while the refusal is temporary.
pub(super) fn send(
    shell: &Shell<'_>,
    method: &str,
    target: &str,
    headers: &[(&str, &str)],
    body: &Value,
) -> Response {
    let (target, mut answer) = (&format!("/v1/{target}"), Response::default());
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let common = [("Content-Type", "application/json"), ("Ringfort-Timeout-Ms", "60000")];
    let headers = &[&common, headers].concat();
    until(target, || {
        let request = Request { method, target, headers, body: body.as_bytes() };
        answer = shell.http().send(&request).unwrap();
        !matches!(answer.status, 429 | 503 | 504)
    });
    answer
}

/// Posts with an idempotency key that depends only on the request, so an equal request is a retry.
pub(super) fn attempt(shell: &Shell<'_>, target: &str, body: &Value) -> Response {
    let mut hasher = DefaultHasher::new();
    (target, body.to_string()).hash(&mut hasher);
    send(shell, "POST", target, &[("Idempotency-Key", &hasher.finish().to_string())], body)
}

#[track_caller]
pub(super) fn write(shell: &Shell<'_>, target: &str, body: &Value) -> Response {
    accepted(attempt(shell, target, body))
}

#[track_caller]
pub(super) fn read(shell: &Shell<'_>, target: &str) -> Value {
    accepted(send(shell, "GET", target, &[], &Value::Null)).json()
}

#[track_caller]
fn on_group(shell: &Shell<'_>, step: &str, body: &Value) -> Value {
    accepted(send(shell, "POST", &format!("{GROUP}/{step}"), &[], body)).json()
}

#[track_caller]
fn accepted(answer: Response) -> Response {
    assert_eq!(answer.status, 200, "{}", answer.text());
    answer
}

fn version(shell: &Shell<'_>, key: &str) -> u64 {
    read(shell, &format!("kv?prefix={key}"))["items"][0]["version"].as_u64().unwrap()
}

/// The events of a watch or a subscription, or its refusal.
fn events(shell: &Shell<'_>, target: &str) -> impl Iterator<Item = Value> + use<> {
    let client = shell.http().with_header("Ringfort-Timeout-Ms", "60000");
    parse(client.lines(&format!("/v1/{target}")).unwrap())
}

/// Skips the head of the answer. A quiet watch sends progress forever, so the number of lines is limited.
pub(super) fn parse(
    lines: impl Iterator<Item = std::io::Result<String>>,
) -> impl Iterator<Item = Value> {
    let body = lines.map(Result::unwrap).skip_while(|line| !line.is_empty()).skip(1);
    body.take(100).map(|line| serde_json::from_str(&line).unwrap())
}

pub(super) fn is_news(line: &Value) -> bool {
    line["type"] != "progress"
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_else(|| panic!("{value} is not a text")).to_owned()
}

pub(super) fn column(items: &Value, member: &str) -> Vec<Value> {
    items.as_array().unwrap().iter().map(|item| item[member].clone()).collect()
}
