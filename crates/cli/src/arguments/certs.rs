//! The arguments of `ringfort certs`.

use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args, Subcommand};
use ringfort_types::NodeId;

use super::cluster::node_id;
use crate::output::Format;
use crate::paths;

pub(super) const EXAMPLES: &str = "\
The certificate of a node serves both other nodes and clients.

Examples:
  ringfort certs init a b c --dir certs
  ringfort certs issue a --host db1.example.org --host 192.0.2.1
  ringfort certs issue --router r1 --host db.example.org
  ringfort certs issue --user ada --days 90
  ringfort server --set node.id=a --set security.peer_ca=certs/ca.pem \\
    --set security.peer_cert=certs/a.pem --set security.peer_key=certs/a.key \\
    --set security.client_cert=certs/a.pem --set security.client_key=certs/a.key";

/// Certificates of a private authority.
#[derive(Debug, Subcommand)]
pub(crate) enum CertsCommand {
    /// Create an authority, and a certificate and key for each of these nodes, routers and users. What exists already is kept, so this can run
    /// before each start
    Init(IssueArguments),
    /// Replace the certificates and keys of these nodes, routers and users, or create them
    Issue(IssueArguments),
    /// Show the names, issuer and validity of certificates
    Show(ShowArguments),
    /// Add certificates to the revocation list ca.crl; with no certificate, create the list or sign it again
    Revoke(RevokeArguments),
}

#[derive(Debug, Args)]
pub(crate) struct AuthorityArguments {
    /// Where the files are: ca.pem, ca.crl, NODE.pem, NODE.key, and NAME.pem and NAME.key in users/ and routers/
    #[arg(long, value_name = "DIR", default_value = "certs", value_parser = paths::parser())]
    pub(crate) dir: PathBuf,
    /// The key of the authority, which no node needs [default: ca.key in the directory]
    #[arg(long, value_name = "FILE", value_parser = paths::parser())]
    pub(crate) ca_key: Option<PathBuf>,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("servers").args(["nodes", "routers"]).multiple(true))]
pub(crate) struct IssueArguments {
    /// The ids of the nodes
    #[arg(value_name = "NODE", value_parser = node_id)]
    pub(crate) nodes: Vec<NodeId>,
    /// A DNS name or IP address at which clients reach these nodes and routers, besides the id and loopback; repeatable [default: those of the
    /// certificate that is replaced]
    #[arg(long = "host", value_name = "HOST", value_delimiter = ',', requires = "servers")]
    pub(crate) hosts: Vec<String>,
    /// A router; repeatable. Its certificate can act as any user
    #[arg(long = "router", value_name = "NAME", value_parser = node_id)]
    pub(crate) routers: Vec<NodeId>,
    /// A user who logs in with a certificate; repeatable
    #[arg(long = "user", value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) users: Vec<String>,
    /// How long the certificates are valid
    #[arg(long, value_name = "N", default_value_t = 3650, value_parser = clap::value_parser!(u16).range(1..=3650))]
    pub(crate) days: u16,
    #[command(flatten)]
    pub(crate) authority: AuthorityArguments,
}

#[derive(Debug, Args)]
pub(crate) struct ShowArguments {
    /// Files with certificates [default: all in the directory]
    #[arg(value_name = "FILE", value_parser = paths::parser())]
    pub(crate) files: Vec<PathBuf>,
    /// The directory of the authority, whose ca.crl says what is revoked
    #[arg(long, value_name = "DIR", default_value = "certs", value_parser = paths::parser())]
    pub(crate) dir: PathBuf,
    /// How the result is printed
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: Format,
}

#[derive(Debug, Args)]
pub(crate) struct RevokeArguments {
    /// The files of the certificates
    #[arg(value_name = "FILE", value_parser = paths::parser())]
    pub(crate) files: Vec<PathBuf>,
    /// The serial number of a certificate whose file is gone; repeatable
    #[arg(long = "serial", value_name = "HEX")]
    pub(crate) serials: Vec<String>,
    #[command(flatten)]
    pub(crate) authority: AuthorityArguments,
}
