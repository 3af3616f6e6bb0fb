//! The commands that administer a job queue: the settings of groups, unfinished messages, and retention.

use std::time::Duration;

use bytes::Bytes;
use ringfort_client::{
    Client, Error, GroupMessage, GroupOptions, GroupPage, MessageCondition, MessageInGroup,
    MessageState, MessageStream, RefusedMessage, Retention, Trim,
};
use ringfort_request::MESSAGES_MAX;
use ringfort_types::format_duration;
use serde_json::{Value, json};

use super::info;
use crate::arguments::Connection;
use crate::arguments::messages::{
    DEFAULT_GROUP, Deliveries, GroupListing, Named, QueueCommand, Retain,
};
use crate::commands::operation;
use crate::exit::{Exit, Failure};
use crate::output::{self, Format};

struct Queue<'a> {
    connection: &'a Connection,
    client: &'a Client,
    stream: MessageStream<'a>,
}

#[derive(Clone, Copy, PartialEq)]
enum List {
    Pending,
    Backlog,
    Delayed,
    Waiting,
    Dead,
}

#[derive(Clone, Copy, PartialEq)]
enum Change {
    Retry(MessageCondition),
    Discard(MessageCondition),
}

pub(super) async fn run(command: &QueueCommand) -> Result<Exit, Failure> {
    let Named { name, connection } = command.stream();
    let (name, client) = (operation::key(name.clone())?, connection.client()?);
    let queue = Queue { connection, client: &client, stream: client.stream(&name) };
    let ended = execute(&queue, command).await;
    if let (Ok(Exit::No) | Err(Failure { exit: Exit::No, .. }), Some(group)) =
        (&ended, command.group())
    {
        queue.explain_absent_group(group).await;
    }
    ended
}

async fn execute(queue: &Queue<'_>, command: &QueueCommand) -> Result<Exit, Failure> {
    let (connection, stream) = (queue.connection, &queue.stream);
    match command {
        QueueCommand::Group {
            group, start, max_deliveries, backoff, jitter, no_jitter, ..
        } => {
            let options = GroupOptions::default().start(*start);
            let options = match max_deliveries {
                None => options,
                Some(Deliveries::AtMost(limit)) => options.max_deliveries(limit.get()),
                Some(Deliveries::NoLimit) => options.no_limit(),
            };
            let options = backoff.map_or(options, |backoff| options.backoff(backoff));
            let options = if *jitter || *no_jitter { options.jitter(*jitter) } else { options };
            queue.configure(group.as_deref(), options).await?;
        }
        QueueCommand::Pending(listing) => queue.print(List::Pending, listing, false).await?,
        QueueCommand::Backlog(listing) => queue.print(List::Backlog, listing, false).await?,
        QueueCommand::Delayed(listing) => queue.print(List::Delayed, listing, false).await?,
        QueueCommand::Waiting(failed) => {
            queue
                .print(List::Waiting, &failed.listing, failed.errors || output::is_terminal())
                .await?;
        }
        QueueCommand::Dead(failed) => {
            queue
                .print(List::Dead, &failed.listing, failed.errors || output::is_terminal())
                .await?;
        }
        QueueCommand::Show { id, .. } => queue.show(*id).await?,
        QueueCommand::Retry { of, all: true, if_generation, .. } => {
            queue.retry_all(&of.group, *if_generation).await?;
        }
        QueueCommand::Retry { of, ids, if_generation, .. } => {
            let change = Change::Retry(condition(None, *if_generation));
            return queue.change(change, &of.group, ids).await;
        }
        QueueCommand::Discard { of, all: true, if_generation, .. } => {
            let condition = condition(None, *if_generation);
            let count =
                queue.call(async || stream.discard_all_if(&of.group, condition).await).await?;
            if count == 0 {
                queue.explain_absent_group(&of.group).await;
            }
            queue.report("discarded", count, &[]);
        }
        QueueCommand::Discard { of, ids, if_state, if_generation, .. } => {
            let change = Change::Discard(condition(*if_state, *if_generation));
            return queue.change(change, &of.group, ids).await;
        }
        QueueCommand::Retain { messages, .. } => {
            let retain = match messages {
                Retain::Unacknowledged => Retention::Unacknowledged,
                Retain::All => Retention::All,
            };
            queue.call(async || stream.set_retention(retain).await).await?;
            if connection.output == Format::Json {
                output::print_answer(&json!({ "retain": retain }));
            }
        }
        QueueCommand::Trim { before, keep, .. } => {
            let trim = before.map(Trim::Before).or(keep.map(Trim::Keep));
            let trim = trim.ok_or_else(|| Failure::usage("give --before or --keep"))?;
            let trimmed = queue.call(async || stream.trim(trim).await).await?;
            queue.answer(&trimmed.trimmed.to_string(), &json!(trimmed));
        }
    }
    Ok(Exit::Done)
}

