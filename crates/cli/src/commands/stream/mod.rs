//! `ringfort stream`: durable streams from the command line.

mod consume;
mod error_writer;
mod info;
mod job;
mod queue;
mod read;
mod relay;
mod signals;

use std::time::Duration;

use serde_json::json;

use super::operation;
use crate::arguments::messages::{Named, OneStreamCommand, StreamCommand};
use crate::exit::{Exit, Failure};
use crate::output::{self, Format};

pub(super) async fn run(command: &StreamCommand) -> Result<Exit, Failure> {
    let ended = match command {
        StreamCommand::List { prefix, connection } => {
            info::list(connection, prefix.as_deref().unwrap_or_default()).await
        }
        StreamCommand::OfStream(command) => execute(command).await,
        StreamCommand::OfQueue(command) => queue::run(command).await,
    };
    ended.map_err(|failure| failure.in_format(command.connection().output))
}

async fn execute(command: &OneStreamCommand) -> Result<Exit, Failure> {
    let Named { name, connection } = command.stream();
    let (name, client) = (operation::key(name.clone())?, connection.client()?);
    let stream = client.stream(&name);
    let absent = |what| {
        Failure::new(
            Exit::No,
            format_args!("{}: the {what} does not exist", output::escape(name.as_bytes())),
        )
    };
    match command {
        OneStreamCommand::Add { value, ttl, delay, .. } => {
            let (value, ttl, identity) = (
                operation::value(value.clone())?,
                operation::positive(*ttl, "--ttl")?,
                operation::identity()?,
            );
            let id = connection
                .call(&client, async || {
                    stream
                        .append_delayed(
                            value.clone(),
                            delay.unwrap_or_default(),
                            ttl,
                            identity.as_deref(),
                        )
                        .await
                })
                .await?;
            output::print_answer(&if connection.output == Format::Json {
                json!({ "id": id })
            } else {
                json!(id)
            });
        }
        OneStreamCommand::Read { after, generation, limit, follow, .. } => {
            let generation = match generation {
                // The server refuses a position beyond the end, where the reader would start over.
                None if *after > 0 => {
                    let probe = async || stream.read(*after, 1, Duration::ZERO).await;
                    connection.call(&client, probe).await?.generation
                }
                given => given.unwrap_or(0),
            };
            let reader = stream.reader(generation, *after);
            read::run(connection, &client, reader, limit.unwrap_or(u64::MAX), *follow).await?;
        }
        OneStreamCommand::Consume(arguments) => {
            return consume::run(arguments, &client, &stream).await;
        }
        OneStreamCommand::Info(_) => {
            let info = connection
                .call(&client, async || stream.info().await)
                .await?
                .ok_or_else(|| absent("stream"))?;
            output::print_line(&if connection.output == Format::Json {
                json!(info).to_string()
            } else {
                info::describe(&info)
            })?;
        }
        OneStreamCommand::Delete { group, if_generation, .. } => {
            let delete = async || match (group.as_deref(), *if_generation) {
                (group, Some(generation)) => stream.delete_if(group, generation).await,
                (Some(group), None) => stream.delete_group(group).await,
                (None, None) => stream.delete().await,
            };
            if !connection.call(&client, delete).await? {
                return Err(absent(if group.is_some() { "group" } else { "stream" }));
            }
            if connection.output == Format::Json {
                output::print_answer(&json!({ "deleted": true }));
            }
        }
    }
    Ok(Exit::Done)
}
