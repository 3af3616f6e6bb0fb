//! Requests that are open when a situation begins.

use std::thread::JoinHandle;

use ringfort_testkit::http::HttpClient;
use serde_json::Value;

use super::probes::{is_news, parse};
use crate::command_line::backup::support::until;

/// A watch of the key `idle`, a subscription to the channel `idle`, and a read and a claim that wait for the stream `idle`.
pub(super) struct Waiting(Vec<JoinHandle<Value>>);

impl Waiting {
    /// Returns when the node counts all four requests as watchers.
    pub(super) fn start(client: impl Fn() -> HttpClient) -> Self {
        let streamed = ["/v1/watch?key=idle", "/v1/channels/idle"].map(|target| {
            let mut events = parse(client().lines(target).unwrap());
            assert!(!is_news(&events.next().unwrap()));
            std::thread::spawn(move || events.find(is_news).unwrap())
        });
        let polled = [("GET", ""), ("POST", "/groups/g/claim")].map(|(method, route)| {
            let (mut client, target) = (client(), format!("/v1/streams/idle{route}?wait=60s"));
            std::thread::spawn(move || client.call(method, &target).unwrap().json())
        });
        until("four watchers", || {
            client().get("/metrics").unwrap().text().contains("\nringfort_watchers 4\n")
        });
        Self(streamed.into_iter().chain(polled).collect())
    }

    /// Each request has ended with this code, and has received nothing before.
    #[track_caller]
    pub(super) fn end_with(self, code: &str) {
        for request in self.0 {
            let end = request.join().unwrap();
            assert_eq!(end["code"], code, "{end}");
        }
    }
}
