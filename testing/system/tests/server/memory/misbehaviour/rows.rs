//! The table of misbehaviour. All writes of a row go to the same keys, so no row fills the node with data.

use prost::Message;
use ringfort_api::v1;
use ringfort_testkit::RedisClient;
use serde_json::json;

use super::crowd::Manner::{self, Slow, Stalls, Stays, Vanishes};
use crate::server::memory::readers::{call, frame, http2_preface};

/// The values that rows can read, in Redis database 0 or as keys. A `page` is too small for the budget of requests and answers.
pub(super) const VALUES: [(&str, usize); 3] =
    [("page", 15_000), ("medium", 100_000), ("large", LARGE)];
pub(super) const LARGE: usize = 8_000_000;
/// More connections than a node with 128 MiB admits.
const MANY: usize = 3000;
const READ_LIST: &str = "EVAL return(redis.call('lrange','list',0,-1)) 0";

/// A name that begins with the protocol, the number of clients, their manner, and the bytes that each of them sends.
pub(super) type Row = (&'static str, usize, Manner, fn() -> Vec<u8>);

pub(super) const ROWS: &[Row] = &[
    ("redis-idle-after-set", MANY, Stays, || redis(&[&set(60_000)])),
    ("redis-idle-after-errors", MANY, Stays, || b"x\r\n".repeat(600)),
    ("redis-blocked-after-set", MANY, Stays, || redis(&[&set(60_000), "BLPOP none 0", "GET page"])),
    ("redis-half-small-command", MANY, Stays, || unfinished(redis(&[&set(15_000)]))),
    ("redis-half-largest-command", 50, Stays, || unfinished(redis(&[&set(LARGE)]))),
    ("redis-open-block", 300, Stays, || redis(&["MULTI", &set(200_000)])),
    ("redis-open-block-of-small-commands", MANY, Stays, || {
        [redis(&["MULTI"]), redis(&[&set(100)]).repeat(1000)].concat()
    }),
    ("redis-pipeline-behind-blpop", 300, Stays, || redis(&["BLPOP none 0", &set(200_000)])),
    ("redis-largest-set", 20, Stays, || redis(&[&set(LARGE)])),
    ("redis-largest-block", 10, Stays, || redis(&["MULTI", &set(LARGE), &set(LARGE), "EXEC"])),
    ("redis-most-arguments", 10, Stays, || redis(&[&format!("MGET{}", " x".repeat(450_000))])),
    ("redis-largest-error", 20, Stalls, || redis(&[&"x".repeat(LARGE)])),
    ("redis-stalled-small-replies", MANY, Stalls, || redis(&["GET page"; 20])),
    ("redis-stalled-get", 100, Stalls, || redis(&["GET large"])),
    ("redis-slow-get", 100, Slow, || redis(&["GET large"])),
    ("redis-slow-lrange", 100, Slow, || redis(&["LRANGE list 0 -1"])),
    ("redis-slow-keys", 20, Slow, || redis(&["KEYS *"])),
    ("redis-vanishing-script", 10, Vanishes, || redis(&[READ_LIST])),
    ("redis-stalled-script", 100, Stalls, || redis(&[READ_LIST])),
    ("redis-slow-script", 200, Slow, || redis(&["EVAL math.random()return(('x'):rep(1e6)) 0"])),
    ("redis-script-error", 100, Stalls, || redis(&["EVAL return({err=('x'):rep(2e6)}) 0"])),
    ("redis-script-memory", 5, Stays, || {
        redis(&["EVAL local\tt={}for\ti=1,1e6\tdo\tt[i]=('x'):rep(1e4)..i\tend 0"])
    }),
    ("redis-largest-pop", 5, Slow, || redis(&["LPOP jobs"])),
    ("redis-stalled-subscribers", 300, Stalls, || {
        redis(&["HELLO 3", "SUBSCRIBE news", &format!("PUBLISH news {}", "x".repeat(200_000))])
    }),
    ("redis-tracked-keys", 300, Stays, || {
        let names = String::from_iter((0..2000).map(|it| format!(" {it:0100}")));
        redis(&["HELLO 3", "CLIENT TRACKING ON", &format!("EXISTS{names}")])
    }),
    ("http-idle-after-put", MANY, Stays, || put(60_000)),
    ("http-half-head", MANY, Stays, || {
        format!("GET /v1/kv/page HTTP/1.1\r\nCookie: {}", "x".repeat(90_000)).into()
    }),
    ("http-half-small-body", MANY, Stays, || unfinished(put(15_000))),
    ("http-half-largest-body", 50, Stays, || unfinished(put(LARGE))),
    ("http-largest-put", 20, Stays, || put(LARGE)),
    ("http-largest-batch", 10, Stays, largest_batch),
    ("http-stalled-small-answers", MANY, Stalls, || get("/v1/kv/page").repeat(20)),
    ("http-slow-get", 500, Slow, || get("/v1/kv/large")),
    ("http-vanishing-get", 100, Vanishes, || get("/v1/kv/large")),
    ("http-slow-listing", 100, Slow, || get("/v1/kv?prefix=large")),
    ("http-stalled-watch", MANY, Stalls, || get("/v1/watch?key=medium&from=state")),
    ("grpc-idle-after-put", MANY, Stays, || grpc(1, "Put", &put_message(60_000), 1)),
    ("grpc-half-calls", 200, Stays, || grpc(250, "Put", &[], 0)),
    ("grpc-stalled-small-answers", 200, Stalls, || grpc(250, "Get", &get_message("page"), 1)),
    ("grpc-stalled-get", 100, Stalls, || grpc(20, "Get", &get_message("large"), 1)),
    ("grpc-vanishing-get", 100, Vanishes, || grpc(20, "Get", &get_message("large"), 1)),
    // It comes last, because it empties a full node.
    ("redis-flush-in-block", 1, Stays, || redis(&["MULTI", "FLUSHDB", "EXEC"])),
];

fn redis(commands: &[&str]) -> Vec<u8> {
    commands.iter().map(|command| RedisClient::encode(command)).collect::<String>().into()
}

fn set(bytes: usize) -> String {
    format!("SET written {}", "x".repeat(bytes))
}

fn unfinished(mut request: Vec<u8>) -> Vec<u8> {
    request.truncate(request.len() - 100);
    request
}

fn http(line: &str, body: &str) -> Vec<u8> {
    let head = "Host: 127.0.0.1\r\nContent-Type: application/json\r\nRingfort-Timeout-Ms: 30000";
    format!("{line} HTTP/1.1\r\n{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).into()
}

fn get(target: &str) -> Vec<u8> {
    http(&format!("GET {target}"), "")
}

fn put(bytes: usize) -> Vec<u8> {
    http("PUT /v1/kv/written", &"x".repeat(bytes))
}

fn largest_batch() -> Vec<u8> {
    let put = |key| json!({"op": "put", "key": key, "value": "x".repeat(LARGE)});
    http("POST /v1/batch", &json!({"ops": [put("written"), put("written too")]}).to_string())
}

/// A connection with so many calls, each of which sends so many messages. A call without a message stays open.
fn grpc(calls: u32, method: &str, message: &[u8], messages: usize) -> Vec<u8> {
    let calls = (0..calls).flat_map(|number| call(2 * number + 1, method, message, messages, 1));
    [http2_preface(), frame(4, 1, 0, &[]), calls.collect()].concat()
}

fn get_message(key: &'static str) -> Vec<u8> {
    v1::GetRequest { key: key.into(), ..Default::default() }.encode_to_vec()
}

fn put_message(bytes: usize) -> Vec<u8> {
    let value = vec![b'x'; bytes].into();
    v1::PutRequest { key: "written".into(), value, ..Default::default() }.encode_to_vec()
}
