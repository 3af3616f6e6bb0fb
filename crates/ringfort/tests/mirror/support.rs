//! Two clusters, and links between them that can be cut.

use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex};

use ringfort_testkit::Cluster;
use ringfort_testkit::http::{Request, Response};
use serde_json::Value;

use crate::backup::support::{Shell, until};

pub(super) fn url(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

/// A proxy to a port. Its thread ends with the process.
pub(super) struct Link {
    pub(super) url: String,
    /// Its connections. `None`: it is cut.
    open: Arc<Mutex<Option<Vec<TcpStream>>>>,
}

impl Link {
    fn to(port: u16) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let link = Self {
            url: url(listener.local_addr().unwrap().port()),
            open: Arc::new(Mutex::new(Some(Vec::new()))),
        };
        let open = Arc::clone(&link.open);
        std::thread::spawn(move || {
            for near in listener.incoming().flatten() {
                let mut open = open.lock().unwrap();
                let (Some(open), Ok(far)) =
                    (open.as_mut(), TcpStream::connect((Ipv4Addr::LOCALHOST, port)))
                else {
                    continue;
                };
                for (from, to) in [(&near, &far), (&far, &near)] {
                    let [mut from, mut to] = [from, to].map(|stream| stream.try_clone().unwrap());
                    to.set_nodelay(true).unwrap();
                    std::thread::spawn(move || {
                        drop((std::io::copy(&mut from, &mut to), to.shutdown(Shutdown::Both)));
                    });
                }
                open.push(near);
            }
        });
        link
    }

    pub(super) fn cut(&self) {
        self.open
            .lock()
            .unwrap()
            .take()
            .into_iter()
            .flatten()
            .for_each(|stream| drop(stream.shutdown(Shutdown::Both)));
    }

    pub(super) fn mend(&self) {
        self.open.lock().unwrap().get_or_insert_default();
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.cut();
    }
}

/// A primary in the east, and its mirror in the west. Each link leads to the site of its name.
pub(super) struct Pair<'a> {
    pub(super) east: Shell<'a>,
    pub(super) west: Shell<'a>,
    pub(super) to_east: Link,
    pub(super) to_west: Link,
}

impl<'a> Pair<'a> {
    pub(super) fn start(home: &'a Path, east: &Cluster, west: &Cluster) -> Self {
        let [to_east, to_west] = [east, west].map(|nodes| Link::to(nodes.ports()[0]));
        let [east, west] = [east, west].map(|nodes| Shell::new(home, nodes.ports()));
        let started =
            west.ok(&format!("mirror start --from {} --advertise {}", to_east.url, to_west.url));
        assert!(!started.stderr.contains("warning"), "{started:?}");
        west.becomes("following");
        Self { east, west, to_east, to_west }
    }

    pub(super) fn cut(&self) {
        self.to_east.cut();
        self.to_west.cut();
    }

    pub(super) fn mend(&self) {
        self.to_east.mend();
        self.to_west.mend();
    }
}

impl Shell<'_> {
    pub(super) fn mirror(&self) -> Value {
        self.http().get("/v1/mirror").map(|answer| answer.json()).unwrap_or_default()
    }

    #[track_caller]
    pub(super) fn becomes(&self, state: &str) {
        let mut last = Value::Null;
        let reached =
            ringfort_testkit::wait_until(state, std::time::Duration::from_secs(90), || {
                last = self.mirror();
                Ok((last["state"] == state).then_some(()))
            });
        assert!(reached.is_ok(), "it does not become {state}: {last}");
    }

    pub(super) fn stale(&self, key: &str) -> Response {
        self.http().get(&format!("/v1/kv/{key}?consistency=stale")).unwrap()
    }

    /// Waits until this mirror has all that its source has now.
    #[track_caller]
    pub(super) fn catches_up(&self) {
        let now = std::time::Instant::now();

        let listed = || self.http().get("/v1/kv?consistency=stale&limit=1").ok();
        until("the mirror's cut", || {
            let before = now.elapsed();
            let lag = listed()
                .filter(|page| page.status == 200)
                .and_then(|page| page.header("ringfort-staleness-ms")?.parse().ok());
            lag.is_some_and(|lag: u128| lag < before.as_millis())
        });
    }

    pub(super) fn put_with(&self, key: &str, headers: &[(&str, &str)]) -> Response {
        let target = &format!("/v1/kv/{key}");
        self.http().send(&Request { method: "PUT", target, headers, body: b"v" }).unwrap()
    }
}
