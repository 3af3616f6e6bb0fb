//! The address of a server.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::net::IpAddr;
use std::str::FromStr;
use std::sync::Arc;

/// The default client port of a node.
const PORT_DEFAULT: u16 = 7400;

/// The address of a server: `http://host:port` or `https://host:port`. The host name is resolved for each connection.
///
/// For an endpoint without a scheme, the client chooses `https` if it has [TLS settings](crate::Tls), or if it has credentials and not all
/// its endpoints are loopback. So credentials cross a network unencrypted only if you have written `http://`.
#[derive(Clone, Debug)]
pub struct Endpoint {
    /// An IPv6 address has no brackets here.
    host: Arc<str>,
    port: u16,
    /// `None`: it has no scheme, and counts as `http` until [`Endpoint::choose_schemes`] decides otherwise.
    is_tls: Option<bool>,
}

/// A text is not a valid endpoint.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("endpoint {text:?}: {reason}; an endpoint looks like http://127.0.0.1:7400")]
pub struct EndpointError {
    text: String,
    reason: &'static str,
}

impl Endpoint {
    /// Creates an endpoint without a scheme. The host is a name or an address; IPv6 addresses have no brackets.
    #[must_use]
    pub fn new(host: impl Into<String>, port: u16) -> Self {
        Self { host: host.into().into(), port, is_tls: None }
    }

    /// The same address with `https`, or with `http`.
    #[must_use]
    pub fn with_tls(self, is_tls: bool) -> Self {
        Self { is_tls: Some(is_tls), ..self }
    }

    /// The same address with the scheme of another endpoint, or without a scheme if that endpoint lacks one. Use it for addresses that a
    /// cluster advertises.
    #[doc(hidden)]
    #[must_use]
    pub fn with_scheme_of(self, other: &Self) -> Self {
        Self { is_tls: other.is_tls, ..self }
    }

    /// Applies the rule of [`Endpoint`] to those endpoints of one cluster that have no scheme. A scheme that is written once counts for
    /// the whole list. An endpoint that needs no TLS stays without a scheme, so that it never passes for a written `http://`.
    #[doc(hidden)]
    #[must_use]
    pub fn choose_schemes(endpoints: &[Self], has_tls: bool, has_credentials: bool) -> Vec<Self> {
        let needs_tls = has_tls || has_credentials && !endpoints.iter().all(Self::is_loopback);
        let written = endpoints.iter().filter_map(|endpoint| endpoint.is_tls).max();
        let chosen = written.or(needs_tls.then_some(true));
        endpoints.iter().map(|it| Self { is_tls: it.is_tls.or(chosen), ..it.clone() }).collect()
    }

    /// Whether the scheme was written or chosen.
    #[doc(hidden)]
    #[must_use]
    pub fn has_scheme(&self) -> bool {
        self.is_tls.is_some()
    }

    /// Whether the host is `localhost`, an address in 127.0.0.0/8, or `::1`.
    #[must_use]
    pub fn is_loopback(&self) -> bool {
        self.host.eq_ignore_ascii_case("localhost")
            || self.host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
    }

    /// Whether the scheme is `https`.
    #[must_use]
    pub fn is_tls(&self) -> bool {
        self.is_tls == Some(true)
    }

    /// The host. IPv6 addresses have no brackets.
    #[must_use]
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// `host:port`, as in a `Host` header.
    #[must_use]
    pub fn authority(&self) -> String {
        if self.host.contains(':') {
            format!("[{}]:{}", self.host, self.port)
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }
}

/// An endpoint without a scheme equals the same address with `http`.
impl PartialEq for Endpoint {
    fn eq(&self, other: &Self) -> bool {
        (&self.host, self.port, self.is_tls()) == (&other.host, other.port, other.is_tls())
    }
}

impl Eq for Endpoint {}

impl Hash for Endpoint {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.host, self.port, self.is_tls()).hash(state);
    }
}

impl Default for Endpoint {
    fn default() -> Self {
        Self::new("127.0.0.1", PORT_DEFAULT)
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_tls() { "https" } else { "http" };
        write!(f, "{scheme}://{}", self.authority())
    }
}

impl From<std::net::SocketAddr> for Endpoint {
    fn from(address: std::net::SocketAddr) -> Self {
        Self::new(address.ip().to_string(), address.port())
    }
}

impl FromStr for Endpoint {
    type Err = EndpointError;

