//! `POST /v1/redis`: Redis commands for callers that have only HTTP, such as the dashboard and `ringfort redis import`.

use http::header::CONTENT_TYPE;
use ringfort_request::redis::keys::DATABASES;
use ringfort_request::{Code, Context, Refusal};

use super::relay;
use crate::Keys;
use crate::http::request::call::Call;
use crate::http::request::head::Head;
use crate::http::request::query::Query;
use crate::http::request::upload::Arriving;
use crate::http::response::body::Body;
use crate::http::response::reply::{Content, REDIS_MEDIA_TYPE, Reply};
use crate::rules::admission::Limit;
use crate::rules::outcome::{invalid, lost_answer};

pub(super) async fn serve<B: Keys>(
    backend: &B,
    call: &Call<'_>,
    parameters: &[&'static str],
    body: &mut Arriving,
) -> Result<Reply, Refusal> {
    let head = Head::parse(&call.parts.headers)?;
    head.refuse_identity()?;
    head.refuse_conditions()?;
    head.refuse_coding()?;
    let query = Query::parse(call.parts.uri.query(), parameters)?;
    let database = query.text("database")?.unwrap_or("0").parse().ok();
    let database = database
        .filter(|database| *database < DATABASES)
        .ok_or_else(|| invalid(format!("database must be a number from 0 to {}", DATABASES - 1)))?;
    // The type also keeps the pages of other sites out.
    if call.parts.headers.get(CONTENT_TYPE).is_none_or(|given| given != REDIS_MEDIA_TYPE) {
        let detail =
            format!("this route takes Redis commands, with the Content-Type {REDIS_MEDIA_TYPE}");
        return Err(Refusal::not_applied(Code::UnsupportedMediaType, detail));
    }
    let upload =
        body.read(backend, Limit::of_request(backend.limits()), call.deadline(&head)).await?;
    let context = call.hand_over(backend, &head).await?;
    let replies = match backend.upstream() {
        Some(upstream) => {
            let relay = async |context: &Context| {
                relay::body_of(upstream, call, context, upload.bytes.clone()).await
            };
            call.access.forward(backend, &context, relay).await?
        }
        None => call.access.redis(backend, &context, database, &upload.bytes).await?,
    };
    drop(upload);
    let body = Body::Full(backend.budget().overdrawn().share(replies).map_err(lost_answer)?);
    Ok(Reply { is_relayed: backend.upstream().is_some(), ..Reply::new(Content::Redis, body) })
}
