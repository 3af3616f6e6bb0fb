//! Reads a request: its target, headers and body. What is unknown or malformed is refused.

pub(crate) mod accept;
pub(crate) mod batch_request;
pub(crate) mod call;
pub(crate) mod cors;
pub(crate) mod head;
pub(crate) mod host;
pub(crate) mod json_body;
pub(crate) mod member;
pub(crate) mod object;
pub(crate) mod percent;
pub(crate) mod query;
pub(crate) mod request_id;
pub(crate) mod tags;
pub(crate) mod upload;

/// Parses a file with the body of `POST /v1/txn` into its checks, followed by its operations.
///
/// # Errors
/// A server would refuse it, whatever its limit for values.
pub fn parse_txn_file(
    content: &[u8],
) -> Result<Vec<ringfort_request::Operation>, ringfort_request::Refusal> {
    let text = json_body::decode(content, "the file")?;
    batch_request::parse_txn(&text.into_owned().into(), usize::MAX)
}
