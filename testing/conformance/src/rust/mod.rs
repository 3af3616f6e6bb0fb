//! The driver of the Rust client.

mod calls;
mod consumers;
mod handles;
mod puts;
#[path = "../../../../crates/client/examples/recipes.rs"]
mod recipes;
mod streams;
mod wire;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context, anyhow};
use ringfort_client::{CallReport, Config, Error, Store, TraceContext};
use serde_json::{Value, json};

use self::handles::Handle;
use self::wire::{Answer, Failed, bytes, emit};

tokio::task_local! {
    static TRACEPARENT: Option<String>;
}

#[derive(Default)]
struct State {
    clients: HashMap<Value, Store>,
    handles: HashMap<Value, Handle>,
}

#[derive(Clone, Default)]
struct Driver(Arc<Mutex<State>>);

pub(crate) fn run_recipes() -> anyhow::Result<()> {
    recipes::main().map_err(|error| anyhow!(error))
}

pub(crate) fn drive() -> anyhow::Result<()> {
    let (runtime, driver) =
        (tokio::runtime::Builder::new_current_thread().enable_all().build()?, Driver::default());
    let tasks = runtime.handle().clone();
    let reading = runtime.spawn_blocking(move || {
        for line in std::io::stdin().lines() {
            let (command, driver): (Value, _) = (serde_json::from_str(&line?)?, driver.clone());
            tasks.spawn(TRACEPARENT.scope(
                command["traceparent"].as_str().map(str::to_owned),
                async move {
                    let answer = match driver.run(&command).await {
                        Ok(result) => json!({"id": command["id"], "ok": result}),
                        Err(Failed(error)) => json!({"id": command["id"], "error": error}),
                    };
                    println!("{answer}");
                },
            ));
        }
        Ok(())
    });
    runtime.block_on(reading)?
}

impl Driver {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn run(&self, command: &Value) -> Answer {
        let (name, client) = (command["do"].as_str().unwrap_or(""), &command["client"]);
        if name == "connect" {
            let config = command["url"].as_str().map_or_else(Config::from_env, Config::from_url)?;
            let config =
                config.tracing(|| TraceContext::new(&TRACEPARENT.try_with(Clone::clone).ok()??));
            let mut config = config.prefix(bytes(&command["prefix"]));
            if let Some(handle) = command.get("handle").cloned() {
                config = config.on_call(move |call| report_call(&handle, call));
            }
            let store =
                config.with(|builder| builder.route(command["is_proxied"] != true)).build()?;
            self.state().clients.insert(client.clone(), store);
            return Ok(Value::Null);
        }
        if matches!(name, "test_server" | "stop" | "finish") {
            return self.run_without_client(name, command).await;
        }
        let store = self.state().clients.get(client).cloned().context("no such client")?;
        match name {
            "close" => Ok(json!(self.state().clients.remove(client).map(drop))),
            "puts" => puts::count(&store, command).await,
            _ if command["handle"].is_null() && !command["stream"].is_null() => {
                streams::run(&store, name, command).await
            }
            _ if command["handle"].is_null() => calls::run(&store, name, command).await,
            _ => self.run_with_handle(store, name, command).await,
        }
    }
}

fn report_call(handle: &Value, call: &CallReport<'_>) {
    let event = json!({
        "type": "call",
        "operation": call.operation,
        "latency_ms": call.latency.as_secs_f64() * 1000.0,
        "attempts": call.attempts,
        "code": call.error.map(Error::code_name),
    });
    emit(handle, &event);
}
