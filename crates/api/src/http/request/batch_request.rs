//! The JSON of a batch or a transaction, parsed strictly: a member that is unknown, given twice, or of no use to its operation is
//! refused, since what a client meant by it would otherwise silently not happen. A member that is `null` is absent, unless it
//! is a condition. The checks of a transaction and the bounds of an increment are conditions too.
//!
//! Texts without escapes are not copied: keys and values are slices of the body.

use std::borrow::Cow;
use std::fmt;
use std::time::Duration;

use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use bytes::Bytes;
use ringfort_request::TXN_KEYS_MAX;
use ringfort_request::{Condition, Operation, Refusal};
use ringfort_types::Key;
use ringfort_types::limits::BATCH_OPERATIONS_MAX;
use serde::de::{Deserialize, Deserializer, Error, SeqAccess, Visitor};

use super::json_body;
use super::member::{Member, named};
use super::object::{Object, refuse_text};
use crate::http::routes::kv;
use crate::rules::operation::{
    check_ttl, check_value, condition_of, condition_of_existence, condition_of_value, refuse_key,
    step_of,
};
use crate::rules::outcome::invalid;
use crate::rules::{batch, streams, txn};

/// Base64 of requests: with padding or without.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// Parses the body of a batch into its operations and whether they are atomic.
pub(crate) fn parse(
    body: &Bytes,
    value_bytes_max: usize,
) -> Result<(Vec<Operation>, bool), Refusal> {
    let Object(request): Object<Request<'_>> = json_body::parse(body, "the body is not a batch")?;
    batch::check_count(request.ops.0.len())?;
    let operations = request.ops.parse(body, value_bytes_max)?;
    let atomic = request.atomic.map_or(Ok(false), |member| member.bool("atomic"))?;
    if atomic {
        batch::one_hash_tag(&operations)?;
    }
    Ok((operations, atomic))
}

/// Parses the body of a transaction into its checks, followed by its operations.
pub(crate) fn parse_txn(body: &Bytes, value_bytes_max: usize) -> Result<Vec<Operation>, Refusal> {
    let Object(TxnRequest { checks, ops }) =
        json_body::parse(body, "the body is not a transaction")?;
    let checks = checks.ok_or_else(|| {
        invalid("checks is null: if you want no checks, leave it out or write []")
    })?;
    let ops = ops.unwrap_or_default();
    txn::check_counts(checks.0.len(), ops.0.len())?;
    txn::join(checks.parse(body, value_bytes_max)?, ops.parse(body, value_bytes_max)?)
}

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct Request<'a> {
    #[serde(borrow)]
    ops: Operations<'a, false, BATCH_OPERATIONS_MAX>,
    #[serde(borrow)]
    atomic: Option<Member<'a>>,
}

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct TxnRequest<'a> {
    /// `None`: the member is `null`.
    #[serde(borrow, default = "no_checks")]
    checks: Option<Operations<'a, true, TXN_KEYS_MAX>>,
    #[serde(borrow)]
    ops: Option<Operations<'a, false, TXN_KEYS_MAX>>,
}

fn no_checks<T: Default>() -> Option<T> {
    T::default().into()
}

/// A list of operations or checks that is not read further than to `MAX`.
#[derive(Default)]
struct Operations<'a, const ARE_CHECKS: bool, const MAX: usize>(Vec<OperationMembers<'a>>);

const fn list_name(are_checks: bool) -> &'static str {
    if are_checks { "checks" } else { "ops" }
}

impl<const ARE_CHECKS: bool, const MAX: usize> Operations<'_, ARE_CHECKS, MAX> {
    fn parse(self, body: &Bytes, value_bytes_max: usize) -> Result<Vec<Operation>, Refusal> {
        let at = if ARE_CHECKS { txn::at_check } else { batch::at };
        let operations = self.0.into_iter().enumerate().map(|(position, members)| {
            let operation = OperationRequest::of(members, ARE_CHECKS, position)?;
            operation.check(body, value_bytes_max).map_err(|refusal| at(position, refusal))
        });
        operations.collect()
    }
}

