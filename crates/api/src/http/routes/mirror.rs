//! `/v1/mirror`: the cluster's part in a mirror, and the commands that change it.

use http::Method;
use ringfort_auth::Verb;
use ringfort_mirror::{Action, Command};
use ringfort_request::Refusal;
use ringfort_types::Outcome;

use super::change::is_dry_run;
use super::cluster::render;
use crate::Administration;
use crate::http::request::call::Call;
use crate::http::request::head::Head;
use crate::http::request::json_body;
use crate::http::request::object::Object;
use crate::http::request::query::Query;
use crate::http::request::upload::Arriving;
use crate::http::response::reply::Reply;
use crate::rules::admission::Limit;

const LIMIT: Limit = Limit { part: "body", bytes_max: 4096, setting: "fixed" };

pub(super) async fn serve<B: Administration>(
    backend: &B,
    call: &Call<'_>,
    query: &Query,
    head: &Head<'_>,
    body: &mut Arriving,
) -> Result<Reply, Refusal> {
    head.refuse_conditions()?;
    if call.parts.method != Method::POST {
        body.expect_none(backend, call.deadline(head)).await?;
        let context = call.hand_over(backend, head).await?;
        return Ok(Reply::json(render(&backend.mirror(&context, None).await?)));
    }
    let dry_run = is_dry_run(query)?;
    let upload = json_body::read(backend, head, body, LIMIT, call.deadline(head)).await?;
    let Object::<Command>(command) = json_body::parse(&upload.bytes, "the body is not a command")?;
    let context = call.hand_over(backend, head).await?;
    // A source replaces all keys and users. And a node shows its own password to any address that it is given.
    let has_new_address = !command.peer.is_empty() && {
        let not_applied = |refusal| Refusal { outcome: Some(Outcome::NotApplied), ..refusal };
        let known = backend.mirror(&context, None).await.map_err(not_applied)?.peer;
        !command.peer.iter().all(|url| known.contains(url))
    };
    if has_new_address || matches!(command.action, Action::Start | Action::Resync | Action::Rejoin)
    {
        let caller = call.access.caller()?;
        [Verb::Backup, Verb::Auth].into_iter().try_for_each(|verb| caller.check(verb, b""))?;
    }
    // The addresses are not checked yet, and may have a password.
    let audit = (!dry_run)
        .then(|| call.access.audit(format!("mirror {}", serde_json::json!(command.action))));
    let result = backend.mirror(&context, Some((command, dry_run))).await;
    Ok(Reply::json(render(&match audit {
        Some(attempt) => attempt.end(result)?,
        None => result?,
    })))
}
