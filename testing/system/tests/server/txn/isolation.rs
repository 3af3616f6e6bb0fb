//! Runs the scripts of `docs/develop/isolation.md`.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use ringfort_testkit::client::{Client, PutOptions, Transaction};
use ringfort_testkit::{ServerOptions, binary};
use ringfort_types::request::Consistency;
use ringfort_types::{Code, Key};

use super::{block_on, key, library};

fn text(value: Option<Bytes>) -> Result<String> {
    Ok(value.map_or(Ok("absent".to_owned()), |value| String::from_utf8(value.into()))?)
}

/// Executes a line without its expected result, and returns the actual one.
async fn execute<'a>(
    client: &'a Client,
    open: &mut BTreeMap<String, Transaction<'a>>,
    key: impl Fn(&str) -> Key,
    words: &[&str],
) -> Result<String> {
    let name = words[0].to_owned();
    let txn = open.entry(name.clone()).or_insert_with(|| client.begin()).clone();
    match *words {
        ["put", name, value] => {
            _ = client.put(&key(name), value.to_owned().into(), &PutOptions::default()).await?;
        }
        ["get", name] => {
            return text(
                client.get(&key(name), Consistency::Linearizable).await?.found.map(|it| it.value),
            );
        }
        [_, "put", name, value] => txn.put(&key(name), value.to_owned(), None),
        [_, "get", name] => return text(txn.get(&key(name)).await?),
        [_, "abort"] => drop(open.remove(&name)),
        [_, "commit"] => match txn.commit().await {
            Err(error) if error.code() == Some(Code::PreconditionFailed) => return Ok("412".into()),
            result => return Ok(result.map(|()| "200".to_owned())?),
        },
        _ => bail!("no such step"),
    }
    Ok(String::new())
}

#[test]
fn no_anomaly_occurs() -> Result<()> {
    let page = std::fs::read_to_string(binary::workspace_dir()?.join("docs/develop/isolation.md"))?;
    let scripts: Vec<_> =
        page.split("```text\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
    ensure!(scripts.len() >= 9);
    let server = ServerOptions::new().start()?;
    block_on(async {
        let client = library(&[server.port()])?;
        // In one shard, and several times in two that may be in either order.
        for (number, script) in scripts.iter().cycle().take(5 * scripts.len()).enumerate() {
            let tag = if number < scripts.len() { "{one}" } else { "" };
            let mut open = BTreeMap::new();
            for line in script.lines() {
                let (step, expected) = line.split_once("->").unwrap_or((line, ""));
                let words: Vec<_> = step.split_whitespace().collect();
                let key = |name: &str| key(&format!("{tag}{number}/{name}"));
                let result =
                    execute(&client, &mut open, key, &words).await.context(line.to_owned())?;
                assert_eq!(result, expected.trim(), "{line} in\n{script}");
            }
        }
        Ok(())
    })
}
