//! Routes other than those of one key: what they have in common, and the documents a node gives about itself.

use http::Method;
use http::header::ACCEPT;
use ringfort_request::{Code, ReadyCheck, Refusal};

use super::in_place;
use super::route::{Route, StreamRoute};
use super::{
    auth, batch, change, cluster, dashboard, diagnostics, list, messages, overview, relay, session,
    update, watch,
};
use crate::Backend;
use crate::http::HttpApi;
use crate::http::options::BuildInfo;
use crate::http::protobuf;
use crate::http::request::accept;
use crate::http::request::call::Call;
use crate::http::request::head::Head;
use crate::http::request::query::Query;
use crate::http::request::upload::Arriving;
use crate::http::response::body::Body;
use crate::http::response::reply::{Content, Reply};

/// The API's own description.
pub const OPENAPI: &str = include_str!("../openapi.json");

/// The members of the answer to `GET /`. It needs no credentials, so it says nothing about the cluster.
const INDEX: &str = concat!(
    r#""name":"ringfort","openapi":"/openapi.json","keys":"/v1/kv","cluster":"/v1/cluster","#,
    r#""ready":"/readyz","version":"/version""#
);

impl<B: Backend> HttpApi<B> {
    /// Answers a request for anything but one key. Each large future has a box of its own, because every request copies this future.
    pub(crate) async fn answer_rest(
        &self,
        call: &Call<'_>,
        route: Route<'_>,
        parameters: &[&'static str],
        body: &mut Arriving,
    ) -> Result<Reply, Refusal> {
        let backend = &*self.backend;
        match route {
            Route::List => {
                return Box::pin(list::serve(&self.backend, call, parameters, body)).await;
            }
            Route::Count => return Box::pin(list::count(backend, call, parameters, body)).await,
            Route::DeleteRange => {
                return Box::pin(super::delete::serve(backend, call, parameters, body)).await;
            }
            Route::Batch => return Box::pin(batch::serve(backend, call, parameters, body)).await,
            Route::Redis => {
                return Box::pin(super::redis::serve(backend, call, parameters, body)).await;
            }
            Route::Txn => {
                return Box::pin(super::txn::serve(backend, call, parameters, body)).await;
            }
            Route::Watch | Route::Channels => {
                let (backend, watchers) = (&self.backend, &self.options.watchers);
                return Box::pin(watch::serve(backend, watchers, call, route, parameters, body))
                    .await;
            }
            Route::Channel(_) if call.parts.method == Method::GET => {
                let (backend, watchers) = (&self.backend, &self.options.watchers);
                return Box::pin(watch::serve(backend, watchers, call, route, parameters, body))
                    .await;
            }
            Route::Channel(name) => {
                return Box::pin(messages::send(backend, call, name, false, parameters, body))
                    .await;
            }
            Route::Stream(StreamRoute::Messages(name)) if call.parts.method == Method::POST => {
                return Box::pin(messages::send(backend, call, name, true, parameters, body)).await;
            }
            Route::Stream(route) => {
                return Box::pin(messages::serve(self, call, route, parameters, body)).await;
            }
            Route::Streams if call.parts.method == Method::POST => {
                return Box::pin(messages::serve_gateway(self, call, parameters, body)).await;
            }
            Route::Streams => {
                return Box::pin(super::stream_list::serve(backend, call, parameters, body)).await;
            }
            Route::Increment(key) => {
                return in_place::serve(backend, call, key, parameters, body, in_place::increment)
                    .await;
            }
            Route::Expire(key) => {
                return in_place::serve(backend, call, key, parameters, body, in_place::expire)
                    .await;
            }
            _ => {}
        }
        Box::pin(self.answer_operator(call, route, parameters, body)).await
    }

    /// Answers a request that concerns no key.
    async fn answer_operator(
        &self,
        call: &Call<'_>,
        route: Route<'_>,
        parameters: &[&'static str],
        body: &mut Arriving,
    ) -> Result<Reply, Refusal> {
        let backend = &*self.backend;
        let head = Head::parse(&call.parts.headers)?;
        head.refuse_identity()?;
        if route == Route::Dashboard {
            return dashboard::serve(call.parts, &head, self.options.has_dashboard);
        }
        let query = Query::parse(call.parts.uri.query(), parameters)?;
        if let Some(upstream) = backend.upstream().filter(|_| route.is_relayed()) {
            return relay::serve(backend, upstream, call, route, &head, body).await;
        }
        match route {
            Route::Node(raw) if call.parts.method == Method::PATCH => {
                return update::node(backend, call, raw, &query, &head, body).await;
            }
            Route::Cordon(raw) => {
                return update::cordon(backend, call, raw, &query, &head, body).await;
            }
            Route::FinishUpgrade => {
                return update::finish_upgrade(backend, call, &query, &head, body).await;
            }
            Route::Node(raw) | Route::Drain(raw) => {
                let is_drain = matches!(route, Route::Drain(_));
                return change::node(backend, call, raw, is_drain, &query, &head, body).await;
            }
            Route::Settings if call.parts.method == Method::PATCH => {
                return change::settings(backend, call, &query, &head, body).await;
            }
            Route::Auth(route) => return auth::serve(backend, call, route, &head, body).await,
            Route::Backup => {
                return Box::pin(super::backup::serve(backend, call, &head, body)).await;
            }
            Route::Schedule => {
                return Box::pin(super::backup::schedule(backend, call, &head, body)).await;
            }
            Route::Mirror => {
                return Box::pin(super::mirror::serve(backend, call, &query, &head, body)).await;
            }
            Route::Quota(name) => {
                return super::quotas::change(backend, call, name, &head, body).await;
            }
            Route::Sessions => return session::open(backend, call, &head, body).await,
            Route::Init => return change::init(backend, call, &head, body).await,
            _ => {}
        }
        body.expect_none(backend, call.deadline(&head)).await?;
        Ok(match route {
            Route::Index => index(self.options.has_dashboard),
            Route::Live => Reply::json(b"{\"live\":true}".to_vec()),
            Route::Ready => Reply {
                announces_protobuf: protobuf::is_named(&call.parts.headers, ACCEPT),
                ..readiness(&checks(backend, query.flag("caught_up")?).await)
            },
            Route::Metrics => {
                let format = accept::metrics_format(&call.parts.headers);
                let text = backend.metrics(format).await;
                Reply::new(Content::Metrics(format), Body::Full(text.into()))
            }
            Route::AccountsForRouters => {
                let record = backend.authenticator().accounts().to_bytes();
                let whole = |record| Reply::new(Content::Octets, Body::Full(record));
                Reply { is_secret: true, ..cluster::tagged_as(record, &head, whole) }
            }
            Route::Diagnostics => {
                let options = &self.options;
                diagnostics::serve(
                    backend,
                    &options.diagnostics,
                    &options.build,
                    call,
                    &query,
                    &head,
                )
                .await?
            }
            Route::Overview => Box::pin(overview::overview(backend, call, &query, &head)).await?,
            Route::Samples => Box::pin(overview::samples(backend, call, &head)).await?,
            Route::Quotas => super::quotas::list(backend, call, &head).await?,
            Route::OpenApi => Reply::new(Content::Json, Body::Full(OPENAPI.into())),
            Route::Version => Reply::json(version(&self.options.build)),
            _ => cluster::read(backend, call, route, &query, &head).await?,
        })
    }
}

fn index(has_dashboard: bool) -> Reply {
    let dashboard = if has_dashboard { r#","dashboard":"/ui/""# } else { "" };
    Reply::json(format!("{{{INDEX}{dashboard}}}").into_bytes())
}

async fn checks(backend: &impl Backend, with_caught_up: bool) -> Vec<ReadyCheck> {
    let mut checks = backend.readiness().await;
    if with_caught_up {
        checks.extend(backend.caught_up().await);
    }
    checks
}

/// `{"ready":true,"checks":[…]}`, or a problem with the same two members. Some checks inform, and do not decide.
fn readiness(checks: &[ReadyCheck]) -> Reply {
    let failed = checks.iter().filter(|check| check.decides() && !check.ok).map(|check| check.name);
    let failed = failed.collect::<Vec<_>>().join(", ");
    let ready = failed.is_empty();
    let checks = serde_json::to_string(checks).unwrap_or_default();
    if ready {
        return Reply::json(format!("{{\"ready\":true,\"checks\":{checks}}}").into_bytes());
    }
    let refusal = Refusal::new(Code::Unavailable, format!("not ready: {failed}"));
    let members = format!(",\"ready\":false,\"checks\":{checks}");
    Reply::refusal(&refusal, members.as_bytes())
}

fn version(build: &BuildInfo) -> Vec<u8> {
    let document = serde_json::json!({
        "name": "ringfort",
        "version": build.version,
        "revision": build.revision,
        "target": build.target,
    });
    document.to_string().into_bytes()
}
