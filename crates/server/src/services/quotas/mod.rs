//! Quotas as operators see them: their changes, and the reports of their usage. The workers count and enforce them.

pub(crate) mod changes;
pub(crate) mod requests;
pub(crate) mod view;
