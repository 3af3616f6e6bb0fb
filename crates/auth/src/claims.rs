//! What a JWT of an identity provider says, and whether it is a credential.
//!
//! A provider signs other kinds of JWT with the same keys, issuer and audience: logout tokens, security events, refresh tokens. They
//! differ in the header `typ` or in their claims (RFC 8725, sections 3.11 and 3.12). RFC 9068 demands `at+jwt`, but most providers
//! send `JWT` or nothing, so those are accepted too.

use std::time::Duration;

use ringfort_request::Refusal;
use serde_json::Value;

use crate::accounts::EXTERNAL;
use crate::change::is_name;
use crate::credentials::unauthenticated;

/// A message shows this many bytes of a value.
const SHOWN_BYTES_MAX: usize = 200;
/// The claims in which providers declare the kind of a token.
const KIND_CLAIMS: [&str; 3] = ["typ", "token_use", "token_type"];
/// The kinds in those claims that are no credentials.
const OTHER_KINDS: [&str; 4] = ["refresh", "refresh_token", "offline", "logout"];

/// What a valid JWT says.
pub(crate) struct Subject {
    /// `jwt:SUBJECT`.
    pub(crate) name: String,
    /// `None`: it has no such claim.
    pub(crate) roles: Option<Vec<String>>,
    /// In Unix seconds.
    pub(crate) expires: u64,
}

/// Checks the header `typ`. It is a media type, so its case and the prefix `application/` do not count (RFC 7515, section 4.1.9).
pub(crate) fn check_type(declared: Option<&str>, accepted: &[String]) -> Result<(), Refusal> {
    let plain =
        |name: &str| name.to_ascii_lowercase().trim_start_matches("application/").to_owned();
    match declared.filter(|name| !name.is_empty()) {
        Some(name) if !accepted.iter().any(|one| plain(one) == plain(name)) => {
            Err(unauthenticated(format!(
                "the token has the type {}, which is not in security.jwt_types: send an access token",
                shown(&name.into())
            )))
        }
        _ => Ok(()),
    }
}

/// Checks who has issued a token, and for whom. The audit log has the refusal, with both values.
pub(crate) fn check_parties(claims: &Value, issuer: &str, audience: &str) -> Result<(), Refusal> {
    let (iss, aud) = (&claims["iss"], &claims["aud"]);
    let (what, found, expected) = if iss != issuer {
        ("issuer", iss, issuer)
    } else if aud != audience
        && !aud.as_array().is_some_and(|all| all.iter().any(|one| one == audience))
    {
        ("audience", aud, audience)
    } else {
        return Ok(());
    };
    Err(unauthenticated(format!(
        "the token has another {what} than security.jwt_{what}: {} instead of {expected:?}",
        shown(found)
    )))
}

/// Reads the claims of a token with a valid signature.
pub(crate) fn subject(claims: &Value, roles_claim: &str) -> Result<Subject, Refusal> {
    if let Some(claim) = other_kind(claims) {
        return Err(unauthenticated(format!(
            "the claim {claim} shows that the token is no credential: send an access token"
        )));
    }
    let subject = claims["sub"].as_str().filter(|subject| !subject.is_empty());
    // Every accepted subject can be revoked by its name.
    let name = subject.map(|subject| format!("{EXTERNAL}{subject}")).filter(|name| is_name(name));
    let name = name.ok_or_else(|| invalid("sub"))?;
    let expires = claims["exp"].as_f64().and_then(|time| Duration::try_from_secs_f64(time).ok());
    let expires = expires.ok_or_else(|| invalid("exp"))?.as_secs();
    Ok(Subject { name, roles: roles(claims, roles_claim)?, expires })
}

/// A value for a message: JSON, and short.
pub(crate) fn shown(value: &Value) -> String {
    let mut text = value.to_string();
    text.truncate(text.floor_char_boundary(SHOWN_BYTES_MAX));
    text
}

/// The claim that declares another kind of token. The events of RFC 8417, which include logouts, are named by URIs.
fn other_kind(claims: &Value) -> Option<&'static str> {
    let events = claims["events"].as_object();
    if events.is_some_and(|events| events.keys().any(|name| name.contains(':'))) {
        return Some("events");
    }
    let is_other = |kind: &str| OTHER_KINDS.iter().any(|other| other.eq_ignore_ascii_case(kind));
    KIND_CLAIMS.into_iter().find(|claim| claims[*claim].as_str().is_some_and(is_other))
}

