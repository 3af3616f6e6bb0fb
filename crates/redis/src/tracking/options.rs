//! The arguments of `CLIENT TRACKING` and `CLIENT CACHING`.

use std::collections::BTreeSet;
use std::ops::Bound::{Included, Unbounded};

use bytes::Bytes;
use ringfort_request::redis::keys::NAME_BYTES_MAX;

use crate::error::{Error, Result, shown};
use crate::number::integer;
use crate::reply::Reply;

const PREFIXES_MAX: usize = 1024;

/// Which keys a connection hears of.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// Those that it has read.
    #[default]
    Reads,
    /// Those that it has read after `CLIENT CACHING YES`.
    OptIn,
    /// Those that it has read, except after `CLIENT CACHING NO`.
    OptOut,
    /// All keys with its prefixes.
    Broadcast,
}

/// The tracking of one connection.
#[derive(Clone, Debug, Default)]
pub struct Options {
    pub mode: Mode,
    /// The id of the connection that gets the invalidations.
    pub redirect: Option<u64>,
    /// `NOLOOP`.
    pub(crate) skips_own_writes: bool,
    /// No prefix begins with another one.
    pub(super) prefixes: BTreeSet<Bytes>,
    /// Whether `CLIENT CACHING` has marked the next command or block.
    pub(crate) is_marked: bool,
}

impl Options {
    /// The options after `CLIENT TRACKING` with these arguments. `None`: tracking is off.
    ///
    /// # Errors
    /// The arguments are malformed, or contradict each other or the `present` options.
    pub fn parse(present: Option<&Self>, arguments: &[Bytes]) -> Result<Option<Self>> {
        let [switch, rest @ ..] = arguments else { return Err(Error::arity("client|tracking")) };
        let (mut new, mut prefixes, mut words) = (Self::default(), Vec::new(), rest.iter());
        let (mut broadcasts, mut opts_in, mut opts_out) = (false, false, false);
        while let Some(word) = words.next() {
            match &*shown(word).to_ascii_lowercase() {
                "bcast" => broadcasts = true,
                "optin" => opts_in = true,
                "optout" => opts_out = true,
                "noloop" => new.skips_own_writes = true,
                "prefix" => prefixes.push(words.next().ok_or(Error::SYNTAX)?),
                "redirect" => {
                    let id = integer(words.next().ok_or(Error::SYNTAX)?)?;
                    if new.redirect.replace(id.cast_unsigned()).is_some() {
                        return refuse("ERR A client can only redirect to a single other client");
                    }
                }
                _ => return Err(Error::SYNTAX),
            }
        }
        let was = |mode| present.is_some_and(|it| it.mode == mode);
        new.mode = match (broadcasts, opts_in, opts_out) {
            _ if switch.eq_ignore_ascii_case(b"off") => return Ok(None),
            _ if !switch.eq_ignore_ascii_case(b"on") => return Err(Error::SYNTAX),
            (false, ..) if !prefixes.is_empty() => {
                return refuse("ERR PREFIX option requires BCAST mode to be enabled");
            }
            _ if present.is_some() && was(Mode::Broadcast) != broadcasts => {
                return refuse(
                    "ERR You can't switch BCAST mode on/off before disabling tracking for this client, and then re-enabling it with a different mode.",
                );
            }
            (true, false, false) => Mode::Broadcast,
            (true, ..) => return refuse("ERR OPTIN and OPTOUT are not compatible with BCAST"),
            (_, true, true) => {
                return refuse("ERR You can't specify both OPTIN mode and OPTOUT mode");
            }
            _ if opts_in && was(Mode::OptOut) || opts_out && was(Mode::OptIn) => {
                return refuse(
                    "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and then re-enabling it with a different mode.",
                );
            }
            (_, true, _) => Mode::OptIn,
            (_, _, true) => Mode::OptOut,
            _ => Mode::Reads,
        };
        new.prefixes = present.map_or_default(|it| it.prefixes.clone());
        if broadcasts && prefixes.is_empty() {
            new.prefixes = BTreeSet::from([Bytes::new()]);
        }
        prefixes.into_iter().try_for_each(|prefix| new.add_prefix(prefix, present))?;
        Ok(Some(new))
    }

