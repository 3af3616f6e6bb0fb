//! The names in a certificate. Only subject alternative names count, never the common name.

use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use webpki::EndEntityCert;

/// The longest list of names in a message, in characters.
const SHOWN_MAX: usize = 200;

/// The DNS and URI names of a certificate, for a message: `DNS:a, URI:user:b`. The text is short and printable.
#[must_use]
pub fn alternative_names(certificate: &CertificateDer<'_>) -> String {
    let Ok(parsed) = EndEntityCert::try_from(certificate) else {
        return "no readable name".to_owned();
    };
    let dns = parsed.valid_dns_names().map(|name| format!("DNS:{name}"));
    let uris = parsed.valid_uri_names().map(|name| format!("URI:{}", name.escape_default()));
    let all = dns.chain(uris).collect::<Vec<_>>().join(", ");
    match all.char_indices().nth(SHOWN_MAX) {
        Some((end, _)) => format!("{}...", &all[..end]),
        None if all.is_empty() => "no DNS or URI name".to_owned(),
        None => all,
    }
}

/// The name in the first URI `router:NAME`, short and printable. Such a certificate is never that of a node or a user.
#[must_use]
pub fn router_name(certificate: &CertificateDer<'_>) -> Option<Arc<str>> {
    let parsed = EndEntityCert::try_from(certificate).ok()?;
    let mut uris = parsed.valid_uri_names().filter_map(|uri| uri.split_once(':'));
    let (_, name) =
        uris.find(|(scheme, name)| scheme.eq_ignore_ascii_case("router") && !name.is_empty())?;
    Some(name.escape_default().take(SHOWN_MAX).collect::<String>().into())
}

/// The user of the only URI `user:NAME`, or a sentence for the client.
pub(crate) fn user(certificate: &CertificateDer<'_>) -> Result<Arc<str>, String> {
    let parsed = EndEntityCert::try_from(certificate)
        .map_err(|_| "the client certificate is damaged".to_owned())?;
    let uris = parsed.valid_uri_names().filter_map(|uri| uri.split_once(':'));
    let mut users = uris.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("user"));
    let problem = match (users.next(), users.next()) {
        (None, _) => "names no user",
        (Some(_), Some(_)) => "names several users",
        (Some((_, name)), None) => match percent_encoding::percent_decode_str(name).decode_utf8() {
            Ok(name) if !name.is_empty() && !name.contains(char::is_control) => {
                return Ok(name.into());
            }
            _ => "has a user name that is empty or not printable UTF-8",
        },
    };
    Err(format!(
        "the client certificate {problem}: it needs exactly one subject alternative name URI:user:NAME, and has {}; \
         the common name does not count",
        alternative_names(certificate)
    ))
}