impl Queue<'_> {
    /// Names the groups of the stream if this group is not among them. The command has its own result, also if this hint fails.
    async fn explain_absent_group(&self, group: &str) {
        if self.connection.output == Format::Table
            && let Ok(Some(state)) = self.stream.info().await
            && let Some(names) = info::other_groups(&state, group)
        {
            output::say(&format!(
                "ringfort: the stream has no group {group:?}; use --group with one of: {names}"
            ));
        }
    }

    async fn configure(&self, group: Option<&str>, options: GroupOptions) -> Result<(), Failure> {
        if group.is_none() {
            info::check_default_group(
                self.call(async || self.stream.info().await).await?.as_ref(),
            )?;
        }
        let name = group.unwrap_or(DEFAULT_GROUP);
        let group = self.call(async || self.stream.configure_group(name, options).await).await?;
        let text = format!(
            "{}\n{}, jitter: {}",
            if group.created { "created" } else { "updated" },
            info::describe_settings(group.max_deliveries, group.backoff_ms),
            if group.jitter { "on" } else { "off" },
        );
        self.answer(&text, &json!(group));
        Ok(())
    }

    async fn print(
        &self,
        list: List,
        listing: &GroupListing,
        shows_errors: bool,
    ) -> Result<(), Failure> {
        let (mut left, mut cursor) = (listing.limit.unwrap_or(u64::MAX), None);
        while left > 0 {
            let limit = u32::try_from(left).unwrap_or(u32::MAX).min(MESSAGES_MAX);
            let page = self.page(list, &listing.of.group, limit, cursor.as_deref()).await?;
            for message in &page.items {
                self.print_message(list, message, page.generation, shows_errors).await?;
            }
            (left, cursor) = (left.saturating_sub(page.items.len() as u64), page.next_cursor);
            if cursor.is_none() {
                break;
            }
        }
        Ok(())
    }

    async fn print_message(
        &self,
        list: List,
        message: &GroupMessage,
        generation: u64,
        shows_errors: bool,
    ) -> Result<(), Failure> {
        let GroupMessage { id, deliveries, lease_ms, delay_ms, .. } = *message;
        let mut document = json!(message);
        document["generation"] = generation.into();
        let mut columns = vec![id.to_string()];
        if !matches!(list, List::Backlog | List::Delayed) {
            columns.push(deliveries.to_string());
        }
        if !matches!(list, List::Backlog | List::Dead) {
            columns
                .push(format_duration(Duration::from_millis(lease_ms.or(delay_ms).unwrap_or(0))));
        }
        if list != List::Pending {
            let value = self.value(id, generation).await?;
            columns.push(output::escape(value.as_deref().unwrap_or_default()));
            put_value(&mut document, value.as_deref());
        }
        if shows_errors {
            let text = |member| output::escape(document[member].as_str().unwrap_or("-").as_bytes());
            columns.extend(["failed_at", "error"].map(text));
        }
        match self.connection.output {
            Format::Table => output::print_line(&columns.join("\t"))?,
            Format::Json => output::print_json(&document)?,
        }
        Ok(())
    }

    /// `None`: the message has been removed since it was found, or its id means another message now.
    async fn value(&self, id: u64, generation: u64) -> Result<Option<Bytes>, Failure> {
        let read =
            async || self.stream.read_generation(0, id.saturating_sub(1), 1, Duration::ZERO).await;
        let mut read = self.call(read).await?;
        let is_same = [0, read.generation].contains(&generation);
        Ok(read.items.pop().filter(|found| is_same && found.id == id).map(|found| found.value))
    }

    async fn show(&self, id: u64) -> Result<(), Failure> {
        let found = self.call(async || self.stream.find(id).await).await?;
        let value = if found.stored { self.value(id, found.generation).await? } else { None };
        if self.connection.output == Format::Json {
            let mut document = json!(found);
            put_value(&mut document, value.as_deref());
            return Ok(output::print_json(&document)?);
        }
        let mut lines = vec![
            format!("message {id} of generation {}", found.generation),
            match value {
                Some(value) => format!("value: {}", output::escape(&value)),
                None => "the stream no longer has its value".into(),
            },
        ];
        lines.extend(found.groups.iter().map(describe));
        Ok(output::print_line(&lines.join("\n"))?)
    }

    /// Retries page by page. One request for all would begin again after each timeout, and might never reach the end while jobs die again.
    async fn retry_all(&self, group: &str, generation: Option<u64>) -> Result<(), Failure> {
        let (change, mut retried, mut cursor) =
            (Change::Retry(condition(None, generation)), 0, None);
        loop {
            let page = self.page(List::Dead, group, MESSAGES_MAX, cursor.as_deref()).await?;
            let mut ids: Vec<_> = page.items.iter().map(|message| message.id).collect();
            if ids.is_empty() && generation.is_some() {
                // No message has this id, so the server only checks the condition.
                ids.push(0);
            }
            retried += ids.len() - self.apply(change, group, &ids).await?.len();
            cursor = page.next_cursor;
            if cursor.is_none() {
                self.report("retried", retried as u64, &[]);
                return Ok(());
            }
        }
    }

    async fn change(&self, change: Change, group: &str, ids: &[u64]) -> Result<Exit, Failure> {
        let refused = self.apply(change, group, ids).await?;
        let done = if matches!(change, Change::Retry(_)) { "retried" } else { "discarded" };
        self.report(done, (ids.len() - refused.len()) as u64, &refused);
        Ok(if refused.is_empty() { Exit::Done } else { Exit::No })
    }

    fn report(&self, done: &str, count: u64, refused: &[RefusedMessage]) {
        let ids = Vec::from_iter(refused.iter().map(|message| message.id));
        self.answer(
            &count.to_string(),
            &json!({ done: count, "not_found": ids, "refused": refused }),
        );
        if self.connection.output == Format::Table {
            for RefusedMessage { id, state, .. } in refused {
                let state = state.explanation();
                output::say(&format!("ringfort: message {id} was not {done}, because it {state}"));
            }
        }
    }

    /// Returns the messages to which the change does not apply.
    async fn apply(
        &self,
        change: Change,
        group: &str,
        ids: &[u64],
    ) -> Result<Vec<RefusedMessage>, Failure> {
        let mut refused = Vec::new();
        for ids in ids.chunks(MESSAGES_MAX as usize) {
            let call = async || match change {
                Change::Retry(condition) => self.stream.retry_if(group, ids, condition).await,
                Change::Discard(condition) => self.stream.discard_if(group, ids, condition).await,
            };
            refused.extend(self.call(call).await?);
        }
        Ok(refused)
    }

    async fn page(
        &self,
        list: List,
        group: &str,
        limit: u32,
        cursor: Option<&str>,
    ) -> Result<GroupPage, Failure> {
        self.call(async || match list {
            List::Pending => self.stream.pending(group, limit, cursor).await,
            List::Backlog => self.stream.backlog(group, limit, cursor).await,
            List::Delayed => self.stream.delayed(group, limit, cursor).await,
            List::Waiting => self.stream.waiting(group, limit, cursor).await,
            List::Dead => self.stream.dead(group, limit, cursor).await,
        })
        .await
    }

    async fn call<T>(&self, call: impl AsyncFn() -> Result<T, Error>) -> Result<T, Failure> {
        self.connection.call(self.client, call).await
    }

    fn answer(&self, text: &str, document: &Value) {
        match self.connection.output {
            Format::Table => output::print_answer(&text),
            Format::Json => output::print_answer(document),
        }
    }
}

fn condition(state: Option<MessageState>, generation: Option<u64>) -> MessageCondition {
    let condition = state.into_iter().fold(MessageCondition::default(), MessageCondition::state);
    generation.into_iter().fold(condition, MessageCondition::generation)
}

fn put_value(document: &mut Value, value: Option<&[u8]>) {
    if let (Some(value), Some(members)) = (value, document.as_object_mut()) {
        output::put_bytes(members, "value", value);
    }
}

/// The line of `stream show` for one group.
fn describe(group: &MessageInGroup) -> String {
    let (message, time) = (&group.message, |ms| format_duration(Duration::from_millis(ms)));
    let facts = [
        Some(format!("group {}: {}", output::escape(group.name.as_bytes()), group.state)),
        (message.deliveries > 0).then(|| format!("deliveries: {}", message.deliveries)),
        message.delay_ms.map(|ms| format!("due in {}", time(ms))),
        message.lease_ms.map(|ms| format!("lease ends in {}", time(ms))),
        json!(message)["failed_at"].as_str().map(|time| format!("failed at {time}")),
        message.error.as_ref().map(|error| format!("error: {}", output::escape(error.as_bytes()))),
    ];
    Vec::from_iter(facts.into_iter().flatten()).join(", ")
}
