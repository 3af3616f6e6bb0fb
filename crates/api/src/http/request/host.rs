//! Who a request is addressed to (RFC 9110, section 7.2), and whether that may be.
//!
//! Without this check any web page could write to a server on loopback: its own host name made to resolve to 127.0.0.1,
//! the browser considers the server part of the page's origin. The name it was reached by stands in `Host`.
//!
//! A reverse proxy on the same machine sends a name of its own, too. The refusal says which setting allows it.
//!
//! The same DNS rebinding reaches a server on any other address, such as a container's published port. Programs call such a server by
//! names that it cannot know, so there only browsers are checked, and only while authentication is off.

use std::net::{Ipv4Addr, Ipv6Addr};

use http::request::Parts;
use http::{HeaderMap, HeaderValue, Version, header};
use ringfort_request::{Code, Refusal};

use super::query::shown;
use crate::Serving;
use crate::http::options::{Hosts, HttpOptions};

/// Refuses a request without exactly one host, or one that is meant for another.
pub(crate) fn check(
    parts: &Parts,
    options: &HttpOptions,
    backend: &impl Serving,
) -> Result<(), Refusal> {
    let mut lines = parts.headers.get_all(header::HOST).iter();
    let line = lines.next();
    if lines.next().is_some() {
        let detail = "the Host header is repeated";
        return Err(Refusal::new(Code::InvalidArgument, detail));
    }
    let authority = parts.uri.authority().map(http::uri::Authority::as_str);
    if line.is_none() && authority.is_none() && parts.version == Version::HTTP_11 {
        let detail = "an HTTP/1.1 request needs a Host header";
        return Err(Refusal::new(Code::InvalidArgument, detail));
    }
    let mut named =
        [line.map(HeaderValue::as_bytes), authority.map(str::as_bytes)].into_iter().flatten();
    let refusal = match &options.hosts {
        Hosts::Loopback(names) => named.find(|host| !allowed(host, names)).map(misdirected),
        Hosts::Network(names) => named
            .filter(|host| is_page_of(host, &parts.headers))
            .find(|host| !allowed(host, names) && !is_trusted(host, &options.allowed_origins))
            .and_then(|host| refuse_page(host, backend)),
    };
    refusal.map_or(Ok(()), Err)
}

/// Whether a browser may have sent the request for a page of this host. A page of another host is subject to CORS under every name, and
/// a router passes on its `Origin` under the name that it uses for the node.
///
/// Over plain HTTP, a page's GET of its own origin has neither `Origin` nor `Sec-Fetch-*`, and Firefox lets the page replace
/// `User-Agent`. But a page can neither remove `Accept-Language`, nor change `Accept-Encoding`, nor add `Sec-Fetch-Mode`. The `fetch` of
/// Node.js sends that last header, and Deno sends other encodings.
fn is_page_of(host: &[u8], headers: &HeaderMap) -> bool {
    if let Some(origin) = headers.get(header::ORIGIN) {
        let names = origin.to_str().ok().and_then(host_of_origin).zip(name_of(host));
        // A page can hide its origin as `null`.
        return names.is_none_or(|(page, name)| page.eq_ignore_ascii_case(name));
    }
    let text = |name: header::HeaderName| {
        headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    };
    let agent = text(header::USER_AGENT);
    if agent.starts_with("Mozilla/") && !agent.contains("PowerShell/") {
        return true;
    }
    headers.contains_key("sec-fetch-site")
        || headers.contains_key(header::ACCEPT_LANGUAGE)
            && !headers.contains_key("sec-fetch-mode")
            && ["gzip, deflate", "identity"]
                .iter()
                .any(|first| text(header::ACCEPT_ENCODING).starts_with(first))
}

/// Whether a host is an IP address, which no name server can redirect, or belongs to an allowed origin.
fn is_trusted(host: &[u8], origins: &[String]) -> bool {
    let Some(name) = name_of(host) else { return false };
    let mut known = origins.iter().filter_map(|origin| host_of_origin(origin));
    name.parse::<Ipv4Addr>().is_ok()
        || name.trim_matches(['[', ']']).parse::<Ipv6Addr>().is_ok()
        || known.any(|known| known.eq_ignore_ascii_case(name))
}

/// The refusal of a browser that has used an unknown name. Authentication makes the refusal needless: a foreign page has no credentials.
fn refuse_page(host: &[u8], backend: &impl Serving) -> Option<Refusal> {
    let authenticator = backend.authenticator();
    if authenticator.accounts().is_enabled {
        return None;
    }
    if let Some(why) = authenticator.distrust(backend.now()) {
        return Some(Refusal::new(Code::Unavailable, why));
    }
    let (shown, value) = (shown(host), setting_for(host).unwrap_or_else(|| "HOST:PORT".to_owned()));
    let detail = format!(
        "authentication is off, so this server does not answer a browser under the host name {shown}, which may belong to a \
         foreign web page (DNS rebinding). Use the server's IP address or localhost. If the name is yours, add \
         \"http://{value}\" to the setting security.allowed_origins, or turn authentication on"
    );
    Some(Refusal::new(Code::Misdirected, detail))
}