fn roles(claims: &Value, claim: &str) -> Result<Option<Vec<String>>, Refusal> {
    // RFC 8693, section 4.2. In any other claim, a space is a part of the role's name.
    let is_scope = matches!(claim.rsplit('.').next(), Some("scope" | "scp"));
    Ok(Some(match claims.get(claim).or_else(|| nested(claims, claim)) {
        None | Some(Value::Null) => return Ok(None),
        Some(Value::String(all)) if is_scope => all.split_whitespace().map(String::from).collect(),
        Some(Value::String(role)) => vec![role.clone()],
        Some(Value::Object(all)) => {
            let held = all.iter().filter(|(_, value)| is_granted(value));
            held.map(|(role, _)| role.clone()).collect()
        }
        Some(all) => serde_json::from_value(all.clone()).map_err(|_| {
            let forms = "it must be a list of strings, a string, or an object";
            unauthenticated(format!("the token has no valid claim {claim}: {forms}"))
        })?,
    }))
}

/// Whether the value of a role in an object grants it.
fn is_granted(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(is_granted) => *is_granted,
        Value::Number(number) => number.as_f64() != Some(0.0),
        Value::String(text) => !text.is_empty() && !text.eq_ignore_ascii_case("false"),
        Value::Array(list) => !list.is_empty(),
        Value::Object(_) => true,
    }
}

/// Follows a path. A dot separates two names or is a part of one; shorter names are tried first.
fn nested<'a>(outer: &'a Value, path: &str) -> Option<&'a Value> {
    let mut dots = path.match_indices('.').map(|(dot, _)| dot);
    dots.find_map(|dot| nested(outer.get(&path[..dot])?, &path[dot + 1..]))
        .or_else(|| outer.get(path))
}

fn invalid(claim: &str) -> Refusal {
    unauthenticated(format!("the token has no valid claim {claim}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn roles_are_found_in_the_forms_of_real_providers() {
        let claims = json!({
            "resource_access": {"store.example.org": {"roles": ["a"]}, "store": {"roles": ["b"]}},
            "https://example.org/app": {"roles": "one role"},
            "scope": "openid  app",
            "urn:project:roles": {"a": {"17": "example.org"}, "b": true, "c": false, "d": null},
            "flags": {"a": "False", "b": 0, "c": [], "d": "", "e": 1},
            "none": null,
            "empty": [],
            "number": 1,
        });
        for (claim, expected) in [
            ("resource_access.store.example.org.roles", json!(["a"])),
            ("resource_access.store.roles", json!(["b"])),
            ("https://example.org/app.roles", json!(["one role"])),
            ("scope", json!(["openid", "app"])),
            ("urn:project:roles", json!(["a", "b"])),
            ("flags", json!(["e"])),
            ("empty", json!([])),
            ("none", Value::Null),
            ("none.roles", Value::Null),
            ("resource_access.example.org.roles", Value::Null),
        ] {
            assert_eq!(json!(roles(&claims, claim).unwrap()), expected, "{claim}");
        }
        assert!(roles(&claims, "number").is_err());
    }

    #[test]
    fn other_kinds_of_token_are_recognised() {
        let accepted = ["JWT".to_owned(), "at+jwt".to_owned()];
        for name in [None, Some("jwt"), Some("Application/AT+JWT")] {
            assert!(check_type(name, &accepted).is_ok(), "{name:?}");
        }
        for name in ["logout+jwt", "application/secevent+jwt", "dpop+jwt"] {
            assert!(check_type(Some(name), &accepted).unwrap_err().detail.contains(name));
        }
        let logout = json!({"http://schemas.openid.net/event/backchannel-logout": {}});
        for (claims, expected) in [
            (json!({"events": logout}), Some("events")),
            (json!({"typ": "Refresh"}), Some("typ")),
            (json!({"typ": "Bearer", "token_use": "id", "events": {"seen": 3}}), None),
        ] {
            assert_eq!(other_kind(&claims), expected, "{claims}");
        }
    }
}
