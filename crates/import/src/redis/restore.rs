//! Copies keys of a backup into a database that is in use. Each key appears whole, and no key is deleted.

use bytes::Bytes;
use ringfort_request::redis::keys::REPORTED_OVERHEAD_BYTES;

use super::key::{command, parse};
use super::report::Report;
use super::server::{Database, Local, Pair, Server};
use super::walk;
use crate::cluster::Cluster;
use crate::error::Error;

/// The database that gets the keys.
pub struct Restorer<'a> {
    cluster: &'a Cluster,
    target: Database<'a>,
}

impl<'a> Restorer<'a> {
    /// Fails unless the user may write to the database.
    pub async fn new(cluster: &'a Cluster, number: u32) -> Result<Self, Error> {
        let target = Database { server: Server::Cluster(cluster), number };
        target.check_writable().await?;
        Ok(Self { cluster, target })
    }

    /// The size of the value of each key, with its pages. `None`: the database lacks the key.
    pub async fn sizes(&self, names: &[&[u8]]) -> Result<Vec<Option<u64>>, Error> {
        const REQUEST_NAMES: usize = 1000;
        let mut sizes = Vec::new();
        for names in names.chunks(REQUEST_NAMES) {
            let commands = names.iter().map(|name| command("MEMORY", ("USAGE", name)));
            let mut replies = self.target.read(&Vec::from_iter(commands)).await?.into_iter();
            for name in names {
                let overhead = REPORTED_OVERHEAD_BYTES + name.len() as u64;
                let usage: Option<u64> = parse(replies.next())?;
                sizes.push(usage.map(|usage| usage.saturating_sub(overhead)));
            }
        }
        Ok(sizes)
    }

    /// Copies the stored keys of the database `number`, which include the pages of their collections. Each has its value, and its time to
    /// live in milliseconds.
    pub async fn copy(
        &self,
        number: u32,
        stored: Vec<(Bytes, Bytes, Option<u64>)>,
        replaces: bool,
        report: &mut Report,
    ) -> Result<(), Error> {
        let local = Local::new(number, stored);
        let source = Database { server: Server::Local(&local), number };
        let pair = Pair { source, target: self.target };
        walk::copy_only(pair, &*self.cluster.host, replaces, report).await
    }
}
