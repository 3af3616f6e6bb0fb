//! What the API of a router needs from its backend, and what a node offers to routers.

use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use ringfort_request::{Cause, Code, Context, Refusal};
use ringfort_types::{Monotonic, NodeId, Outcome};
use serde_json::Value;

/// The stored form of users and roles, with an entity tag. Only a router finds this route.
pub const ACCOUNTS_FOR_ROUTERS: &str = "/internal/accounts";
/// The document of `/v1/cluster`, for any identity. Only a router finds this route.
pub const CLUSTER_FOR_ROUTERS: &str = "/internal/cluster";

/// A boxed future of one thread.
pub type LocalFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// The nodes behind a router.
///
/// The API of such a backend leaves permissions on keys to the nodes, and relays the HTTP routes of cluster and users. The principal of
/// its contexts is the [forwarded](ringfort_auth::Caller::forwarded) caller.
pub trait Upstream {
    /// Brings the accounts of the backend's authenticator up to date, if a node answers well before the deadline.
    fn refresh_accounts(&self, deadline: Monotonic) -> LocalFuture<'_, ()>;

    /// Has this node answer a request, or else any. The node may wait for so long besides, which the deadline includes.
    fn relay<'a>(
        &'a self,
        context: &'a Context,
        node: Option<&'a NodeId>,
        request: Request<Bytes>,
        wait: Duration,
    ) -> LocalFuture<'a, Result<Response<Bytes>, Refusal>>;
}

/// The refusal in a node's answer that is not a success.
#[must_use]
pub fn refusal_of(response: &Response<Bytes>) -> Refusal {
    let code =
        response.headers().get("ringfort-code").and_then(|code| Code::parse(code.to_str().ok()?));
    // An answer to HEAD has no document, and that of a proxy may be anything.
    let problem: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    let detail = problem["detail"]
        .as_str()
        .map_or_else(|| format!("a node has answered {}", response.status()), str::to_owned);
    let outcome = [Outcome::NotApplied, Outcome::Unknown]
        .into_iter()
        .find(|one| problem["outcome"] == one.as_str());
    let (code, text) = (code.unwrap_or(Code::Unavailable), |name: &str| problem[name].as_str());
    let cause = Cause::received(text("cause"), text("primary")).map(Box::new);
    Refusal { outcome, cause, ..Refusal::new(code, detail) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_relayed_refusal_keeps_its_cause_and_the_primary() {
        let problem = json!({"detail": "words", "cause": "not_primary", "primary": "http://a:1"});
        let response = Response::builder().status(409).header("ringfort-code", "not_primary");
        let refusal = refusal_of(&response.body(problem.to_string().into()).unwrap());
        assert_eq!(refusal.primary(), Some("http://a:1"));
    }
}
