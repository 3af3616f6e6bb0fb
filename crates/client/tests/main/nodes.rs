//! Fake nodes for clients with a background task. They answer checks, the map and new sessions by themselves.

use std::collections::VecDeque;
use std::ops::Deref;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use ringfort_client::{Builder, Client, Endpoint, Error, PutOptions, Written};
use ringfort_types::Key;

use crate::fake::{Act, Fake, Seen};

pub(crate) const WRITTEN: Act = Act::Answer(200, "", r#"{"version":17}"#);
pub(crate) const UNAVAILABLE: Act =
    Act::Answer(503, "retry-after: 1\r\n", r#"{"code":"unavailable","outcome":"not_applied"}"#);
/// The timeout of calls. A test that needs a quarter of it has waited for something that it should not.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct Script {
    /// The response to everything.
    pub(crate) always: Option<Act>,
    /// Default: 200.
    pub(crate) ready: Option<Act>,
    /// Default: 404.
    pub(crate) map: Option<Act>,
    /// Default: the next id.
    pub(crate) session: Option<Act>,
    /// The responses to all other requests. Then [`WRITTEN`] follows.
    pub(crate) acts: VecDeque<Act>,
    pub(crate) opened: u64,
}

pub(crate) struct Node {
    fake: Fake,
    script: Arc<Mutex<Script>>,
}

impl Node {
    pub(crate) async fn start(acts: &[Act]) -> Self {
        let script = Script { acts: acts.to_vec().into(), ..Script::default() };
        let script = Arc::new(Mutex::new(script));
        let shared = Arc::clone(&script);
        let respond = move |seen: &Seen| Some(shared.lock().unwrap().respond(seen));
        Self { fake: Fake::responding(Arc::new(respond), None).await, script }
    }

    pub(crate) fn script(&self) -> MutexGuard<'_, Script> {
        self.script.lock().unwrap()
    }

    pub(crate) fn builder(&self) -> Builder {
        Client::builder(std::slice::from_ref(&self.endpoint))
            .timeout(TIMEOUT)
            .health_interval(Duration::from_millis(100))
    }

    /// The requests whose line begins with this text.
    pub(crate) fn requests(&self, line: &str) -> Vec<Seen> {
        self.seen().into_iter().filter(|seen| seen.line().starts_with(line)).collect()
    }

    pub(crate) fn puts(&self) -> usize {
        self.requests("PUT").len()
    }

    /// The `Ringfort-Session` headers so far.
    pub(crate) fn numbers(&self) -> Vec<String> {
        self.seen()
            .iter()
            .filter_map(|seen| Some(seen.header("ringfort-session")?.into()))
            .collect()
    }
}

impl Deref for Node {
    type Target = Fake;

    fn deref(&self) -> &Fake {
        &self.fake
    }
}

impl Script {
    fn respond(&mut self, seen: &Seen) -> Act {
        self.always.clone().unwrap_or_else(|| match seen.line().split(' ').nth(1).unwrap() {
            // The preface of HTTP/2.
            "*" => Act::Close,
            "/readyz" => self.ready.clone().unwrap_or_else(|| ok("{}")),
            "/v1/cluster/map" => self.map.clone().unwrap_or(Act::Answer(404, "", "{}")),
            "/v1/sessions" => {
                self.opened += 1;
                let opened = format!(r#"{{"session":"{}"}}"#, self.opened);
                self.session.clone().unwrap_or_else(|| ok(&opened))
            }
            _ => self.acts.pop_front().unwrap_or(WRITTEN),
        })
    }
}

pub(crate) fn ok(body: &str) -> Act {
    Act::Answer(200, "", body.to_owned().leak())
}

/// A map with one shard, which the first node leads.
pub(crate) fn map(cluster: &str, epoch: u64, nodes: &[&Endpoint]) -> Option<Act> {
    let Act::Answer(_, _, body) = crate::routes::map(nodes, 0, epoch) else { unreachable!() };
    Some(ok(&body.replace(r#""epoch":1"#, &format!(r#""cluster_id":"{cluster}","epoch":{epoch}"#))))
}

pub(crate) async fn put(client: &Client) -> Result<Written, Error> {
    client.put(&Key::new("k").unwrap(), "v".into(), &PutOptions::default()).await
}

pub(crate) async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT / 4, future).await.unwrap()
}

pub(crate) async fn until(condition: impl Fn() -> bool) {
    soon(async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}
