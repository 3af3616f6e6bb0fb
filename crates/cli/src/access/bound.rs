//! Sources whose credentials belong to their own endpoints: `RINGFORT_URL` and the profile.

use std::time::Duration;

use ringfort_client::Endpoint;

use super::source::Source;
use crate::exit::{Failure, WHY_WITHHELD};

/// Settings, and the endpoints for which they are.
#[derive(Default)]
pub(super) struct Bound {
    /// What messages call the source.
    pub(super) name: String,
    /// Empty: the source names none, so its credentials are for the default endpoint.
    pub(super) endpoints: Vec<Endpoint>,
    pub(super) source: Source,
    pub(super) timeout: Option<Duration>,
}

impl Bound {
    /// Whether each wanted endpoint is one of its own, and has TLS if its own has. `all` has the settings that choose the schemes.
    pub(super) fn covers(&self, wanted: &[Endpoint], all: &Source) -> bool {
        let own = all.complete(&self.endpoints);
        all.complete(wanted).iter().all(|wanted| {
            own.iter().any(|own| is_same_server(own, wanted) && (wanted.is_tls() || !own.is_tls()))
        })
    }

    /// Records that its credentials are not sent to the wanted endpoints.
    pub(super) fn note_withheld(&self, wanted: &[Endpoint]) {
        WHY_WITHHELD.get_or_init(|| {
            format!(
                "The credentials of {} are only for {}, so they were not sent to {}. Give credentials with --user and --password-file, \
                 --token-file, or --cert and --key.",
                self.name,
                list(&self.source.complete(&self.endpoints)),
                authorities(wanted),
            )
        });
    }

    /// Refuses if another source names other endpoints. A list that is a part of the other list names the same cluster.
    pub(super) fn agree(&self, name: &str, other: &[Endpoint]) -> Result<(), Failure> {
        let is_within = |part: &[Endpoint], all: &[Endpoint]| {
            part.iter().all(|one| all.iter().any(|known| is_same_server(one, known)))
        };
        if is_within(&self.endpoints, other) || is_within(other, &self.endpoints) {
            return Ok(());
        }
        Err(Failure::usage(format_args!(
            "{} names {}, but {name} names {}: choose the cluster with --endpoint, or remove one of the two settings",
            self.name,
            authorities(&self.endpoints),
            authorities(other),
        )))
    }
}

/// The endpoints for a message.
pub(super) fn list(endpoints: &[Endpoint]) -> String {
    Vec::from_iter(endpoints.iter().map(Endpoint::to_string)).join(", ")
}

/// The same, with only the schemes that were written.
fn authorities(endpoints: &[Endpoint]) -> String {
    let written = |it: &Endpoint| if it.has_scheme() { it.to_string() } else { it.authority() };
    Vec::from_iter(endpoints.iter().map(written)).join(", ")
}

fn is_same_server(one: &Endpoint, other: &Endpoint) -> bool {
    one.host().eq_ignore_ascii_case(other.host()) && one.port() == other.port()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoints(list: &str) -> Vec<Endpoint> {
        list.split_whitespace().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn credentials_are_for_the_same_servers_with_no_less_protection() {
        let user = Source { user: Some("ada".into()), ..Source::default() };
        for (own, wanted, expected) in [
            ("https://a https://b", "B", true),
            ("a", "https://a:7400", true),
            ("http://a", "https://a", true),
            ("https://a", "http://a", false),
            ("a", "http://a", false),
            ("a", "a:7401", false),
            ("a", "a c", false),
            ("", "127.0.0.1", true),
            ("", "a", false),
        ] {
            let bound = Bound { endpoints: endpoints(own), ..Bound::default() };
            assert_eq!(bound.covers(&endpoints(wanted), &user), expected, "{own} and {wanted}");
        }
    }

    #[test]
    fn sources_agree_if_one_has_all_endpoints_of_the_other() {
        let bound = Bound { endpoints: endpoints("a b"), ..Bound::default() };
        for (other, expected) in [("", true), ("b", true), ("b c a", true), ("a c", false)] {
            assert_eq!(bound.agree("", &endpoints(other)).is_ok(), expected, "{other}");
        }
    }
}