impl<'de: 'a, 'a, const ARE_CHECKS: bool, const MAX: usize> Deserialize<'de>
    for Operations<'a, ARE_CHECKS, MAX>
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct ListVisitor<const MAX: usize>(&'static str);

        impl<'de, const MAX: usize> Visitor<'de> for ListVisitor<MAX> {
            type Value = Vec<OperationMembers<'de>>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "a list of 1 to {MAX} operations")
            }

            fn visit_str<E: Error>(self, _: &str) -> Result<Self::Value, E> {
                Err(refuse_text(&self))
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
                let mut operations = Vec::new();
                loop {
                    let position = operations.len();
                    let next = list.next_element();
                    let located =
                        |error| A::Error::custom(format_args!("{}[{position}]: {error}", self.0));
                    let Some(Object(operation)) = next.map_err(located)? else {
                        return Ok(operations);
                    };
                    if operations.len() == MAX {
                        return Err(A::Error::custom(format_args!("more than {MAX} operations")));
                    }
                    operations.push(operation);
                }
            }
        }
        deserializer.deserialize_any(ListVisitor::<MAX>(list_name(ARE_CHECKS))).map(Self)
    }
}

/// An operation as it stands: every member known, none twice, of whatever types.
#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct OperationMembers<'a> {
    #[serde(borrow)]
    op: Option<Member<'a>>,
    #[serde(borrow)]
    key: Option<Member<'a>>,
    #[serde(borrow)]
    key_b64: Option<Member<'a>>,
    #[serde(borrow)]
    value: Option<Member<'a>>,
    #[serde(borrow)]
    value_b64: Option<Member<'a>>,
    #[serde(borrow)]
    ttl: Option<Member<'a>>,
    #[serde(borrow)]
    ttl_ms: Option<Member<'a>>,
    #[serde(borrow)]
    delay: Option<Member<'a>>,
    #[serde(borrow, default, deserialize_with = "named")]
    if_version: Option<Member<'a>>,
    #[serde(borrow, default, deserialize_with = "named")]
    if_exists: Option<Member<'a>>,
    #[serde(borrow, default, deserialize_with = "named")]
    if_value: Option<Member<'a>>,
    #[serde(borrow, default, deserialize_with = "named")]
    if_value_b64: Option<Member<'a>>,
    #[serde(borrow)]
    by: Option<Member<'a>>,
    #[serde(borrow, default, deserialize_with = "named")]
    min: Option<Member<'a>>,
    #[serde(borrow, default, deserialize_with = "named")]
    max: Option<Member<'a>>,
}

impl OperationMembers<'_> {
    /// The name of a condition that is `null`. Encoders write that for the version or the value of an absent key.
    fn null_condition(&self) -> Option<&'static str> {
        let conditions = [
            ("if_version", &self.if_version),
            ("if_exists", &self.if_exists),
            ("if_value", &self.if_value),
            ("if_value_b64", &self.if_value_b64),
        ];
        conditions
            .iter()
            .find(|(_, given)| matches!(given, Some(Member::Null)))
            .map(|(name, _)| *name)
    }
}

#[derive(Clone, Copy)]
enum Kind {
    Get,
    Put,
    Delete,
    Increment,
    Expire,
    Publish,
    Append,
    Check,
}

/// An operation whose members are of the right types.
struct OperationRequest<'a> {
    op: Kind,
    key: Option<Cow<'a, str>>,
    key_b64: Option<Cow<'a, str>>,
    value: Option<Cow<'a, str>>,
    value_b64: Option<Cow<'a, str>>,
    ttl: Option<Cow<'a, str>>,
    ttl_ms: Option<u64>,
    delay: Option<Cow<'a, str>>,
    if_version: Option<u64>,
    if_exists: Option<bool>,
    if_value: Option<Cow<'a, str>>,
    if_value_b64: Option<Cow<'a, str>>,
    by: Option<i64>,
    min: Option<i64>,
    max: Option<i64>,
}

