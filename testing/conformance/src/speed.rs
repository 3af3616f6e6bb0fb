//! Compares an SDK with plain HTTP calls of the same program, on three nodes.

use anyhow::{Context, Result};
use serde_json::json;

use crate::language::Language;
use crate::scene::{Client, url};
use crate::suite::Site;

const CALLERS: u64 = 256;
const ROUNDS: usize = 3;

pub(crate) fn compare(languages: &[Language], seconds: u64) -> Result<()> {
    let site = Site::start(["memory"; 3])?;
    let node = format!("http://127.0.0.1:{}", site.nodes[0]);
    println!("| driver | plain puts/s | SDK puts/s | ratio |\n| --- | --- | --- | --- |");
    for &language in languages {
        let driver = site.driver(language)?;
        let client = Client::connect(&driver, &json!({"url": url(&site.nodes[..1], "30s")}))?;
        let mut rates = [Vec::new(), Vec::new()];
        for _ in 0..ROUNDS {
            for (rates, plain) in rates.iter_mut().zip([Some(&node), None]) {
                let puts =
                    json!({"do": "puts", "callers": CALLERS, "seconds": seconds, "plain": plain});
                rates
                    .push(client.ok(puts)?.as_u64().context("no number of puts")? / seconds.max(1));
            }
        }
        let [plain, own] = rates.map(|mut rates| *rates.select_nth_unstable(ROUNDS / 2).1);
        println!("| {language} | {plain} | {own} | {:.1} |", own as f64 / plain as f64);
    }
    Ok(())
}