    fn add_prefix(&mut self, prefix: &[u8], present: Option<&Self>) -> Result<()> {
        if prefix.len() > NAME_BYTES_MAX || self.prefixes.len() >= PREFIXES_MAX {
            return Err(format!(
                "ERR a connection may track at most {PREFIXES_MAX} prefixes of at most {NAME_BYTES_MAX} bytes"
            )
            .into());
        }
        let before = self.prefixes.range::<[u8], _>((Unbounded, Included(prefix))).next_back();
        let after = self.prefixes.range::<[u8], _>((Included(prefix), Unbounded)).next();
        let overlaps = |it: &&Bytes| it.starts_with(prefix) || prefix.starts_with(it);
        if let Some(other) = before.into_iter().chain(after).find(overlaps) {
            let is_old = present.is_some_and(|it| it.prefixes.contains(other));
            return Err(format!(
                "ERR Prefix '{}' overlaps with {} prefix '{}'. Prefixes for a single client must not overlap.",
                shown(prefix),
                if is_old { "an existing" } else { "another provided" },
                shown(other)
            )
            .into());
        }
        // A slice would keep the whole input buffer alive.
        self.prefixes.insert(Bytes::copy_from_slice(prefix));
        Ok(())
    }

    /// Runs `CLIENT CACHING`. In a block, `NO` has no effect, because the block's earlier reads have to be tracked.
    ///
    /// # Errors
    /// The argument does not fit the mode.
    pub fn mark(present: Option<&mut Self>, arguments: &[Bytes], in_block: bool) -> Result<Reply> {
        let [answer] = arguments else { return Err(Error::arity("client|caching")) };
        let options = present.ok_or(Error::of(
            "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled",
        ))?;
        options.is_marked |= match (&*shown(answer).to_ascii_lowercase(), options.mode) {
            ("yes", Mode::OptIn) => true,
            ("no", Mode::OptOut) => !in_block,
            ("yes", _) => refuse(
                "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.",
            )?,
            ("no", _) => refuse(
                "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.",
            )?,
            _ => return Err(Error::SYNTAX),
        };
        Ok(Reply::OK)
    }

    /// Whether the keys that the next command or block reads are tracked.
    pub(crate) fn tracks_next(&self) -> bool {
        match self.mode {
            Mode::Reads | Mode::Broadcast => true,
            Mode::OptIn => self.is_marked,
            Mode::OptOut => !self.is_marked,
        }
    }

    /// The reply to `CLIENT GETREDIR`.
    #[must_use]
    pub fn redirection(present: Option<&Self>) -> i64 {
        present.map_or(-1, |it| it.redirect.unwrap_or(0).cast_signed())
    }

    /// The reply to `CLIENT TRACKINGINFO`.
    #[must_use]
    pub fn describe(present: Option<&Self>, is_broken: bool) -> Reply {
        let has = |mode| present.is_some_and(|it| it.mode == mode);
        let is_marked = present.is_some_and(|it| it.is_marked);
        let flags = [
            (if present.is_some() { "on" } else { "off" }, true),
            ("bcast", has(Mode::Broadcast)),
            ("optin", has(Mode::OptIn)),
            ("caching-yes", has(Mode::OptIn) && is_marked),
            ("optout", has(Mode::OptOut)),
            ("caching-no", has(Mode::OptOut) && is_marked),
            ("noloop", present.is_some_and(|it| it.skips_own_writes)),
            ("broken_redirect", is_broken),
        ];
        let flags = flags.into_iter().filter(|(_, is_set)| *is_set);
        let prefixes = present.into_iter().flat_map(|it| &it.prefixes).cloned();
        Reply::Map(vec![
            (Reply::bulk("flags"), Reply::Set(flags.map(|(it, _)| Reply::bulk(it)).collect())),
            (Reply::bulk("redirect"), Reply::Integer(Self::redirection(present))),
            (Reply::bulk("prefixes"), Reply::Array(prefixes.map(Reply::Bulk).collect())),
        ])
    }
}

fn refuse<T>(text: &'static str) -> Result<T> {
    Err(Error::of(text))
}
