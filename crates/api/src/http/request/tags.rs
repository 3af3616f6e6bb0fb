//! Entity tags: the lists in `If-Match` and `If-None-Match` (RFC 9110, sections 8.8.3 and 13.1).
//!
//! A tag of this server is a version in quotes, `"17"`. A tag that is written any other way was never given out here: it is legal and
//! matches nothing.
//!
//! Proxies that compress an answer make its tag weak: `W/"17"`. `If-None-Match` takes it for `"17"`, `If-Match` does not.

use std::collections::BTreeSet;

use http::HeaderValue;
use ringfort_request::{Code, Condition, Refusal};
use ringfort_types::Version;
use ringfort_types::limits::VERSION_MAX;

/// One of the two headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Field {
    /// `If-Match`: strong comparison, weak tags match nothing.
    IfMatch,
    /// `If-None-Match`: weak comparison, a weak tag equals the strong one.
    IfNoneMatch,
}

impl Field {
    fn name(self) -> &'static str {
        match self {
            Self::IfMatch => "If-Match",
            Self::IfNoneMatch => "If-None-Match",
        }
    }
}

/// What one of the two headers asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Tags {
    /// `*`.
    Any,
    /// The versions of those tags of the list that can match.
    Versions(Vec<Version>),
}

impl Tags {
    /// Whether a key at this version matches.
    pub(crate) fn matches(&self, version: Version) -> bool {
        match self {
            Self::Any => version != Version::ABSENT,
            Self::Versions(versions) => versions.contains(&version),
        }
    }

    /// Adds one header line to what earlier lines of the same header said.
    pub(crate) fn add_line(
        earlier: Option<Self>,
        field: Field,
        line: &HeaderValue,
    ) -> Result<Self, Refusal> {
        let parsed = parse(line.as_bytes(), field).ok_or_else(|| malformed(field))?;
        match (earlier, parsed) {
            (None, parsed) => Ok(parsed),
            (Some(Self::Versions(mut all)), Self::Versions(more)) => {
                all.extend(more);
                Ok(Self::Versions(all))
            }
            (Some(_), _) => Err(malformed(field)),
        }
    }
}

/// Whether a line has a weak tag.
pub(crate) fn has_weak(line: &HeaderValue) -> bool {
    line.as_bytes().windows(3).any(|window| window == b"W/\"")
}

/// The condition of a write with these headers. Where both are given, both must hold (RFC 9110, section 13.2.2).
pub(crate) fn condition(if_match: Option<Tags>, if_none_match: Option<Tags>) -> Condition {
    match (if_match, if_none_match) {
        (None, None) => Condition::Always,
        (Some(Tags::Any), None) => Condition::Exists,
        (Some(Tags::Versions(versions)), None) => Condition::VersionIn(versions.into()),
        (None, Some(Tags::Any)) => Condition::Absent,
        (None, Some(Tags::Versions(versions))) => Condition::VersionNotIn(versions.into()),
        // The key exists and does not exist: never.
        (Some(_), Some(Tags::Any)) => Condition::VersionIn(Box::default()),
        (Some(Tags::Any), Some(Tags::Versions(excluded))) => {
            // An absent key has the version 0, so this excludes it.
            Condition::VersionNotIn([vec![Version::ABSENT], excluded].concat().into())
        }
        (Some(Tags::Versions(mut versions)), Some(Tags::Versions(excluded))) => {
            // A set: both lists may have thousands of versions.
            let excluded: BTreeSet<_> = excluded.into_iter().collect();
            versions.retain(|version| !excluded.contains(version));
            Condition::VersionIn(versions.into())
        }
    }
}

fn malformed(field: Field) -> Refusal {
    let name = field.name();
    let detail = format!("{name} is neither * nor a list of entity tags such as \"17\"");
    Refusal::new(Code::InvalidArgument, detail)
}