fn misdirected(host: &[u8]) -> Refusal {
    let shown = shown(host);
    let value = setting_for(host).unwrap_or_else(|| "HOST:PORT".to_owned());
    let detail = format!(
        "the host name {shown} is not one of this server's: it listens on loopback and answers to localhost, 127.0.0.0/8, \
         [::1] and the host in listen.advertise_client. Behind a proxy, set listen.advertise_client = \"{value}\", or let \
         the proxy send the header Host: localhost"
    );
    Refusal::new(Code::Misdirected, detail)
}

/// The value of `listen.advertise_client` that allows this host, if one does. It needs a port: without one the client means
/// that of HTTP.
fn setting_for(host: &[u8]) -> Option<String> {
    let host = std::str::from_utf8(host).ok()?;
    let name = without_port(host)?;
    let port = host[name.len()..].trim_start_matches(':');
    let port =
        if port.is_empty() { 80 } else { port.parse::<u16>().ok().filter(|port| *port > 0)? };
    let is_name = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_');
    let is_host = match name.strip_prefix('[') {
        Some(address) => address.trim_end_matches(']').parse::<Ipv6Addr>().is_ok(),
        None => (1..=253).contains(&name.len()) && name.bytes().all(is_name),
    };
    is_host.then(|| format!("{name}:{port}"))
}

fn allowed(host: &[u8], names: &[String]) -> bool {
    // The usual case, without the cost of parsing.
    if host
        .strip_prefix(b"127.0.0.1:")
        .is_some_and(|port| port.len() <= 5 && port.iter().all(u8::is_ascii_digit))
    {
        return true;
    }
    let Some(name) = name_of(host) else { return false };
    name.eq_ignore_ascii_case("localhost")
        || name == "[::1]"
        || name.parse::<Ipv4Addr>().is_ok_and(|address| address.is_loopback())
        || names.iter().any(|known| known.eq_ignore_ascii_case(name))
}

fn name_of(host: &[u8]) -> Option<&str> {
    without_port(std::str::from_utf8(host).ok()?)
}

fn host_of_origin(origin: &str) -> Option<&str> {
    without_port(origin.split_once("://")?.1)
}

/// The host without its port; `None` where what follows the host is no port.
fn without_port(host: &str) -> Option<&str> {
    let end = if host.starts_with('[') {
        host.find(']')? + 1
    } else {
        host.find(':').unwrap_or(host.len())
    };
    let (name, port) = host.split_at(end);
    let digits = port.strip_prefix(':').unwrap_or(port);
    let is_port = port.is_empty() || (port.starts_with(':') && digits.len() <= 5);
    (is_port && digits.bytes().all(|byte| byte.is_ascii_digit())).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_and_the_configured_names_only() {
        let names = ["Ringfort.test".to_owned()];
        for (host, expected) in [
            ("localhost", true),
            ("LocalHost:7400", true),
            ("127.0.0.1:7400", true),
            ("127.9.8.7", true),
            ("[::1]:7400", true),
            ("[::1]", true),
            ("ringfort.test:80", true),
            ("localhost:", true),
            ("example.org", false),
            ("localhost.example.org", false),
            ("128.0.0.1", false),
            ("127.0.0.1.example.org", false),
            ("0.0.0.0:7400", false),
            ("[::2]:7400", false),
            ("[::1", false),
            ("[::1]x", false),
            ("::1", false),
            ("localhost:7400x", false),
            ("user@localhost", false),
            ("", false),
        ] {
            assert_eq!(allowed(host.as_bytes(), &names), expected, "{host}");
        }
    }

    #[test]
    fn the_setting_that_allows_a_host() {
        for (host, setting) in [
            ("ringfort", Some("ringfort:80")),
            ("my_upstream", Some("my_upstream:80")),
            ("db.example.org:8080", Some("db.example.org:8080")),
            ("db.example.org:", Some("db.example.org:80")),
            ("[2001:db8::1]:7400", Some("[2001:db8::1]:7400")),
            ("192.0.2.1", Some("192.0.2.1:80")),
            ("a:0", None),
            ("a:99999", None),
            ("a b", None),
            ("a\"", None),
            ("[x]", None),
            ("", None),
        ] {
            let found = setting_for(host.as_bytes());
            assert_eq!(found.as_deref(), setting, "{host}");
            // What the refusal names has to work.
            if let Some((name, _)) = found.as_deref().and_then(|found| found.rsplit_once(':')) {
                assert!(allowed(host.as_bytes(), &[name.to_owned()]), "{host}");
            }
        }
    }
}
