//! `POST /v1/sessions`: opens a session.

use ringfort_request::Refusal;
use ringfort_types::limits::RETRY_MEMORY_MS;

use crate::Keys;
use crate::http::request::call::Call;
use crate::http::request::head::Head;
use crate::http::request::json_body;
use crate::http::request::upload::Arriving;
use crate::http::response::reply::Reply;

/// Answers with the id as a string, because JSON numbers do not hold 64 bits in every language.
pub(crate) async fn open<B: Keys>(
    backend: &B,
    call: &Call<'_>,
    head: &Head<'_>,
    body: &mut Arriving,
) -> Result<Reply, Refusal> {
    head.refuse_conditions()?;
    json_body::expect_empty(backend, head, body, call.deadline(head)).await?;
    let context = call.hand_over(backend, head).await?;
    let (session, seconds) = (backend.open_session(&context).await?.0, RETRY_MEMORY_MS / 1000);
    Ok(Reply::json(format!(r#"{{"session":"{session}","expires_in":{seconds}}}"#).into_bytes()))
}
