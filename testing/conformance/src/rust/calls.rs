//! The commands that end with their answer.

use anyhow::{Context, anyhow};
use ringfort_client::prelude::*;
use ringfort_client::{Error, Request};
use serde_json::{Value, json};

use super::wire::{Answer, Failed, base64, bytes, duration, effect, list, number, optional_bytes};

/// Adds the operations of a command to a batch or a transaction.
macro_rules! with_operations {
    ($request:expr, $command:expr) => {
        list(&$command["ops"]).fold($request, |request, op| {
            let (key, value) = (bytes(&op["key"]), bytes(&op["value"]));
            let request = match op["op"].as_str() {
                Some("put") => request.put(key, value),
                Some("delete") => request.delete(key),
                Some("increment") => request.increment(key, number(&op["by"]).unwrap_or(1)),
                Some("expire") => request.expire(key, duration(&op["ttl_ms"])),
                Some("publish") => request.publish(key, value),
                Some("append") => request.append(key, value),
                _ => request.get(key),
            };
            with_options(request, op)
        })
    };
}

pub(super) async fn run(store: &Store, name: &str, command: &Value) -> Answer {
    let (key, prefix) = (bytes(&command["key"]), bytes(&command["prefix"]));
    Ok(match name {
        "call" => call(store, command).await?,
        "batch" => batch(store, command).await?,
        "txn" => txn(store, command).await?,
        "scan" | "scan_page" => scan(store, command, name == "scan_page").await?,
        "count" => store.scan(prefix).count().await?.into(),
        "delete_prefix" => store.delete_prefix(prefix).await?.into(),
        "update" => {
            let suffix = optional_bytes(&command["suffix"]);
            let new = store.update(key, |old| {
                Ok::<_, Error>(match &suffix {
                    Some(suffix) => Update::Put([&old.unwrap_or_default(), &suffix[..]].concat()),
                    None => Update::Delete,
                })
            });
            new.await?.map(base64).into()
        }
        "transfer" => transfer(store, command).await?,
        "ping" => json!(store.ping().await?),
        "streams" => {
            store.streams("").await?.iter().map(|it| json!({"key": base64(&it.name)})).collect()
        }
        "get_many" => {
            let keys: Vec<_> = list(&command["items"]).map(|it| bytes(&it["key"])).collect();
            store.get_many(keys).await?.into_iter().map(|entry| entry.map(got)).collect()
        }
        "put_many" => {
            let items: Vec<_> = list(&command["items"])
                .map(|it| (bytes(&it["key"]), bytes(&it["value"])))
                .collect();
            json!(store.put_many(items, duration(&command["ttl_ms"])).await?)
        }
        "put_json" => json!({"version": store.put_json(key, &command["json"]).await?.0}),
        "put_unchanged" => {
            let read = store.get(&key).await?;
            if let Some(op) = command.get("between") {
                call(store, &json!({"op": op})).await?;
            }
            let put = store.put(key, bytes(&command["value"])).if_unchanged(&read);
            json!({"version": put.await?.0})
        }
        "leader" => store.leader(key).await?.map(base64).into(),
        _ => return Err(anyhow!("no such command").into()),
    })
}

async fn call(store: &Store, command: &Value) -> Answer {
    let mut op = command["op"].clone();
    op["idempotency_key"] = command["idempotency_key"].clone();
    let (op, key, value) = (&op, bytes(&op["key"]), bytes(&op["value"]));
    Ok(match op["op"].as_str() {
        Some("put") => json!({"version": with_options(store.put(key, value), op).await?.0}),
        Some("delete") => json!({"deleted": with_options(store.delete(key), op).await?}),
        Some("increment") => {
            let increment = store.increment(key, number(&op["by"]).unwrap_or(1));
            json!({"number": with_options(increment, op).await?.to_string()})
        }
        Some("expire") => {
            json!({"version": with_options(store.expire(key, duration(&op["ttl_ms"])), op).await?.0})
        }
        Some("publish") => json!({"version": with_options(store.publish(key, value), op).await?.0}),
        Some("append") => json!({"id": with_options(store.append(key, value), op).await?}),
        _ => {
            let get =
                if command["stale"] == true { store.get(key).stale() } else { store.get(key) };
            get.await?.map(got).into()
        }
    })
}

fn got(entry: Entry) -> Value {
    json!({"value": base64(entry.value), "version": entry.version.0, "ttl_ms": entry.ttl.map(|ttl| ttl.as_millis())})
}

