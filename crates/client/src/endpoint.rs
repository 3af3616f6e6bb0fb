//! The address of a server.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// The default client port of a node.
const PORT_DEFAULT: u16 = 7400;

/// The address of a server: `http://host:port` or `https://host:port`. The host name is resolved for each connection.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Endpoint {
    /// An IPv6 address has no brackets here.
    host: Arc<str>,
    port: u16,
    is_tls: bool,
}

/// A text is not a valid endpoint.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("endpoint {text:?}: {reason}; an endpoint looks like http://127.0.0.1:7400")]
pub struct EndpointError {
    text: String,
    reason: &'static str,
}

impl Endpoint {
    /// Creates an `http` endpoint. The host is a name or an address; IPv6 addresses have no brackets.
    #[must_use]
    pub fn new(host: impl Into<String>, port: u16) -> Self {
        Self { host: host.into().into(), port, is_tls: false }
    }

    /// The same address with `https`, or with `http`.
    #[must_use]
    pub fn with_tls(self, is_tls: bool) -> Self {
        Self { is_tls, ..self }
    }

    /// Whether the scheme is `https`.
    #[must_use]
    pub fn is_tls(&self) -> bool {
        self.is_tls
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

impl Default for Endpoint {
    fn default() -> Self {
        Self::new("127.0.0.1", PORT_DEFAULT)
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_tls { "https" } else { "http" };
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
    let rest = match text.split_once("://") {
        None => text,
        Some(("http" | "https", rest)) => rest,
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
    Ok(Endpoint::new(host, port).with_tls(text.starts_with("https://")))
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
