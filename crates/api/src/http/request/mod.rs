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