fn with_options<'a, K>(request: Request<'a, K>, op: &Value) -> Request<'a, K> {
    op.as_object().into_iter().flatten().fold(request, |request, (name, value)| {
        match (name.as_str(), value) {
            ("ttl_ms", _) if op["op"] != "expire" => {
                request.ttl(duration(value).unwrap_or_default())
            }
            ("delay_ms", _) => request.delay(duration(value).unwrap_or_default()),
            ("keep_ttl", _) => request.keep_ttl(),
            ("min", _) => request.min(number(value).unwrap_or(0)),
            ("max", _) => request.max(number(value).unwrap_or(0)),
            ("if_version", _) => request.if_version(Version(value.as_u64().unwrap_or(0))),
            ("if_exists", Value::Bool(true)) => request.if_exists(),
            ("if_exists", _) => request.if_absent(),
            ("if_value", _) => request.if_value(bytes(value)),
            ("idempotency_key", Value::String(key)) => request.idempotency_key(key),
            _ => request,
        }
    })
}

async fn batch(store: &Store, command: &Value) -> Answer {
    let batch = if command["atomic"] == true { store.batch().atomic() } else { store.batch() };
    let ended = with_operations!(batch, command).await;
    let results = match &ended {
        Ok(results) => Some(&results[..]),
        Err(error) => error.results(),
    };
    let results: Option<Value> = results.map(|results| {
        let shown = results.iter().map(|result| match result {
            Ok(done) => effect(done),
            Err(it) => json!({"error": {
                "code": it.code.as_str(), "outcome": it.outcome.map(Outcome::as_str), "current_version": it.current_version.map(|it| it.0),
                "cause_name": it.cause_name(),
            }}),
        });
        shown.collect()
    });
    let Err(error) = ended else { return Ok(results.into()) };
    let Failed(mut error) = Error::from(error).into();
    if let Some(results) = results {
        error["results"] = results;
    }
    Err(Failed(error))
}

async fn txn(store: &Store, command: &Value) -> Answer {
    let txn = list(&command["checks"])
        .fold(store.txn(), |txn, check| with_options(txn.check(bytes(&check["key"])), check));
    let effects = with_operations!(txn, command).await.map_err(|error| {
        let Failed(mut error) = error.into();
        if let Some(position) = error["failed_op"].take().as_u64() {
            match position.checked_sub(list(&command["checks"]).len() as u64) {
                Some(position) => error["failed_op"] = position.into(),
                None => error["failed_check"] = position.into(),
            }
        }
        Failed(error)
    })?;
    Ok(effects.iter().map(effect).collect())
}

async fn scan(store: &Store, command: &Value, is_page: bool) -> Answer {
    let options = command.as_object().into_iter().flatten();
    let listing = options.fold(store.scan(bytes(&command["prefix"])), |listing, (name, value)| {
        match name.as_str() {
            "start" => listing.start(bytes(value)),
            "end" => listing.end(bytes(value)),
            "reverse" if *value == true => listing.reverse(),
            "keys_only" => listing.keys_only(),
            "page_size" => {
                listing.page_size(value.as_u64().and_then(|size| size.try_into().ok()).unwrap_or(0))
            }
            _ => listing,
        }
    });
    let shown = |it: &Entry| json!({"key": base64(&it.key), "value": base64(&it.value), "version": it.version.0});
    if is_page {
        let limit = command["limit"].as_u64().unwrap_or(0).try_into().context("limit")?;
        let page = listing.page(limit, command["cursor"].as_str()).await?;
        return Ok(
            json!({"items": Vec::from_iter(page.items.iter().map(shown)), "cursor": page.next_cursor}),
        );
    }
    Ok(listing.all().await?.iter().map(shown).collect())
}

async fn transfer(store: &Store, command: &Value) -> Answer {
    let (keys, amount) = (
        &["from", "to"].map(|name| bytes(&command[name])),
        command["amount"].as_i64().unwrap_or(0),
    );
    let result = store.transact(|txn| async move {
        for (key, change) in keys.iter().zip([-amount, amount]) {
            let value = txn.get(key).await?.unwrap_or_default();
            let balance =
                String::from_utf8_lossy(&value).parse::<i64>().context("a balance")? + change;
            if balance < 0 {
                return Err(Failed(Value::Null));
            }
            match command["keep_ttl"] == true {
                true => txn.put_keeping_ttl(key, balance.to_string())?,
                false => txn.put(key, balance.to_string())?,
            }
        }
        Ok(true.into())
    });
    result.await.or_else(|failed| if failed.0.is_null() { Ok(false.into()) } else { Err(failed) })
}