impl<'a> OperationRequest<'a> {
    /// Checks the types of the members of the operation at this position.
    fn of(members: OperationMembers<'a>, is_check: bool, position: usize) -> Result<Self, Refusal> {
        let list = list_name(is_check);
        if let Some(condition) = members.null_condition() {
            return Err(invalid(format!(
                "{list}[{position}].{condition} is null: write \"if_exists\":false to require that the key is absent, or leave \
                 {condition} out"
            )));
        }
        let text = |member: &str, given: Option<Member<'a>>| {
            given.map(|given| given.text(format_args!("{list}[{position}].{member}"))).transpose()
        };
        let kinds = [
            ("get", Kind::Get),
            ("put", Kind::Put),
            ("delete", Kind::Delete),
            ("increment", Kind::Increment),
            ("expire", Kind::Expire),
            ("publish", Kind::Publish),
            ("append", Kind::Append),
        ];
        let whole = |member: &str, given: Option<Member<'a>>| {
            given.map(|given| given.whole(format_args!("{list}[{position}].{member}"))).transpose()
        };
        let signed = |member: &str, given: Option<Member<'a>>| {
            given.map(|given| given.signed(format_args!("{list}[{position}].{member}"))).transpose()
        };
        let exists = |given: Member<'a>| given.bool(format_args!("{list}[{position}].if_exists"));
        Ok(Self {
            op: match (members.op, is_check) {
                (Some(op), false) => op.choice(format_args!("ops[{position}].op"), &kinds)?,
                (None, false) => return Err(invalid(format!("ops[{position}].op is missing"))),
                (None, true) => Kind::Check,
                (Some(_), true) => {
                    return Err(invalid(format!("checks[{position}]: a check has no op")));
                }
            },
            key: text("key", members.key)?,
            key_b64: text("key_b64", members.key_b64)?,
            value: text("value", members.value)?,
            value_b64: text("value_b64", members.value_b64)?,
            ttl: text("ttl", members.ttl)?,
            ttl_ms: whole("ttl_ms", members.ttl_ms)?,
            delay: text("delay", members.delay)?,
            if_version: whole("if_version", members.if_version)?,
            if_exists: members.if_exists.map(exists).transpose()?,
            if_value: text("if_value", members.if_value)?,
            if_value_b64: text("if_value_b64", members.if_value_b64)?,
            by: signed("by", members.by)?,
            min: signed("min", members.min)?,
            max: signed("max", members.max)?,
        })
    }
}

