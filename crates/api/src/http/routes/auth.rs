//! The routes under `/v1/auth`.

use http::Method;
use ringfort_auth::{Accounts, Caller, Change, CredentialKind, ROOT, unix_seconds};
use ringfort_request::{Code, Context, Refusal};
use ringfort_status::diagnostics::DiagnosticsReport;
use serde_json::{Value, json};

use super::cluster::render;
use super::route::AuthRoute;
use crate::Administration;
use crate::backend::Inquiry;
use crate::http::request::call::Call;
use crate::http::request::head::Head;
use crate::http::request::upload::Arriving;
use crate::http::request::{json_body, percent, query};
use crate::http::response::auth_json::{self, OldUses};
use crate::http::response::reply::Reply;
use crate::rules::admission::Limit;

const LIMIT: Limit = Limit { part: "body", bytes_max: 64 << 10, setting: "fixed" };

/// Answers a request.
pub(crate) async fn serve<B: Administration>(
    backend: &B,
    call: &Call<'_>,
    route: AuthRoute<'_>,
    head: &Head<'_>,
    body: &mut Arriving,
) -> Result<Reply, Refusal> {
    head.refuse_conditions()?;
    let (method, deadline) = (&call.parts.method, call.deadline(head));
    let change = if *method == Method::PUT || route == AuthRoute::Enable {
        let upload = json_body::read(backend, head, body, LIMIT, deadline).await?;
        Some(change_with_body(backend, route, &upload.bytes).await?)
    } else if *method == Method::POST {
        json_body::expect_empty(backend, head, body, deadline).await?;
        change_without_body(route)?
    } else {
        body.expect_none(backend, deadline).await?;
        if method.is_safe() { None } else { change_without_body(route)? }
    };
    let context = call.hand_over(backend, head).await?;
    let caller = call.access.caller()?;
    let document = match change {
        Some(change) => {
            let attempt = call.access.audit(change.to_string());
            let receipt = attempt.end(backend.change_accounts(&context, &caller, change).await)?;
            auth_json::receipt(&receipt, *method == Method::DELETE)
        }
        None if route == AuthRoute::Token => {
            check_login(&caller)?;
            let token = backend.issue_token(&context, &caller).await?;
            let document = json!({"token": token.text, "expires_in": token.expires_in.as_secs()});
            return Ok(Reply { is_secret: true, ..Reply::json(render(&document)) });
        }
        None => {
            let accounts = backend.authenticator().accounts();
            let shows_old = matches!(route, AuthRoute::User(_) | AuthRoute::Users)
                && accounts.users.values().any(|user| user.old_password(unix_seconds()).is_some());
            let uses = match shows_old {
                true => Box::pin(old_uses(backend, &context)).await?,
                false => OldUses::default(),
            };
            read(&accounts, &caller, route, &uses)?
        }
    };
    Ok(Reply::json(render(&document)))
}

/// Asks all nodes when they last accepted each old password. The nodes also see the uses through routers.
async fn old_uses(backend: &impl Administration, context: &Context) -> Result<OldUses, Refusal> {
    let mut uses = OldUses::default();
    for (node, answer) in backend.inquire(context, Inquiry::Figures).await? {
        let Ok(report) = super::overview::parse::<DiagnosticsReport>(answer) else {
            uses.unreachable.push(node);
            continue;
        };
        for (serial, idle) in report.old_passwords_idle_seconds {
            let least = uses.idle_seconds.entry(serial).or_insert(idle);
            *least = idle.min(*least);
        }
    }
    Ok(uses)
}

/// Only a password gets a token. Other credentials could otherwise outlive their expiry and their revocation.
fn check_login(caller: &Caller) -> Result<(), Refusal> {
    match caller.kind {
        CredentialKind::Password => Ok(()),
        CredentialKind::None => {
            Err(Refusal::not_applied(Code::Conflict, "authentication is off: no token is needed"))
        }
        _ => Err(Refusal::new(Code::PermissionDenied, "a token needs Basic credentials")),
    }
}

async fn change_with_body<B: Administration>(
    backend: &B,
    route: AuthRoute<'_>,
    body: &bytes::Bytes,
) -> Result<Change, Refusal> {
    let hash = |password| backend.authenticator().hash(password);
    Ok(match route {
        AuthRoute::Role(raw) => {
            let (name, (role, expected)) = (name_of(raw)?, auth_json::parse_role(body)?);
            Change::PutRole { name, role, expected }
        }
        AuthRoute::User(raw) => {
            let (name, user) = (name_of(raw)?, auth_json::parse_user(body)?);
            if let Some(keep) = user.keep_old {
                let password = match user.password.flatten() {
                    Some(new) => Some(backend.authenticator().hash_for(&name, new).await?),
                    None => None,
                };
                return Ok(Change::KeepOld { name, password, keep });
            }
            let password = match user.password {
                Some(Some(password)) => Some(Some(hash(password).await?)),
                other => other.map(|_| None),
            };
            Change::PutUser { name, password, roles: user.roles }
        }
        _ => Change::Enable(hash(auth_json::parse_password(body)?).await?),
    })
}

fn change_without_body(route: AuthRoute<'_>) -> Result<Option<Change>, Refusal> {
    let no_id = |_| Refusal::new(Code::InvalidArgument, "the id of a signing key is a number");
    Ok(Some(match route {
        AuthRoute::Disable => Change::Disable,
        AuthRoute::User(raw) => Change::DeleteUser(name_of(raw)?),
        AuthRoute::Role(raw) => Change::DeleteRole(name_of(raw)?),
        AuthRoute::Keys => Change::RotateKeys,
        AuthRoute::Key(raw) => Change::DeleteKey(raw.parse().map_err(no_id)?),
        _ => return Ok(None),
    }))
}

fn read(
    accounts: &Accounts,
    caller: &Caller,
    route: AuthRoute<'_>,
    uses: &OldUses,
) -> Result<Value, Refusal> {
    let user = |name: &str| Some(auth_json::user(name, accounts.users.get(name)?, uses));
    let role = |name: &str| Some(auth_json::role(name, &accounts.role(name)?));
    let absent = |what: &str, raw: &str| {
        let detail = format!("there is no {what} {}", query::shown(raw.as_bytes()));
        Refusal::new(Code::KeyNotFound, detail)
    };
    Ok(match route {
        AuthRoute::User(raw) => user(&name_of(raw)?).ok_or_else(|| absent("user", raw))?,
        AuthRoute::Role(raw) => role(&name_of(raw)?).ok_or_else(|| absent("role", raw))?,
        AuthRoute::Users => {
            let users: Vec<_> = accounts.users.keys().filter_map(|name| user(name)).collect();
            json!({"users": users, "revoked": accounts.revoked})
        }
        AuthRoute::Roles => {
            let names = [ROOT].into_iter().chain(accounts.roles.keys().map(String::as_str));
            json!({"roles": names.filter_map(role).collect::<Vec<_>>()})
        }
        AuthRoute::Keys => {
            let keys = accounts.keys.iter().filter(|(_, key)| key.expires > unix_seconds());
            json!({"keys": keys.map(|(id, key)| auth_json::key(*id, key)).collect::<Vec<_>>()})
        }
        _ => auth_json::caller(caller),
    })
}

fn name_of(raw: &str) -> Result<String, Refusal> {
    let name = percent::decode(raw).ok().and_then(|name| String::from_utf8(name.to_vec()).ok());
    let detail = "the name in the path is not percent-encoded UTF-8";
    name.ok_or_else(|| Refusal::new(Code::InvalidArgument, detail))
}
