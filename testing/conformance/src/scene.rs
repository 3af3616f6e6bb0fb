//! What a scenario works with: servers, a driver, and keys of its own.

use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use ringfort_testkit::Cluster;
use ringfort_testkit::proxy::Proxy;
use serde_json::{Value, json};

use crate::driver::Driver;
use crate::language::Language;

/// The longest wait for a condition.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);
/// No first attempt times out earlier: a client waits for 2 s, and gives the node 100 ms less.
pub(crate) const ATTEMPT_TIME_MIN: Duration = Duration::from_millis(1900);

pub(crate) struct Scene<'a> {
    pub(crate) language: Language,
    pub(crate) driver: &'a Driver,
    pub(crate) cluster: &'a Mutex<Cluster>,
    /// Those of the nodes, or that of the router.
    pub(crate) ports: Vec<u16>,
    /// No other scenario has keys with it.
    pub(crate) prefix: String,
    pub(crate) is_full: bool,
}

impl Scene<'_> {
    pub(crate) fn key(&self, name: impl std::fmt::Display) -> String {
        format!("{}{name}", self.prefix)
    }

    /// A client without a proxy, and with time for a busy machine.
    pub(crate) fn client(&self) -> Result<Client<'_>> {
        Client::connect(self.driver, &json!({"url": url(&self.ports, "30s")}))
    }

    /// A client behind a proxy of its own.
    pub(crate) fn proxied(&self, timeout: &str) -> Result<(Proxy, Client<'_>)> {
        let proxy = Proxy::start(self.ports[0])?;
        let client = self.behind(&[proxy.port()], timeout)?;
        Ok((proxy, client))
    }

    /// A client that uses only these ports.
    pub(crate) fn behind(&self, ports: &[u16], timeout: &str) -> Result<Client<'_>> {
        Client::connect(self.driver, &json!({"url": url(ports, timeout), "is_proxied": true}))
    }
}

pub(crate) fn url(ports: &[u16], timeout: &str) -> String {
    let hosts: Vec<_> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    format!("http://{}?timeout={timeout}", hosts.join(","))
}

/// A client in a driver. It is closed when it is dropped.
pub(crate) struct Client<'a> {
    driver: &'a Driver,
    name: String,
}

impl<'a> Client<'a> {
    pub(crate) fn connect(driver: &'a Driver, settings: &Value) -> Result<Self> {
        Self::try_connect(driver, settings)?.map_err(|error| anyhow!("{settings}: {error}"))
    }

    pub(crate) fn try_connect(driver: &'a Driver, settings: &Value) -> Result<Result<Self, Value>> {
        let (name, mut command) = (format!("c{}", driver.number()), settings.clone());
        (command["do"], command["client"]) = ("connect".into(), name.as_str().into());
        Ok(driver.answer(driver.send(command)?)?.map(|_| Self { driver, name }))
    }

    /// Sends a command without waiting. An operation alone stands for its `call`.
    pub(crate) fn send(&self, mut command: Value) -> Result<u64> {
        if command["do"].is_null() {
            command = json!({"do": "call", "op": command});
        }
        command["client"] = self.name.as_str().into();
        self.driver.send(command)
    }

    /// The result of a command that was sent.
    pub(crate) fn result(&self, id: u64) -> Result<Value> {
        self.driver.answer(id)?.map_err(|error| anyhow!("{error}"))
    }

    pub(crate) fn ok(&self, command: Value) -> Result<Value> {
        let shown = format!("{} {}", command["do"], command["op"].as_str().unwrap_or(""));
        self.result(self.send(command)?).map_err(|error| error.context(shown))
    }

    pub(crate) fn error(&self, command: Value) -> Result<Value> {
        match self.driver.answer(self.send(command)?)? {
            Ok(result) => bail!("a command that had to fail gave {:.300}", result.to_string()),
            Err(error) => Ok(error),
        }
    }

    /// The [`verdict`] of a command that has to fail.
    pub(crate) fn fails(&self, command: Value) -> Result<String> {
        Ok(verdict(&self.error(command)?))
    }

    /// Sends all commands at once, and returns their results.
    pub(crate) fn all(&self, commands: impl IntoIterator<Item = Value>) -> Result<Vec<Value>> {
        let ids: Result<Vec<_>> = commands.into_iter().map(|command| self.send(command)).collect();
        ids?.into_iter().map(|id| self.result(id)).collect()
    }

    /// Returns the new version.
    pub(crate) fn put(&self, key: &str, value: &str) -> Result<Value> {
        Ok(self.ok(json!({"op": "put", "key": key, "value": value}))?["version"].take())
    }

    /// The value, or `null`.
    pub(crate) fn value(&self, key: &str) -> Result<Value> {
        Ok(self.ok(json!({"op": "get", "key": key}))?["value"].take())
    }

    /// Runs a command with a new handle. Returns the handle and the result.
    pub(crate) fn open(&self, mut command: Value) -> Result<(String, Value)> {
        let handle = format!("h{}", self.driver.number());
        command["handle"] = handle.as_str().into();
        Ok((handle, self.ok(command)?))
    }

    pub(crate) fn stop(&self, handle: &str) -> Result<()> {
        self.ok(json!({"do": "stop", "handle": handle})).map(drop)
    }
}

impl Drop for Client<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.ok(json!({"do": "close"})) {
            assert!(std::thread::panicking(), "a client cannot be closed: {error:#}");
        }
    }
}

/// The code of an error, and its outcome if it has one.
pub(crate) fn verdict(error: &Value) -> String {
    let words = [&error["code"], &error["outcome"]].into_iter().filter_map(Value::as_str);
    words.collect::<Vec<_>>().join(" ").trim_end().to_owned()
}

/// One member of each item of a list.
pub(crate) fn column(list: &Value, member: &str) -> Value {
    list.as_array().into_iter().flatten().map(|item| item[member].clone()).collect()
}

pub(crate) fn increment(key: &str) -> Value {
    json!({"op": "increment", "key": key, "by": "1"})
}
