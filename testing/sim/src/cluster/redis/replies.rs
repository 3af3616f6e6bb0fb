//! Decodes the replies that the tasks get, in both protocol versions.

/// A reply. Statuses, integers and bulk strings are all text, and none of them contains a line break here.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::cluster) enum Value<'a> {
    Text(&'a str),
    Error(&'a str),
    Null,
    Array(Vec<Value<'a>>),
}

impl<'a> Value<'a> {
    /// Takes the next reply from the lines of an output.
    pub(super) fn decode(lines: &mut std::str::Lines<'a>) -> Option<Self> {
        Some(match lines.next()?.split_at_checked(1)? {
            ("_", "") | ("$" | "*", "-1") => Self::Null,
            ("+" | ":" | ",", text) => Self::Text(text),
            ("-", text) => Self::Error(text),
            ("$", _) => Self::Text(lines.next()?),
            (kind @ ("*" | "~" | "%"), count) => {
                let count = count.parse::<usize>().ok()? * if kind == "%" { 2 } else { 1 };
                let elements = (0..count).map(|_| Self::decode(lines));
                Self::Array(elements.collect::<Option<_>>()?)
            }
            _ => return None,
        })
    }

    /// The [words](Self::words) of the last reply in an output.
    pub(in crate::cluster) fn last_of(output: &'a str) -> Option<String> {
        let mut lines = output.lines();
        std::iter::from_fn(|| Self::decode(&mut lines)).last().as_ref().map(Self::words)
    }

    /// The texts of the reply, separated by spaces. They are equal in both protocol versions.
    pub(super) fn words(&self) -> String {
        match self {
            Self::Text(text) => (*text).into(),
            Self::Error(text) => format!("-{text}"),
            Self::Null => "nil".into(),
            Self::Array(elements) => Vec::from_iter(elements.iter().map(Self::words)).join(" "),
        }
    }

    /// The code of the first error in the reply.
    pub(super) fn error_code(&self) -> Option<&'a str> {
        match self {
            Self::Error(text) => text.split(' ').next(),
            Self::Array(elements) => elements.iter().find_map(Self::error_code),
            Self::Text(_) | Self::Null => None,
        }
    }

    pub(super) fn is_killed(&self) -> bool {
        matches!(self, Self::Error(text) if ["ERR Script killed", "EXECABORT Transaction killed"].iter().any(|it| text.starts_with(it)))
    }

    /// The value of a counter. A missing counter is 0.
    pub(super) fn number(&self) -> Option<u64> {
        match self {
            Self::Text(text) => text.parse().ok(),
            Self::Null => Some(0),
            Self::Error(_) | Self::Array(_) => None,
        }
    }
}
