//! What a worker exchanges with other nodes: frames, heartbeats, term checks and forwarded requests.

pub(super) mod access;
pub(super) mod forwarding;
pub(super) mod frames;
pub(super) mod heartbeats;
pub(super) mod replies;
pub(super) mod requests;
pub(super) mod term_checks;