    fn from_str(text: &str) -> Result<Self, EndpointError> {
        parse(text).map_err(|reason| EndpointError { text: without_secrets(text), reason })
    }
}

/// The text for an error, without the parts of a URL that may contain a password or a token.
fn without_secrets(text: &str) -> String {
    let shown = match (text.rfind('@'), text.find(['?', '#'])) {
        (None, None) => text.to_owned(),
        (Some(at), None) => format!("…{}", &text[at..]),
        (None, Some(query)) => format!("{}…", &text[..=query]),
        (Some(_), Some(_)) => "…".to_owned(),
    };
    shown.chars().take(200).collect()
}

fn parse(text: &str) -> Result<Endpoint, &'static str> {
    let (is_tls, rest) = match text.split_once("://") {
        None => (None, text),
        Some((scheme @ ("http" | "https"), rest)) => (Some(scheme == "https"), rest),
        Some(_) => return Err("only http:// and https:// are supported"),
    };
    let authority = rest.strip_suffix('/').unwrap_or(rest);
    if authority.contains(['/', '?', '#', '@']) {
        return Err("an endpoint has only a host and a port, without user, path or query");
    }
    let (host, port) = split_port(authority)?;
    let known = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_' | b':');
    if host.is_empty() || !host.bytes().all(known) {
        return Err("the host is missing or malformed");
    }
    Ok(Endpoint { is_tls, ..Endpoint::new(host, port) })
}

fn split_port(authority: &str) -> Result<(&str, u16), &'static str> {
    let (host, port) = if let Some(rest) = authority.strip_prefix('[') {
        let (host, after) = rest.split_once(']').ok_or("the closing bracket is missing")?;
        if host.parse::<std::net::Ipv6Addr>().is_err() {
            return Err("the text in brackets is not an IPv6 address");
        }
        (host, after.strip_prefix(':').or(after.is_empty().then_some("")))
    } else {
        match authority.split_once(':') {
            Some((_, port)) if port.contains(':') => {
                return Err("an IPv6 address must be in brackets");
            }
            Some((host, port)) => (host, Some(port)),
            None => (authority, Some("")),
        }
    };
    match port.ok_or("only a port can follow the bracket")? {
        "" => Ok((host, PORT_DEFAULT)),
        port => match port.parse() {
            Ok(0) | Err(_) => Err("the port must be a number from 1 to 65535"),
            Ok(port) => Ok((host, port)),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_people_write_is_understood() {
        for (text, shown) in [
            ("http://127.0.0.1:7400", "http://127.0.0.1:7400"),
            ("http://127.0.0.1:7400/", "http://127.0.0.1:7400"),
            ("127.0.0.1:7410", "http://127.0.0.1:7410"),
            ("db.example.org", "http://db.example.org:7400"),
            ("http://[::1]:80", "http://[::1]:80"),
            ("https://a", "https://a:7400"),
            ("[::1]", "http://[::1]:7400"),
        ] {
            assert_eq!(text.parse::<Endpoint>().unwrap().to_string(), shown);
        }
    }

    #[test]
    fn credentials_need_tls_unless_all_hosts_are_loopback_or_http_is_written() {
        for (list, has_tls, has_credentials, expected) in [
            ("db", false, false, &[false][..]),
            ("db", false, true, &[true]),
            ("LocalHost,127.8.0.1,[::1]", false, true, &[false; 3]),
            ("localhost,db", false, true, &[true; 2]),
            ("localhost.example", false, true, &[true]),
            ("0.0.0.0", false, true, &[true]),
            ("localhost", true, false, &[true]),
            ("http://a,b", false, true, &[false; 2]),
            ("a,https://b", false, false, &[true; 2]),
            ("http://a,https://b,c", false, true, &[false, true, true]),
        ] {
            let given = Vec::from_iter(list.split(',').map(|text| text.parse().unwrap()));
            let chosen = Endpoint::choose_schemes(&given, has_tls, has_credentials);
            assert_eq!(Vec::from_iter(chosen.iter().map(Endpoint::is_tls)), expected, "{list}");
        }
    }

    #[test]
    fn what_is_no_endpoint_is_refused() {
        for text in [
            "",
            "http://",
            "ftp://a",
            "http://a/b",
            "http://u@a",
            "a:0",
            "a:70000",
            "a:b",
            "::1",
            "[::1",
            "[a]:1",
            "[::1]x",
            "a b",
            "http://a?x",
        ] {
            assert!(text.parse::<Endpoint>().is_err(), "{text:?}");
        }
    }
}
