//! Listings in reverse and with a delimiter, and counts.

mod deletes;

use anyhow::{Context, Result, ensure};
use ringfort_testkit::Router;
use ringfort_testkit::http::HttpClient;
use serde_json::{Value, json};

use crate::server::auth::routed::Routed;
use crate::server::auth::support::{add_user_with, basic, client, send};
use crate::server::mixed_cluster;

fn put_all(client: &mut HttpClient, keys: impl Iterator<Item = String>) -> Result<()> {
    let ops: Vec<_> = keys.map(|key| json!({"op": "put", "key": key, "value": "v"})).collect();
    for ops in ops.chunks(1000) {
        let answer = send(client, "POST", "/v1/batch", &json!({"ops": ops}))?.json();
        let results = answer["results"].as_array().with_context(|| answer.to_string())?;
        ensure!(results.iter().all(|result| result["status"] == 200));
    }
    Ok(())
}

/// All pages.
fn pages(client: &mut HttpClient, target: &str) -> Result<Vec<Value>> {
    let (mut pages, mut cursor) = (Vec::new(), Some(String::new()));
    while let Some(position) = cursor {
        let response = client.get(&format!("{target}&cursor={position}"))?;
        ensure!(response.status == 200, "{}", response.text());
        cursor = response.json()["next_cursor"].as_str().map(str::to_owned);
        pages.push(response.json());
    }
    Ok(pages)
}

fn count(client: &mut HttpClient, query: &str) -> Result<u64> {
    let pages = pages(client, &format!("/v1/count?{query}"))?;
    pages.iter().map(|page| page["count"].as_u64().context("no count")).sum()
}

/// The keys and the folders of all pages, sorted.
fn entries(client: &mut HttpClient, query: &str) -> Result<String> {
    let mut names = Vec::new();
    for page in pages(client, &format!("/v1/kv?delimiter=/&{query}"))? {
        let list = |name: &str| page[name].as_array().cloned().unwrap_or_default();
        let keys = list("items").into_iter().map(|item| item["key"].clone());
        let all = keys.chain(list("prefixes")).chain(list("prefixes_b64"));
        names.extend(all.filter_map(|name| name.as_str().map(str::to_owned)));
    }
    names.sort();
    Ok(names.join(" "))
}

/// The keys of all pages, in their order.
fn keys(client: &mut HttpClient, query: &str) -> Result<Vec<String>> {
    let pages = pages(client, &format!("/v1/kv?{query}"))?;
    let items = pages.iter().flat_map(|page| page["items"].as_array()).flatten();
    Ok(items.map(|item| item["key"].as_str().unwrap_or("binary").to_owned()).collect())
}

#[test]
fn a_node_and_a_router_list_folders_and_count() -> Result<()> {
    let cluster = mixed_cluster()?;
    let mut writer = cluster.node(0).client();
    put_all(&mut writer, (0..10_500).map(|n| format!("a/{}/{n}", n % 3)))?;
    put_all(&mut writer, ["a/", "a/0", "a/10", "b"].into_iter().map(str::to_owned))?;
    for key in ["a/%FF/1", "a/big/1", "a/big/2", "a/large"] {
        ensure!(writer.put(key, &vec![b'x'; 1 << 20])?.status == 200);
    }
    let router = Router::start(&cluster.ports(), |options| options)?;
    for mut client in [cluster.node(1).client(), router.client()] {
        for query in ["prefix=a/&limit=4000", "start=a/1/10&end=a/1/11&limit=7", "start=a/big"] {
            let mut descending = keys(&mut client, &format!("{query}&reverse=true"))?;
            descending.reverse();
            assert!(descending.len() > 4 && descending == keys(&mut client, query)?, "{query}");
        }
        for limit in ["1", "3", "100", "1&reverse=true", "100&reverse=true"] {
            let all = entries(&mut client, &format!("prefix=a/&limit={limit}"))?;
            assert_eq!(all, "YS//Lw== a/ a/0 a/0/ a/1/ a/10 a/2/ a/big/ a/large");
        }
        assert_eq!(entries(&mut client, "prefix=a/&start=a/1/7&end=a/2/0")?, "a/1/ a/10");
        assert_eq!(count(&mut client, "prefix=a/")?, 10_507);
        assert_eq!(count(&mut client, "start=a/1/&end=a/2")?, 3501);
        assert_eq!(count(&mut client, "prefix=none")?, 0);
    }
    Ok(())
}

#[test]
fn a_reverse_listing_passes_the_readable_prefixes_from_the_last() -> Result<()> {
    let routed = Routed::start(|options| options)?;
    put_all(
        &mut routed.node.client(),
        ["a/1", "a/2", "b/1", "c/", "c/1"].into_iter().map(str::to_owned),
    )?;
    let grants =
        Value::from_iter(["a/", "c/"].map(|prefix| json!({"prefix": prefix, "allow": ["read"]})));
    add_user_with(&routed.node, "app", &grants)?;
    for server in [&routed.node, &*routed.router()?] {
        for limit in [1, 3] {
            let found =
                keys(&mut client(server, &basic("app")), &format!("reverse=true&limit={limit}"))?;
            assert_eq!(found, ["c/1", "c/", "a/2", "a/1"]);
        }
    }
    Ok(())
}

#[test]
fn keys_that_may_not_be_read_make_no_folder_and_do_not_count() -> Result<()> {
    let routed = Routed::start(|options| options)?;
    put_all(
        &mut routed.node.client(),
        ["a/x/1", "a/x/2", "a/y/1", "b/1"].into_iter().map(str::to_owned),
    )?;
    let grants = json!([{"prefix": "a/x/", "allow": ["read"]}]);
    add_user_with(&routed.node, "app", &grants)?;
    for server in [&routed.node, &*routed.router()?] {
        let mut app = client(server, &basic("app"));
        assert_eq!(entries(&mut app, "prefix=")?, "a/");
        assert_eq!(entries(&mut app, "prefix=a/")?, "a/x/");
        assert_eq!(count(&mut app, "prefix=")?, 2);
        assert_eq!(app.get("/v1/count?prefix=b/")?.status, 403);
    }
    Ok(())
}
