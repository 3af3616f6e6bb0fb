//! The setting `notify-keyspace-events`, for `CONFIG`, `POST /v1/redis` and restores.

use bytes::Bytes;
use ringfort_auth::audit::{Actor, Attempt};
use ringfort_auth::{Caller, Verb};
use ringfort_cluster::control::{Command, CommandRequest, SettingsChange};
use ringfort_node::Wait;
use ringfort_redis::{Protocol, Reply};
use ringfort_request::redis::Events;
use ringfort_request::{Code, Context, Refusal};
use ringfort_types::Outcome;

use crate::services::cluster::changes::execute_visibly;
use crate::services::handles::Catalog;

pub(super) const EVENTS: &str = "notify-keyspace-events";
/// The member of a backup's settings that has the letters. It is absent while no letter is set.
pub(crate) const MEMBER: &str = "keyspace_events";

/// Changes the setting for the whole cluster, and writes that to the audit log.
pub(super) async fn set(
    shell: &impl Catalog,
    context: &Context,
    actor: Actor,
    events: Events,
) -> Result<(), Refusal> {
    let change = SettingsChange { keyspace_events: Some(events.0), ..SettingsChange::default() };
    let request = CommandRequest::from(Command::Set(change));
    let attempt = Attempt::begin(actor, format!("Redis CONFIG SET {EVENTS} {events}"));
    attempt.end(execute_visibly(shell, context, request).await).map(drop)
}

/// Answers a request of `POST /v1/redis` whose only command is `CONFIG`.
pub(super) async fn answer(
    shell: &impl Catalog,
    (context, caller): (&Context, &Caller),
    arguments: &[Bytes],
) -> Result<Bytes, Refusal> {
    let is = |word: &Bytes, name: &str| word.eq_ignore_ascii_case(name.as_bytes());
    let reply = match arguments {
        [verb, name] if is(verb, "get") && is(name, EVENTS) => {
            shell.wait(Wait::Visible, context.deadline).await?;
            let letters = Events(shell.map().settings().keyspace_events).to_string();
            Reply::Array(vec![Reply::bulk(EVENTS), Reply::bulk(letters)])
        }
        [verb, name, letters] if is(verb, "set") && is(name, EVENTS) => {
            caller.check(Verb::Cluster, b"").map_err(|it| it.with_outcome(Outcome::NotApplied))?;
            set(shell, context, actor(context), parse(letters)?).await?;
            Reply::OK
        }
        _ => {
            return Err(invalid(format!(
                "CONFIG needs a connection to listen.redis, except to get or set {EVENTS}"
            )));
        }
    };
    let mut encoded = Vec::new();
    Reply::Array(vec![reply]).encode(Protocol::Resp2, &mut encoded);
    Ok(encoded.into())
}

/// Takes the setting from the settings of a backup. The caller refuses malformed settings.
pub(crate) async fn restore(
    shell: &impl Catalog,
    context: &Context,
    settings: &[u8],
) -> Result<(), Refusal> {
    match of_backup(settings)? {
        Some(events) => set(shell, context, actor(context), events).await,
        None => Ok(()),
    }
}

fn of_backup(settings: &[u8]) -> Result<Option<Events>, Refusal> {
    let settings: serde_json::Value = serde_json::from_slice(settings).unwrap_or_default();
    settings[MEMBER].as_str().map(|letters| parse(letters.as_bytes())).transpose()
}

/// Who has sent a request over HTTP.
pub(super) fn actor(context: &Context) -> Actor {
    Actor { user: context.principal.as_str().to_owned(), address: None, router: None }
}

fn parse(letters: &[u8]) -> Result<Events, Refusal> {
    Events::parse(letters)
        .map_err(|letter| invalid(format!("{EVENTS} has no class '{}'", letter.escape_ascii())))
}

fn invalid(detail: String) -> Refusal {
    Refusal::not_applied(Code::InvalidArgument, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_events_in_the_settings_of_a_backup_stay_readable() {
        let events = of_backup(br#"{"moves_max":4,"keyspace_events":"xE"}"#).unwrap();
        assert_eq!(events, Some(Events(Events::EXPIRED.0 | Events::KEYEVENT.0)));
        assert_eq!(of_backup(br#"{"moves_max":4}"#).unwrap(), None);
    }
}