fn parse(line: &[u8], field: Field) -> Option<Tags> {
    let mut rest = line.trim_ascii();
    if rest == b"*" {
        return Some(Tags::Any);
    }
    let mut versions = Vec::new();
    let mut seen = false;
    loop {
        // Empty elements between commas are legal in a list.
        while let [b',' | b' ' | b'\t', after @ ..] = rest {
            rest = after;
        }
        if rest.is_empty() {
            return seen.then_some(Tags::Versions(versions));
        }
        let weak = rest.starts_with(b"W/");
        rest = rest.strip_prefix(b"W/").unwrap_or(rest).strip_prefix(b"\"")?;
        let end = rest.iter().position(|byte| *byte == b'"')?;
        let (opaque, after) = (&rest[..end], &rest[end + 1..]);
        if !opaque.iter().all(|byte| matches!(byte, 0x21 | 0x23..=0x7e | 0x80..)) {
            return None;
        }
        seen = true;
        if !weak || field == Field::IfNoneMatch {
            versions.extend(version_of(opaque));
        }
        rest = after.trim_ascii_start();
        if !rest.is_empty() && !rest.starts_with(b",") {
            return None;
        }
    }
}

/// The version that we would have written as this tag.
fn version_of(opaque: &[u8]) -> Option<Version> {
    if opaque.len() > 16 || !matches!(opaque.first(), Some(b'1'..=b'9')) {
        return None;
    }
    let number = opaque.iter().try_fold(0_u64, |sum, byte| {
        byte.is_ascii_digit().then(|| sum * 10 + u64::from(byte - b'0'))
    })?;
    (number <= VERSION_MAX).then_some(Version(number))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn versions(all: &[u64]) -> Option<Tags> {
        Some(Tags::Versions(all.iter().copied().map(Version).collect()))
    }

    #[test]
    fn lists_and_strange_tags() {
        for (line, parsed) in [
            ("*", Some(Tags::Any)),
            (" * ", Some(Tags::Any)),
            ("\"17\"", versions(&[17])),
            ("\"17\", \"18\" ,\"19\"", versions(&[17, 18, 19])),
            (",,\"17\",,", versions(&[17])),
            ("\"0\"", versions(&[])),
            ("\"017\"", versions(&[])),
            ("\"\"", versions(&[])),
            ("\"abc\"", versions(&[])),
            ("\"9007199254740991\"", versions(&[9_007_199_254_740_991])),
            ("\"9007199254740992\"", versions(&[])),
            ("\"99999999999999999999999999\"", versions(&[])),
            ("", None),
            (",", None),
            ("17", None),
            ("\"17", None),
            ("\"17\" \"18\"", None),
            ("\"1 7\"", None),
            ("w/\"17\"", None),
            ("*, \"17\"", None),
            ("\"17\", *", None),
        ] {
            for field in [Field::IfMatch, Field::IfNoneMatch] {
                assert_eq!(parse(line.as_bytes(), field), parsed, "{line}");
            }
        }
    }

    #[test]
    fn a_weak_tag_counts_in_if_none_match_only() {
        let line = b"W/\"17\", \"18\", W/\"x\"";
        assert_eq!(parse(line, Field::IfMatch), versions(&[18]));
        assert_eq!(parse(line, Field::IfNoneMatch), versions(&[17, 18]));
    }

    #[test]
    fn two_headers_are_one_condition() {
        let lists = [&[][..], &[1], &[2], &[1, 2], &[2, 1, 3]];
        let tags = || lists.iter().map(|list| versions(list)).chain([None, Some(Tags::Any)]);
        for (if_match, if_none_match) in
            tags().flat_map(|one| tags().map(move |two| (one.clone(), two)))
        {
            let condition = condition(if_match.clone(), if_none_match.clone());
            for current in (0..5).map(Version) {
                let expected = if_match.as_ref().is_none_or(|tags| tags.matches(current))
                    && if_none_match.as_ref().is_none_or(|tags| !tags.matches(current));
                let case = format!("{if_match:?}, {if_none_match:?}: {condition:?} at {current}");
                assert_eq!(condition.holds(current), expected, "{case}");
            }
        }
    }

    #[test]
    fn lines_add_up_but_not_with_a_star() {
        let line = |text| HeaderValue::from_str(text).unwrap();
        let first = Tags::add_line(None, Field::IfMatch, &line("\"1\"")).unwrap();
        let both = Tags::add_line(Some(first.clone()), Field::IfMatch, &line("\"2\"")).unwrap();
        assert_eq!(Some(both), versions(&[1, 2]));
        assert!(Tags::add_line(Some(first), Field::IfMatch, &line("*")).is_err());
        assert!(Tags::add_line(Some(Tags::Any), Field::IfMatch, &line("*")).is_err());
    }
}
