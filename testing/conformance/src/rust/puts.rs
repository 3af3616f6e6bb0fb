//! Counts the puts of concurrent callers.

use std::time::{Duration, Instant};

use anyhow::Context;
use ringfort_client::{Client, Store};
use serde_json::Value;
use tokio::task::JoinSet;

use super::wire::Answer;

pub(super) async fn count(store: &Store, command: &Value) -> Answer {
    let store = match command["plain"].as_str() {
        // This client sends each call as one request of HTTP/1.1.
        Some(url) => Client::of(url.parse().context("plain")?)?.into(),
        None => store.clone(),
    };
    let end = Instant::now() + Duration::from_secs(command["seconds"].as_u64().unwrap_or(0));
    let mut callers = JoinSet::new();
    for caller in 0..command["callers"].as_u64().unwrap_or(0) {
        let store = store.clone();
        callers.spawn(async move {
            let mut puts = 0_u64;
            while Instant::now() < end {
                store.put(format!("bench/{caller}/{}", puts % 1000), [b'x'; 100]).await?;
                puts += 1;
            }
            Ok(puts)
        });
    }
    Ok(callers.join_all().await.into_iter().sum::<Result<u64, ringfort_client::Error>>()?.into())
}
