//! `ringfort certs init` and `issue`.
//!
//! A node's certificate has DNS names and addresses, and allows server and client authentication. A user's has only the URI `user:NAME`
//! and allows only client authentication, so it is never accepted as that of a node. A router's is like a node's, with the URI
//! `router:NAME`.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{CertificateParams, SanType};
use time::Duration;

use super::authority::{self, Authority};
use super::certificate::Certificate;
use super::files::{AUTHORITY, ROUTERS, USERS, failed, not_created, write};
use crate::arguments::IssueArguments;
use crate::exit::Failure;
use crate::output;

/// Every node has these names, for health checks and commands on its own machine.
pub(crate) const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
/// All but the unreserved characters of RFC 3986.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// Creates what is missing, and calls `written` with each new certificate. The authority's key is needed only then.
pub(crate) fn init(arguments: &IssueArguments, written: fn(&Path)) -> Result<(), Failure> {
    let holders = holders(arguments)?;
    let dir = &arguments.authority.dir;
    std::fs::create_dir_all(dir).map_err(|error| failed(dir, &error))?;
    if !dir.join(AUTHORITY).exists() {
        Authority::create(&arguments.authority)?;
        written(&dir.join(AUTHORITY));
    }
    for holder in holders {
        let path = holder.path(dir, "pem");
        if !path.exists() || !holder.path(dir, "key").exists() {
            holder.issue(&Authority::open(&arguments.authority)?, arguments, written)?;
        } else if !matches!(holder, Holder::User(_)) && !arguments.hosts.is_empty() {
            output::say(&format!(
                "{} is kept with its names; certs issue changes them",
                path.display()
            ));
        }
    }
    Ok(())
}

pub(super) fn issue(arguments: &IssueArguments) -> Result<(), Failure> {
    let holders = holders(arguments)?;
    if holders.is_empty() {
        return Err(Failure::usage(
            "name a node, or a user with --user, or a router with --router",
        ));
    }
    let authority = Authority::open(&arguments.authority)?;
    holders.iter().try_for_each(|holder| holder.issue(&authority, arguments, print_path))
}

pub(super) fn print_path(path: &Path) {
    output::print_answer(&path.display());
}

/// Checks the arguments without writing a file.
pub(crate) fn check(arguments: &IssueArguments) -> Result<(), Failure> {
    holders(arguments).map(drop)
}

/// The DNS names and IP addresses in a certificate.
pub(crate) fn hosts_of(path: &Path) -> Result<Vec<String>, Failure> {
    Ok(Certificate::read(path)?.hosts)
}

enum Holder {
    Node(String),
    Router(String),
    /// The name is percent-encoded, which also makes it safe as the name of a file.
    User(String),
}

/// Checks the arguments before any file is written.
fn holders(arguments: &IssueArguments) -> Result<Vec<Holder>, Failure> {
    if arguments.nodes.iter().any(|node| node.as_str().eq_ignore_ascii_case("ca")) {
        return Err(Failure::usage(
            "the files of a node \"ca\" would replace the authority: choose another id",
        ));
    }
    if let Some(host) = arguments.hosts.iter().find(|host| !is_host(host)) {
        return Err(Failure::usage(format_args!(
            "a host is a DNS name or an IP address, without scheme, port or brackets; got {host:?}"
        )));
    }
    let nodes = arguments.nodes.iter().map(|node| Holder::Node(node.to_string()));
    let users = arguments.users.iter().map(|user| utf8_percent_encode(user, ENCODED).to_string());
    let routers = arguments.routers.iter().map(|router| Holder::Router(router.to_string()));
    Ok(nodes.chain(routers).chain(users.map(Holder::User)).collect())
}

impl Holder {
    fn path(&self, dir: &Path, extension: &str) -> PathBuf {
        match self {
            Self::Node(id) => dir.join(format!("{id}.{extension}")),
            Self::Router(name) => dir.join(ROUTERS).join(format!("{name}.{extension}")),
            Self::User(name) => dir.join(USERS).join(format!("{name}.{extension}")),
        }
    }

    fn issue(
        &self,
        authority: &Authority,
        arguments: &IssueArguments,
        written: fn(&Path),
    ) -> Result<(), Failure> {
        let dir = &arguments.authority.dir;
        let path = self.path(dir, "pem");
        let earlier = path.exists().then(|| Certificate::read(&path));
        let hosts = match &earlier {
            Some(Ok(earlier)) if arguments.hosts.is_empty() => &earlier.hosts,
            _ => &arguments.hosts,
        };
        let params = self.params(hosts, Duration::days(arguments.days.into()));
        let (signed, private) = authority.sign(params.map_err(|error| not_created(&error))?)?;
        let parent = path.parent().unwrap_or(dir);
        std::fs::create_dir_all(parent).map_err(|error| failed(parent, &error))?;
        // A node that starts between the two finds that they do not match, and says so.
        write(&self.path(dir, "key"), &private, 0o600)?;
        write(&path, &signed, 0o644)?;
        written(&path);
        match earlier {
            Some(Ok(Certificate { serial, .. })) => output::say(&format!(
                "this does not revoke the earlier certificate; `ringfort certs revoke --serial {serial:x}` does"
            )),
            Some(Err(_)) => {
                output::say("the earlier certificate was unreadable, so its names were not kept");
            }
            None => {}
        }
        Ok(())
    }

    fn params(&self, hosts: &[String], valid: Duration) -> Result<CertificateParams, rcgen::Error> {
        let (name, names, usages) = match self {
            Self::Node(id) => (id, node_names(id, hosts)?, vec![ServerAuth, ClientAuth]),
            Self::Router(name) => {
                let own = SanType::URI(format!("router:{name}").try_into()?);
                (name, with_hosts(own, name, hosts)?, vec![ServerAuth, ClientAuth])
            }
            Self::User(name) => {
                (name, vec![SanType::URI(format!("user:{name}").try_into()?)], vec![ClientAuth])
            }
        };
        let mut params = authority::params(name, valid);
        (params.subject_alt_names, params.extended_key_usages) = (names, usages);
        Ok(params)
    }
}

fn node_names(id: &str, hosts: &[String]) -> Result<Vec<SanType>, rcgen::Error> {
    let own = match is_dns_name(id) {
        true => SanType::DnsName(id.try_into()?),
        false => SanType::URI(format!("ringfort://node/{id}").try_into()?),
    };
    with_hosts(own, id, hosts)
}

/// The name of a server, and those at which clients reach it.
fn with_hosts(own: SanType, id: &str, hosts: &[String]) -> Result<Vec<SanType>, rcgen::Error> {
    let mut names = vec![own];
    let hosts = [id].into_iter().chain(hosts.iter().map(String::as_str)).chain(LOOPBACK);
    for host in hosts.filter(|host| is_host(host)) {
        let name = match host.parse() {
            Ok(address) => SanType::IpAddress(address),
            Err(_) => SanType::DnsName(host.try_into()?),
        };
        if !names.contains(&name) {
            names.push(name);
        }
    }
    Ok(names)
}

fn is_host(text: &str) -> bool {
    text.parse::<IpAddr>().is_ok() || is_dns_name(text.strip_prefix("*.").unwrap_or(text))
}

fn is_dns_name(text: &str) -> bool {
    rustls::pki_types::DnsName::try_from(text).is_ok() && !text.ends_with('.')
}
