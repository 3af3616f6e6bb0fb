//! `POST /v1/delete`: the delete of a range, part by part.

use bytes::Bytes;
use ringfort_request::Refusal;

use super::list::write_end;
use crate::Keys;
use crate::http::request::batch_request::one_of;
use crate::http::request::call::Call;
use crate::http::request::head::Head;
use crate::http::request::json_body;
use crate::http::request::member::{Member, named};
use crate::http::request::object::Object;
use crate::http::request::query::Query;
use crate::http::request::upload::Arriving;
use crate::http::response::reply::Reply;
use crate::rules::admission::Limit;
use crate::rules::cursor::{self, Form};
use crate::rules::listing::keys_of;
use crate::rules::range_delete::{self, Asked};

/// Enough for three bounds in which every byte is escaped.
const LIMIT: Limit = Limit { part: "body", bytes_max: 128 << 10, setting: "fixed" };

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields, bound(deserialize = "'de: 'a"))]
struct Members<'a> {
    #[serde(default, deserialize_with = "named")]
    prefix: Option<Member<'a>>,
    #[serde(default, deserialize_with = "named")]
    prefix_b64: Option<Member<'a>>,
    #[serde(default, deserialize_with = "named")]
    start: Option<Member<'a>>,
    #[serde(default, deserialize_with = "named")]
    start_b64: Option<Member<'a>>,
    #[serde(default, deserialize_with = "named")]
    end: Option<Member<'a>>,
    #[serde(default, deserialize_with = "named")]
    end_b64: Option<Member<'a>>,
    all: Option<Member<'a>>,
    #[serde(default, deserialize_with = "named")]
    dry_run: Option<Member<'a>>,
    cursor: Option<Member<'a>>,
}

pub(super) async fn serve<B: Keys>(
    backend: &B,
    call: &Call<'_>,
    parameters: &[&'static str],
    body: &mut Arriving,
) -> Result<Reply, Refusal> {
    let head = Head::parse(&call.parts.headers)?;
    head.refuse_conditions()?;
    Query::parse(call.parts.uri.query(), parameters)?;
    let identity = head.identity()?;
    let upload = json_body::read(backend, &head, body, LIMIT, call.deadline(&head)).await?;
    let (asked, position) = parse(&upload.bytes)?;
    let delete = asked.check(identity)?;
    let list = keys_of(&delete);
    let form = Form { is_delete: true, is_count: delete.dry_run, ..Form::default() };
    let last =
        position.map(|position| cursor::read(&list, &form, position.as_bytes())).transpose()?;
    let rest = range_delete::after(delete, last.as_ref())?;
    let context = call.hand_over(backend, &head).await?;
    let deleted = call.access.delete_range(backend, &context, rest).await?;
    let mut document = format!(r#"{{"deleted":{}"#, deleted.keys).into_bytes();
    let next_cursor = deleted.next_after.map(|last| cursor::write(&list, &form, &last));
    write_end(&mut document, next_cursor.as_deref());
    Ok(Reply { replayed: deleted.replayed, ..Reply::json(document) })
}

/// The request, and its cursor.
fn parse<'a>(body: &'a Bytes) -> Result<(Asked, Option<String>), Refusal> {
    let Object(members): Object<Members<'a>> = json_body::parse(body, "the body is not a range")?;
    let is_forwarded = [&members.prefix_b64, &members.start_b64, &members.end_b64, &members.all]
        .iter()
        .all(|member| member.is_some());
    let text = |name: &str, member: Option<Member<'a>>| {
        member.filter(|it| *it != Member::Null).map(|it| it.text(name)).transpose()
    };
    let flag =
        |name: &str, member: Option<Member<'a>>| member.map_or(Ok(false), |it| it.bool(name));
    let all = flag("all", members.all)?;
    let bound = |name: &'static str, plain: Option<Member<'a>>, encoded: Option<Member<'a>>| {
        let is_needed = (plain.is_some() || encoded.is_some()) && !is_forwarded && !all;
        let given = one_of(name, text(name, plain)?, text(&format!("{name}_b64"), encoded)?, body)?;
        if is_needed && given.as_ref().is_none_or(Bytes::is_empty) {
            return Err(range_delete::empty_bound(name));
        }
        Ok(given)
    };
    let asked = Asked {
        prefix: bound("prefix", members.prefix, members.prefix_b64)?.unwrap_or_default(),
        start: bound("start", members.start, members.start_b64)?.unwrap_or_default(),
        end: bound("end", members.end, members.end_b64)?,
        all,
        dry_run: flag("dry_run", members.dry_run)?,
        is_forwarded,
    };
    Ok((asked, text("cursor", members.cursor)?.filter(|it| !it.is_empty()).map(Into::into)))
}
