//! `POST /v1/batch`: many operations in one request.

use http::header::{ACCEPT, CONTENT_TYPE};
use ringfort_request::{Batch, BatchResults, Done, OperationResult, Refusal};

use crate::Keys;
use crate::http::protobuf;
use crate::http::request::call::Call;
use crate::http::request::head::Head;
use crate::http::request::query::Query;
use crate::http::request::upload::Arriving;
use crate::http::request::{batch_request, json_body};
use crate::http::response::json::{self, BytesWriter};
use crate::http::response::pieces::{self, Document, Step};
use crate::http::response::problem;
use crate::http::response::reply::{Content, Reply};
use crate::rules::admission::Limit;
use crate::rules::batch::{admit_values, execute};
use crate::rules::outcome::mixed_up;

/// Answers a batch.
pub(crate) async fn serve<B: Keys>(
    backend: &B,
    call: &Call<'_>,
    parameters: &[&'static str],
    body: &mut Arriving,
) -> Result<Reply, Refusal> {
    let head = Head::parse(&call.parts.headers)?;
    head.refuse_conditions()?;
    let query = Query::parse(call.parts.uri.query(), parameters)?;
    let base64 = query.base64()?;
    let identity = head.identity()?;
    let limits = backend.limits();
    let limit = Limit::of_request(limits);
    let upload;
    let (operations, atomic) = if protobuf::is_named(&call.parts.headers, CONTENT_TYPE) {
        head.refuse_coding()?;
        upload = body.read(backend, limit, call.deadline(&head)).await?;
        protobuf::parse_batch(&upload.bytes, limits.value_bytes_max)?
    } else {
        upload = json_body::read(backend, &head, body, limit, call.deadline(&head)).await?;
        batch_request::parse(&upload.bytes, limits.value_bytes_max)?
    };
    let context = call.hand_over(backend, &head).await?;
    let batch = Batch { operations, atomic, identity };
    let mut results = execute(backend, &call.access, &context, batch).await?;
    // The two might never fit together.
    drop(upload);
    let reservation = admit_values(backend, &mut results);
    let replayed = results.iter().any(is_replayed);
    let (content, body) = if protobuf::is_named(&call.parts.headers, ACCEPT) {
        (Content::Protobuf, protobuf::results(results, reservation))
    } else {
        (Content::Json, pieces::body(ResultsDocument::new(results, base64), reservation))
    };
    Ok(Reply { replayed, ..Reply::new(content, body) })
}

pub(super) fn is_replayed(result: &Result<OperationResult, Refusal>) -> bool {
    match result {
        Ok(answered) => answered.replayed,
        Err(refusal) => refusal.replayed,
    }
}

/// `{"results":[…]}`.
pub(super) struct ResultsDocument {
    results: std::vec::IntoIter<Result<OperationResult, Refusal>>,
    base64: bool,
    begun: bool,
    first: bool,
    /// What follows the value that is being written.
    rest_of_item: Option<Vec<u8>>,
}

impl ResultsDocument {
    pub(super) fn new(results: BatchResults, base64: bool) -> Self {
        Self { results: results.into_iter(), base64, begun: false, first: true, rest_of_item: None }
    }

    fn write_done(&mut self, out: &mut Vec<u8>, answered: OperationResult) -> Step {
        let end: &[u8] = if answered.replayed { b",\"replayed\":true}" } else { b"}" };
        match answered.done {
            Done::Read(None) => out.extend_from_slice(b"\"status\":404,\"code\":\"key_not_found\""),
            Done::Read(Some(found)) => {
                out.extend_from_slice(b"\"status\":200,\"version\":");
                json::write_number(out, found.version.0);
                if let Some(ttl_ms) = found.ttl_ms {
                    out.extend_from_slice(b",\"ttl_ms\":");
                    json::write_number(out, ttl_ms);
                }
                out.push(b',');
                self.rest_of_item = Some(end.to_vec());
                return Step::Value(BytesWriter::begin(out, "value", found.value, self.base64));
            }
            Done::Put(version) => {
                out.extend_from_slice(b"\"status\":200,\"version\":");
                json::write_number(out, version.0);
            }
            Done::Incremented { value, version } => {
                let members = format!(r#""status":200,"value":"{value}","version":{version}"#);
                out.extend_from_slice(members.as_bytes());
            }
            Done::Deleted(Some(version)) => {
                out.extend_from_slice(b"\"status\":200,\"deleted\":true,\"version\":");
                json::write_number(out, version.0);
            }
            Done::Appended(id) => {
                out.extend_from_slice(b"\"status\":200,\"id\":");
                json::write_number(out, id);
            }
            Done::Consumed(_) => {
                write_refusal(out, &mixed_up());
                return Step::More;
            }
            Done::Deleted(None) => out.extend_from_slice(b"\"status\":200,\"deleted\":false"),
        }
        out.extend_from_slice(end);
        Step::More
    }
}

impl Document for ResultsDocument {
    fn write_next(&mut self, out: &mut Vec<u8>) -> Step {
        if !self.begun {
            self.begun = true;
            out.extend_from_slice(b"{\"results\":[");
            return Step::More;
        }
        if let Some(rest) = self.rest_of_item.take() {
            out.extend_from_slice(&rest);
            return Step::More;
        }
        let Some(result) = self.results.next() else {
            out.extend_from_slice(b"]}");
            return Step::End;
        };
        out.extend_from_slice(if std::mem::take(&mut self.first) { b"{" } else { b",{" });
        match result {
            Ok(answered) => self.write_done(out, answered),
            Err(refusal) => {
                write_refusal(out, &refusal);
                Step::More
            }
        }
    }
}

fn write_refusal(out: &mut Vec<u8>, refusal: &Refusal) {
    out.extend_from_slice(b"\"status\":");
    json::write_number(out, u64::from(refusal.code.status()));
    problem::write_members(out, refusal);
    out.extend_from_slice(b",\"detail\":");
    json::write_text(out, &refusal.detail);
    if refusal.replayed {
        out.extend_from_slice(b",\"replayed\":true");
    }
    out.push(b'}');
}
