//! The driver for Ringfort with its client library, which sends each request to the node that leads the key's shard.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use ringfort_client::{
    Client as ThinClient, DeleteOptions, Error, Increment, ListQuery, Op, Options, PutOptions, Txn,
    WriteOptions,
};
use ringfort_types::Key;
use ringfort_types::limits::TIMEOUT_MS_MAX;
use ringfort_types::request::Consistency;

use super::client::{Client, Expected, Failure, Servers};
use crate::arguments::Arguments;
use crate::workload::{Kind, Operation, Values};

/// A lane. All lanes share a client and its copy of the map, as in an application.
#[derive(Clone)]
pub(crate) struct RoutedClient {
    client: Rc<ThinClient>,
    allow_absent: bool,
}

impl RoutedClient {
    pub(crate) fn new(servers: &Servers, arguments: &Arguments) -> Result<Self, Failure> {
        let timeout = arguments.timeout.min(Duration::from_millis(TIMEOUT_MS_MAX));
        let (endpoints, security) = (&servers.endpoints, servers.security.clone());
        let client = if arguments.route {
            ThinClient::with_security(
                endpoints,
                Options { timeout, route: true, ..Options::default() },
                security,
            )
        } else {
            ThinClient::builder(endpoints).timeout(timeout).security(security).build()
        };
        Ok(Self { client: Rc::new(client?), allow_absent: arguments.allow_absent })
    }
}

impl Client for RoutedClient {
    async fn prepare(&mut self) -> Result<(), Failure> {
        // The client connects automatically.
        Ok(())
    }

    async fn exchange(&mut self, operation: &Operation, values: &Values) -> Result<(), Failure> {
        let (client, key) = (&*self.client, key_of(&operation.key)?);
        match operation.kind {
            Kind::Put => {
                let mut value = Vec::with_capacity(values.value_bytes());
                values.write(operation, &mut value);
                client.put(&key, value.into(), &PutOptions::default()).await?;
            }
            Kind::Get => {
                let found = client.get(&key, Consistency::Linearizable).await?.found;
                let expected = Expected {
                    kind: Kind::Get,
                    key: &operation.key,
                    values,
                    allow_absent: self.allow_absent,
                };
                expected.check_value(found.as_ref().map(|found| found.value.as_ref()))?;
            }
            Kind::Scan => {
                let (start, end) = (key.to_bytes(), operation.end().map(Bytes::copy_from_slice));
                let page = client.list(&ListQuery { start, end, ..ListQuery::default() }).await?;
                if !self.allow_absent && page.items.first().is_none_or(|first| first.key != key) {
                    return Err(Failure::new("bad_answer", "the page does not begin with the key"));
                }
            }
            Kind::Increment => {
                client.increment(&key, Increment::by(1), &WriteOptions::default()).await?;
            }
            Kind::Transfer => {
                let to = Op::increment(key_of(&operation.to)?, Increment::by(1));
                client.txn(&Txn::new().op(Op::increment(key, Increment::by(-1))).op(to)).await?;
            }
            Kind::Delete => {
                client.delete(&key, &DeleteOptions::default()).await?;
            }
        }
        Ok(())
    }
}

fn key_of(bytes: &[u8]) -> Result<Key, Failure> {
    Key::new(Bytes::copy_from_slice(bytes))
        .map_err(|error| Failure::new("invalid_argument", error.to_string()))
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::new(
            error.code().map_or("connection", ringfort_types::Code::as_str),
            error.to_string(),
        )
    }
}
