//! `/v1/quotas`: lists, sets and deletes quotas.

use bytes::Bytes;
use http::Method;
use ringfort_auth::Verb;
use ringfort_request::quota::{Quota, QuotaStatus};
use ringfort_request::status::QuotaView;
use ringfort_request::{Context, QuotaChange, QuotaUpdate, Refusal};
use ringfort_status::QuotaWarning;
use ringfort_status::quotas::QuotaRow;
use ringfort_types::Outcome;
use serde::Deserialize;
use serde_json::{Value, json};

use super::cluster::render;
use crate::http::request::call::Call;
use crate::http::request::head::Head;
use crate::http::request::json_body;
use crate::http::request::member::Member;
use crate::http::request::object::Object;
use crate::http::request::upload::Arriving;
use crate::http::response::reply::Reply;
use crate::rules::admission::Limit;
use crate::{Administration, QuotasReport};

const LIMIT: Limit = Limit { part: "body", bytes_max: 4096, setting: "fixed" };

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Definition<'a> {
    prefix: Option<String>,
    #[serde(borrow)]
    limit_bytes: Option<Member<'a>>,
    when_full: Option<WhenFull>,
    #[serde(default)]
    confirm: bool,
}

#[derive(Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
enum WhenFull {
    Refuse,
    Evict,
}

/// Without the permission `cluster`, a caller sees only the quotas whose prefixes the caller may read.
pub(super) async fn list<B: Administration>(
    backend: &B,
    call: &Call<'_>,
    head: &Head<'_>,
) -> Result<Reply, Refusal> {
    head.refuse_conditions()?;
    let context = call.hand_over(backend, head).await?;
    let (mut report, caller) = (backend.quotas(&context).await?, call.access.caller()?);
    if caller.check(Verb::Cluster, b"").is_err() {
        report.quotas.retain(|it| caller.check(Verb::Read, &it.quota.prefix).is_ok());
        report.warnings.retain(|warning| warning.quota.is_some());
        report.outside = None;
    }
    let quotas = Vec::from_iter(report.quotas.iter().map(document));
    Ok(Reply::json(render(&json!({
        "quotas": quotas,
        "outside_bytes": report.outside.and_then(|outside| outside.bytes),
        "outside": report.outside.map(|outside| outside.to_string()),
        "warnings": warnings(&report),
    }))))
}

pub(super) async fn change<B: Administration>(
    backend: &B,
    call: &Call<'_>,
    name: &str,
    head: &Head<'_>,
    body: &mut Arriving,
) -> Result<Reply, Refusal> {
    head.refuse_conditions()?;
    Quota::check_name(name)?;
    let answer = if call.parts.method == Method::DELETE {
        body.expect_none(backend, call.deadline(head)).await?;
        delete(backend, call, head, name).await?
    } else {
        let upload = json_body::read(backend, head, body, LIMIT, call.deadline(head)).await?;
        let (update, is_confirmed) = parse(name, &upload.bytes)?;
        set(backend, call, head, update, is_confirmed).await?
    };
    Ok(Reply::json(render(&answer)))
}

/// The settings that a body names, and whether it confirms evictions.
fn parse(name: &str, body: &Bytes) -> Result<(QuotaUpdate, bool), Refusal> {
    let Object(given): Object<Definition<'_>> = json_body::parse(body, "the body is not a quota")?;
    let limit = |member: Member<'_>| match member {
        Member::Whole(bytes) => Ok(Some(bytes)),
        other => other.choice("limit_bytes, unless it is a whole number,", &[("none", None)]),
    };
    let update = QuotaUpdate {
        name: name.into(),
        prefix: given.prefix.map(Into::into),
        limit_bytes: given.limit_bytes.map(limit).transpose()?,
        evicts: given.when_full.map(|when_full| when_full == WhenFull::Evict),
    };
    Ok((update, given.confirm))
}

/// A PUT replaces all settings, and a PATCH keeps those that it does not name.
async fn set<B: Administration>(
    backend: &B,
    call: &Call<'_>,
    head: &Head<'_>,
    update: QuotaUpdate,
    is_confirmed: bool,
) -> Result<Value, Refusal> {
    let context = call.hand_over(backend, head).await?;
    let (quota, change) = if call.parts.method == Method::PUT {
        let quota = update.applied_to(Some(&Quota::default()))?;
        (quota.clone(), QuotaChange::Set(quota))
    } else {
        let old = changeable(backend, call, &context, &update.name).await?;
        (update.applied_to(old.as_ref())?, QuotaChange::Update(update))
    };
    check_cache(call, &quota)?;
    let attempt = call.access.audit(change.to_string());
    attempt.end(backend.change_quotas(&context, change, is_confirmed).await)?;
    let in_doubt = |refusal| Refusal { outcome: Some(Outcome::Unknown), ..refusal };
    let mut report = backend.quotas(&context).await.map_err(in_doubt)?;
    report.quotas.retain(|it| it.quota.name == quota.name);
    // Another request may have deleted the quota already.
    let uncounted = QuotaStatus { quota, ..QuotaStatus::default() };
    let mut answer = document(report.quotas.first().unwrap_or(&uncounted));
    answer["warnings"] = warnings(&report);
    Ok(answer)
}

async fn delete<B: Administration>(
    backend: &B,
    call: &Call<'_>,
    head: &Head<'_>,
    name: &str,
) -> Result<Value, Refusal> {
    let context = call.hand_over(backend, head).await?;
    changeable(backend, call, &context, name).await?;
    let change = QuotaChange::Remove(name.into());
    let attempt = call.access.audit(change.to_string());
    let deleted = attempt.end(backend.change_quotas(&context, change, false).await)?;
    Ok(json!({ "deleted": deleted }))
}

/// The quota with this name. Refuses a caller who may not change it.
async fn changeable<B: Administration>(
    backend: &B,
    call: &Call<'_>,
    context: &Context,
    name: &str,
) -> Result<Option<Quota>, Refusal> {
    let not_applied = |refusal| Refusal { outcome: Some(Outcome::NotApplied), ..refusal };
    let known = backend.quotas(context).await.map_err(not_applied)?.quotas;
    let quota = known.into_iter().map(|it| it.quota).find(|quota| quota.name == name);
    quota.iter().try_for_each(|quota| check_cache(call, quota))?;
    Ok(quota)
}

/// A cache deletes keys, so only a caller who may delete those keys can change it.
fn check_cache(call: &Call<'_>, quota: &Quota) -> Result<(), Refusal> {
    if quota.is_cache { call.access.caller()?.check(Verb::Write, &quota.prefix) } else { Ok(()) }
}

fn document(status: &QuotaStatus) -> Value {
    let view = QuotaView::from(status);
    let mut document = json!(view);
    document["shown"] = json!(QuotaRow::of(&view));
    document
}

/// The warnings about the cluster, and about the quotas that are left in the report.
fn warnings(report: &QuotasReport) -> Value {
    let is_listed = |name: &String| report.quotas.iter().any(|it| it.quota.name == *name);
    let shown = report.warnings.iter().filter(|warning| {
        warning.check != QuotaWarning::COVERAGE && warning.quota.as_ref().is_none_or(is_listed)
    });
    shown.map(|warning| warning.detail.as_str()).collect()
}
