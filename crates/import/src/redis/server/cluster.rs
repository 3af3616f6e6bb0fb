//! The Ringfort cluster that `--endpoint` names. Its requests outlast elections.

use bytes::Bytes;
use indicatif::ProgressBar;
use redis::{Cmd, Value};
use ringfort_client::{Client, Error};
use ringfort_types::request::Consistency;
use ringfort_types::{Code, Key, Outcome, Version};

use super::Answer;
use crate::arguments::Connection;
use crate::arguments::redis::TransferArguments;
use crate::commands::copy::retry::{Retries, Streak};
use crate::commands::redis::key::{Stop, encode, parse};
use crate::exit::Failure;

pub(crate) struct Cluster<'a> {
    connection: &'a Connection,
    client: Client,
    pub(crate) retries: Retries,
}

impl<'a> Cluster<'a> {
    pub(crate) fn new(arguments: &'a TransferArguments) -> Result<Self, Failure> {
        let connection = &arguments.connection;
        let retries =
            Retries::new(arguments.retries.retry_for, connection.output, ProgressBar::hidden());
        Ok(Self { connection, client: connection.client()?, retries })
    }

    /// Repeats a call while its failure may pass. Also returns whether an earlier attempt may have been applied.
    pub(crate) async fn call<T>(
        &self,
        call: impl AsyncFn(&Client) -> Result<T, Error>,
    ) -> Result<(T, bool), Error> {
        let Self { connection, client, retries } = self;
        let (mut streak, mut is_repeated) = (Streak::default(), false);
        loop {
            match Box::pin(connection.call_raw(client, async || call(client).await)).await {
                Ok(answer) => {
                    retries.handle_progress(&mut streak);
                    return Ok((answer, is_repeated));
                }
                Err(error) if retries.wait(&mut streak, &error).await => {
                    is_repeated |= error.outcome() != Some(Outcome::NotApplied);
                }
                Err(error) => return Err(error),
            }
        }
    }

    pub(crate) fn failure(&self, error: &Error) -> Failure {
        Failure::of_call(error, self.connection.output)
    }

    pub(super) async fn run(
        &self,
        database: u32,
        commands: &dyn Fn() -> Vec<Cmd>,
    ) -> Result<Answer, Stop> {
        let call = async |client: &Client| match encode(&commands()) {
            body if body.is_empty() => Ok(Bytes::from_static(b"*0\r\n")),
            body => client.redis_call(database, body.into()).await,
        };
        let (reply, is_repeated) =
            self.call(call).await.map_err(|error| match error.refusal() {
                Some(refusal) if refusal.code == Code::TooLarge => {
                    Stop::TooLarge(refusal.detail.to_string())
                }
                _ => self.failure(&error).into(),
            })?;
        let replies: Vec<Value> = parse(redis::parse_redis_value(&reply).ok())?;
        Ok(Answer { replies: replies.into_iter(), is_repeated })
    }

    pub(super) async fn version(&self, key: Bytes) -> Result<Option<Version>, Failure> {
        let key = Key::new(key).map_err(Failure::not_done)?;
        let got = self.call(async |client| client.get(&key, Consistency::Linearizable).await).await;
        Ok(got.map_err(|error| self.failure(&error))?.0.found.map(|found| found.version))
    }
}