impl OperationRequest<'_> {
    fn check(self, body: &Bytes, value_bytes_max: usize) -> Result<Operation, Refusal> {
        let key = one_of("key", self.key, self.key_b64, body)?
            .ok_or_else(|| invalid("it names no key (key or key_b64)"))?;
        let key = Key::new(key).map_err(|error| refuse_key(&error))?;
        let value = one_of("value", self.value, self.value_b64, body)?;
        let if_value = one_of("if_value", self.if_value, self.if_value_b64, body)?;
        let has_condition = !matches!(self.op, Kind::Get | Kind::Publish | Kind::Append);
        let has_ttl = matches!(self.op, Kind::Put | Kind::Increment | Kind::Expire | Kind::Append);
        let has_step = matches!(self.op, Kind::Increment);
        for (member, is_given, has_meaning) in [
            ("value", value.is_some(), matches!(self.op, Kind::Put | Kind::Publish | Kind::Append)),
            ("ttl", self.ttl.is_some(), has_ttl),
            ("ttl_ms", self.ttl_ms.is_some(), has_ttl),
            ("delay", self.delay.is_some(), matches!(self.op, Kind::Append)),
            ("if_version", self.if_version.is_some(), has_condition),
            ("if_exists", self.if_exists.is_some(), has_condition),
            ("if_value", if_value.is_some(), has_condition),
            ("by", self.by.is_some(), has_step),
            ("min", self.min.is_some(), has_step),
            ("max", self.max.is_some(), has_step),
        ] {
            if is_given && !has_meaning {
                return Err(invalid(format!("{member} has no meaning for this operation")));
            }
        }
        let condition = one_condition(self.if_version, self.if_exists, if_value, value_bytes_max)?;
        let ttl = (self.ttl.as_deref(), self.ttl_ms);
        let needed = |by: &str| {
            let value =
                value.ok_or_else(|| invalid(format!("{by} needs a value (value or value_b64)")))?;
            check_value(&value, value_bytes_max).map(|()| value)
        };
        Ok(match self.op {
            Kind::Publish => Operation::Publish { key, value: needed("publish")? },
            Kind::Append => {
                let delay =
                    self.delay.map(|text| streams::parse_time(&text, "delay")).transpose()?;
                streams::append(key, needed("append")?, ttl_of(ttl)?, delay)?
            }
            Kind::Get => Operation::Get { key },
            Kind::Check if condition == Condition::Always => {
                return Err(invalid("it needs if_version, if_exists or if_value"));
            }
            Kind::Check => Operation::Check { key, condition },
            Kind::Delete => Operation::Delete { key, condition },
            Kind::Put => {
                let value = needed("a put")?;
                match ttl {
                    (Some("keep"), None) => Operation::PutKeepingTtl { key, value, condition },
                    _ => Operation::Put { key, value, ttl: ttl_of(ttl)?, condition },
                }
            }
            Kind::Increment => {
                let step = step_of(self.by, self.min, self.max)?;
                Operation::Increment { key, step, ttl: ttl_of(ttl)?, condition }
            }
            Kind::Expire => match ttl {
                (None, None) => {
                    return Err(invalid("expire needs ttl (a time, or none) or ttl_ms"));
                }
                (Some("none"), None) => Operation::Expire { key, ttl: None, condition },
                _ => Operation::Expire { key, ttl: ttl_of(ttl)?, condition },
            },
        })
    }
}

fn one_condition(
    if_version: Option<u64>,
    if_exists: Option<bool>,
    if_value: Option<Bytes>,
    value_bytes_max: usize,
) -> Result<Condition, Refusal> {
    match (if_version, if_exists, if_value) {
        (version, None, None) => condition_of(version),
        (None, Some(exists), None) => Ok(condition_of_existence(exists)),
        (None, None, Some(value)) => condition_of_value(&value, value_bytes_max),
        _ => Err(invalid("if_version, if_exists and if_value exclude each other")),
    }
}

/// The time to live of `ttl` or `ttl_ms`; both is an error.
fn ttl_of((text, ms): (Option<&str>, Option<u64>)) -> Result<Option<Duration>, Refusal> {
    match (text, ms) {
        (None, None) => Ok(None),
        (Some(text), None) => kv::parse_ttl(text, "ttl").map(Some),
        (None, Some(ms)) => check_ttl(Duration::from_millis(ms), "ttl_ms").map(Some),
        (Some(_), Some(_)) => Err(invalid("ttl and ttl_ms exclude each other")),
    }
}

/// The bytes of `name` or `name_b64`; both is an error.
pub(crate) fn one_of(
    name: &'static str,
    text: Option<Cow<'_, str>>,
    base64: Option<Cow<'_, str>>,
    body: &Bytes,
) -> Result<Option<Bytes>, Refusal> {
    match (text, base64) {
        (None, None) => Ok(None),
        (Some(Cow::Borrowed(text)), None) => Ok(Some(body.slice_ref(text.as_bytes()))),
        (Some(Cow::Owned(text)), None) => Ok(Some(text.into_bytes().into())),
        (None, Some(base64)) => match BASE64.decode(base64.as_bytes()) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(error) => Err(invalid(format!("{name}_b64 is not Base64: {error}"))),
        },
        (Some(_), Some(_)) => Err(invalid(format!("{name} and {name}_b64 exclude each other"))),
    }
}
