//! Users, roles, keys and receipts as JSON.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use ringfort_auth::{Caller, Grant, Password, PublicKey, Receipt, Role, User, Verb, unix_seconds};
use ringfort_request::Refusal;
use ringfort_types::NodeId;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};

use crate::http::request::json_body;
use crate::http::request::member::Member;
use crate::http::request::object::Object;
use crate::rules::outcome::invalid;

/// The body of `PUT /v1/auth/users/{name}`. `None`: the member is omitted.
pub(crate) struct UserChange {
    pub(crate) password: Option<Option<Password>>,
    pub(crate) roles: Option<Vec<String>>,
    pub(crate) keep_old: Option<Duration>,
}

pub(crate) fn parse_user(body: &Bytes) -> Result<UserChange, Refusal> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Given {
        #[serde(default, deserialize_with = "present")]
        password: Option<Option<String>>,
        roles: Option<Vec<String>>,
        keep_old_ms: Option<u64>,
    }

    let given: Given = parse_secret(body, r#"{"password":"…","roles":["…"]}"#)?;
    let password = given.password.map(|text| text.map(Password::new).transpose()).transpose()?;
    let keep_old = given.keep_old_ms.map(Duration::from_millis);
    if keep_old.is_some() && (given.roles.is_some() || matches!(password, Some(None))) {
        return Err(invalid(
            "keep_old_ms cannot be combined with roles, or with a password of null",
        ));
    }
    Ok(UserChange { password, roles: given.roles, keep_old })
}

/// Tells `null` from an omitted member. It removes a password, and is no condition.
fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    given: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(given).map(Some)
}

pub(crate) fn parse_password(body: &Bytes) -> Result<Password, Refusal> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Given {
        password: String,
    }

    Password::new(parse_secret::<Given>(body, r#"{"password":"…"}"#)?.password)
}

/// Parses a body with a password. Refusals are logged, so they quote nothing of it.
fn parse_secret<'a, T: Deserialize<'a>>(body: &'a Bytes, form: &str) -> Result<T, Refusal> {
    json_body::parse::<IgnoredAny>(body, "the body is not JSON")?;
    serde_json::from_slice(body).map(|Object(given)| given).map_err(|error| {
        let (line, column) = (error.line(), error.column());
        invalid(format!("the body does not have the form {form}: see line {line}, column {column}"))
    })
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GivenGrant<'a> {
    prefix: Option<String>,
    prefix_b64: Option<String>,
    #[serde(borrow)]
    allow: Vec<Member<'a>>,
}

/// The new role, and the role of the condition `if_grants`.
pub(crate) fn parse_role(body: &Bytes) -> Result<(Role, Option<Role>), Refusal> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Given<'a> {
        #[serde(borrow)]
        grants: Vec<Object<GivenGrant<'a>>>,
        #[serde(borrow, default, deserialize_with = "present")]
        if_grants: Option<Vec<Object<GivenGrant<'a>>>>,
    }

    let Object(Given { grants, if_grants }) = json_body::parse(body, "the body is not a role")?;
    Ok((role_of(grants)?, if_grants.map(role_of).transpose()?))
}

fn role_of(grants: Vec<Object<GivenGrant<'_>>>) -> Result<Role, Refusal> {
    let grants = grants.into_iter().map(|Object(given)| parse_grant(given));
    Ok(Role { grants: grants.collect::<Result<_, _>>()? })
}

fn parse_grant(given: GivenGrant<'_>) -> Result<Grant, Refusal> {
    let prefix = match (given.prefix, given.prefix_b64) {
        (text, None) => text.map(String::into_bytes),
        (None, Some(encoded)) => {
            Some(STANDARD.decode(encoded).map_err(|_| invalid("prefix_b64 is not Base64"))?)
        }
        (Some(_), Some(_)) => return Err(invalid("a grant has prefix or prefix_b64, not both")),
    };
    let names = Verb::ALL.map(|verb| (verb.as_str(), verb));
    let verbs = given.allow.into_iter().map(|verb| verb.choice("a verb in allow", &names));
    Ok(Grant::new(prefix.map(Bytes::from), verbs.collect::<Result<Vec<_>, _>>()?))
}

pub(crate) fn caller(caller: &Caller) -> Value {
    json!({
        "name": caller.principal.as_str(),
        "kind": caller.kind.as_str(),
        "roles": caller.roles[..],
        "grants": grants(caller.rights.grants()),
    })
}

/// The use of old passwords in the whole cluster.
#[derive(Default)]
pub(crate) struct OldUses {
    /// The seconds since the last use, by the serial number of the password.
    pub(crate) idle_seconds: BTreeMap<u64, u64>,
    /// The nodes that did not answer.
    pub(crate) unreachable: Vec<String>,
}

pub(crate) fn user(name: &str, user: &User, uses: &OldUses) -> Value {
    let mut document =
        json!({"name": name, "roles": user.roles, "has_password": user.password.is_some()});
    if let Some(old) = user.old_password(unix_seconds()) {
        document["old_password"] = json!({
            "expires": old.expires,
            "idle_seconds": uses.idle_seconds.get(&old.serial),
            "unreachable": uses.unreachable,
        });
    }
    document
}

pub(crate) fn role(name: &str, role: &Role) -> Value {
    json!({"name": name, "grants": grants(&role.grants)})
}

pub(crate) fn key(id: u64, key: &PublicKey) -> Value {
    json!({"id": id, "node": key.node, "signs": key.signs, "expires": key.expires})
}

pub(crate) fn receipt(receipt: &Receipt, is_delete: bool) -> Value {
    let names = |nodes: &[NodeId]| nodes.iter().map(NodeId::as_str).collect::<Value>();
    let mut document = json!({
        "changed": receipt.changed,
        "epoch": receipt.epoch.0,
        "enforced": names(&receipt.enforced),
        "unreachable": names(&receipt.unreachable),
        "unreachable_within_ms": receipt.unreachable_within.as_millis(),
    });
    let lacking = [
        ("mirror_lacking", &receipt.mirror_lacking),
        ("primary_lacking", &receipt.primary_lacking),
    ];
    for (member, addresses) in lacking.into_iter().filter(|(_, addresses)| !addresses.is_empty()) {
        document[member] = addresses.clone().into();
    }
    if is_delete {
        document["deleted"] = receipt.changed.into();
    }
    document
}

fn grants(grants: &[Grant]) -> Value {
    let document = |grant: &Grant| {
        let allow: Vec<_> = grant.verbs().map(Verb::as_str).collect();
        match grant.prefix.as_deref().map(|prefix| (prefix, str::from_utf8(prefix))) {
            None => json!({"allow": allow}),
            Some((_, Ok(text))) => json!({"prefix": text, "allow": allow}),
            Some((bytes, Err(_))) => json!({"prefix_b64": STANDARD.encode(bytes), "allow": allow}),
        }
    };
    grants.iter().map(document).collect()
}
