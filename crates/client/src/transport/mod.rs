//! The connections to one endpoint.

pub(crate) mod arrivals;
pub(crate) mod events;
pub(crate) mod http2;
pub(crate) mod pipe;
pub(crate) mod pool;
pub(crate) mod stream;
