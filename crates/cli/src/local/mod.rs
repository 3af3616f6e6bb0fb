//! The way to the node or router that runs beside this command, for `ringfort health --local`.
//!
//! The health check of an image is fixed when the image is built. It cannot know the port, whether there is TLS, or which names and CA the
//! certificate has. So it finds the process, and reads the settings that the process has read.

mod process;
mod unverified;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ringfort_client::{Endpoint, Security};

use crate::access::Access;
use crate::config::Effective;
use crate::exit::Failure;

/// The client listener of the only node or router. Changes the working directory to that of its process.
pub(crate) fn access() -> Result<Access, Failure> {
    let sources = process::sources()?;
    // The process runs, so a problem is that of a later edit, and says nothing about its health.
    let (Effective { settings, .. }, _) = Effective::read(&sources);
    let mut address = settings.listen.client;
    match address.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => address.set_ip(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => address.set_ip(Ipv6Addr::LOCALHOST.into()),
        _ => {}
    }
    let has_tls = settings.security.client_cert.is_some();
    let mut security = Security::default();
    security.tls = has_tls.then(unverified::tls).transpose().map_err(Failure::not_done)?;
    Ok(Access {
        endpoints: vec![Endpoint::from(address).with_tls(has_tls)],
        security,
        ..Access::default()
    })
}
