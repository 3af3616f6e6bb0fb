//! A counter that is incremented by compare-and-set, as applications do it: after a failed condition, read again and add one.
//!
//! If an answer is lost and the retry is not recognised, its condition fails although the increment has happened. The counter then ends
//! too high.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use ringfort_client::{Client, Endpoint, Failure, PutOptions};
use ringfort_types::request::{Condition, Consistency};
use ringfort_types::{Code, Key, Version};
use tokio::runtime::Builder;

use crate::http::{HttpClient, HttpError, Request};

/// The time for one request, for debug builds on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(30);
const ATTEMPTS_MAX: u32 = 30;

/// Increments a new counter with `ringfort-client` and its sessions.
///
/// # Errors
/// A call failed in spite of the library's retries.
pub fn increment_with_library(port: u16, key: &str, increments: u64) -> Result<()> {
    Builder::new_current_thread().enable_all().build()?.block_on(async {
        let client = Client::builder(&[Endpoint::new("127.0.0.1", port)])
            .route(false)
            .timeout(TIMEOUT)
            .build()?;
        let key = Key::new(key.to_owned())?;
        let (mut value, mut version, mut done) = (0_u64, Version::ABSENT, 0);
        while done < increments {
            let options =
                PutOptions { condition: Condition::version(version), ..PutOptions::default() };
            match client.put(&key, (value + 1).to_string().into(), &options).await {
                Ok(written) => {
                    (value, version, done) = (value + 1, written.version, done + 1);
                }
                Err(error) if is_failed_condition(&error.failure) => {
                    let found = client.get(&key, Consistency::Linearizable).await?.found;
                    let found = found.context("the counter is gone")?;
                    (value, version) = (str::from_utf8(&found.value)?.parse()?, found.version);
                }
                Err(error) => bail!("after {done} increments: {error}"),
            }
        }
        Ok(())
    })
}

/// Increments a new counter over plain HTTP. Requests have no identity, and are sent again if the connection breaks.
///
/// # Errors
/// A request was refused, or too many in a row got no answer.
pub fn increment_with_http(port: u16, key: &str, increments: u64) -> Result<()> {
    let mut client = HttpClient::new(port)
        .with_timeout(TIMEOUT)
        .with_header("Ringfort-Timeout-Ms", &TIMEOUT.as_millis().to_string());
    let target = &format!("/v1/kv/{key}");
    let mut send = |request: &Request<'_>| {
        let mut attempts = (0..ATTEMPTS_MAX).map(|_| client.send(request));
        let answered = attempts.find(|result| !matches!(result, Err(HttpError::Broken(_))));
        anyhow::Ok(answered.context("no answer")??)
    };
    let (mut value, mut tag, mut done) = (0_u64, None::<String>, 0);
    while done < increments {
        let headers = &[tag.as_deref().map_or(("If-None-Match", "*"), |tag| ("If-Match", tag))];
        let next = (value + 1).to_string();
        let mut response =
            send(&Request { method: "PUT", target, headers, body: next.as_bytes() })?;
        match response.status {
            200 => (value, done) = (value + 1, done + 1),
            412 => {
                response = send(&Request { method: "GET", target, headers: &[], body: b"" })?;
                value = response.text().parse().with_context(|| response.text())?;
            }
            _ => bail!("after {done} increments: {}", response.text()),
        }
        tag = response.header("etag").map(str::to_owned);
    }
    Ok(())
}

fn is_failed_condition(failure: &Failure) -> bool {
    matches!(failure, Failure::Refused(rejection) if rejection.refusal.code == Code::PreconditionFailed)
}
