//! The record of the sources from which a database of Ringfort was imported. `docs/formats/redis.md` describes it.

use std::collections::BTreeSet;

use ringfort_client::{Client, PutOptions};
use ringfort_request::redis::keys;
use ringfort_types::request::Consistency;
use ringfort_types::{Code, Key};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::cluster::Cluster;
use crate::error::Error;

/// A list of this length may be incomplete.
const LEFT_OUT_MAX: usize = 1000;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) sources: Vec<Origin>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Origin {
    /// The host and the port, without a user or a password.
    pub(super) address: String,
    /// Identifies the server under another address, until the server restarts.
    pub(super) run_id: Option<String>,
    pub(super) database: u32,
    pub(super) pattern: String,
    #[serde(default)]
    pub(super) left_out: LeftOut,
}

/// The hashes of the names of keys that an import could not copy.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct LeftOut(BTreeSet<u64>);

impl LeftOut {
    pub(super) fn of<'a>(names: impl Iterator<Item = &'a [u8]>) -> Self {
        Self(names.take(LEFT_OUT_MAX).map(xxh3_64).collect())
    }

    pub(super) fn has(&self, name: &[u8]) -> bool {
        self.0.contains(&xxh3_64(name))
    }

    pub(super) fn is_complete(&self) -> bool {
        self.0.len() < LEFT_OUT_MAX
    }
}

impl Origin {
    fn is_same_database(&self, other: &Self) -> bool {
        let is_same_run = self.run_id.is_some() && self.run_id == other.run_id;
        self.database == other.database && (self.address == other.address || is_same_run)
    }
}

impl Record {
    /// `None`: the user has no grant for the record.
    pub(super) async fn load(cluster: &Cluster, database: u32) -> Result<Option<Self>, Error> {
        let key = key(database);
        let found = match cluster
            .call(async |client| client.get(&key, Consistency::Linearizable).await)
            .await
        {
            Ok((got, _)) => got.found,
            Err(error) if error.code() == Some(Code::PermissionDenied) => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let record =
            found.map_or(Ok(Self::default()), |found| serde_json::from_slice(&found.value));
        record.map(Some).map_err(|error| {
            Error::Failed(format!(
                "the record of earlier imports is damaged ({error}): delete the key {{redis{database}}}~i"
            ))
        })
    }

    /// Returns false if the user has no grant for the record.
    pub(super) async fn store(&self, cluster: &Cluster, database: u32) -> Result<bool, Error> {
        let (key, value) = (key(database), serde_json::json!(self).to_string());
        let put = async |client: &Client| {
            client.put(&key, value.clone().into(), &PutOptions::default()).await
        };
        match cluster.call(put).await {
            Ok(_) => Ok(true),
            Err(error) if error.code() == Some(Code::PermissionDenied) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    pub(super) fn has(&self, origin: &Origin) -> bool {
        self.sources.iter().any(|it| it.is_same_database(origin))
    }

    /// Returns the entry of the source. An existing entry keeps its list of keys that were left out.
    pub(super) fn add(&mut self, origin: &Origin) -> &mut Origin {
        let is_same = |it: &Origin| it.is_same_database(origin) && it.pattern == origin.pattern;
        let index = self.sources.iter().position(is_same).unwrap_or_else(|| {
            self.sources.push(origin.clone());
            self.sources.len() - 1
        });
        let entry = &mut self.sources[index];
        *entry = Origin { left_out: std::mem::take(&mut entry.left_out), ..origin.clone() };
        entry
    }

    /// The imports from this source. Without such an import, all imports count, because the source may have changed its address.
    pub(super) fn into_imports(mut self, origin: &Origin) -> Vec<Origin> {
        if self.has(origin) {
            self.sources.retain(|it| it.is_same_database(origin));
        }
        self.sources
    }

    /// The patterns with which other sources were imported.
    pub(super) fn other_patterns(&self, origin: &Origin) -> Vec<String> {
        let others = self.sources.iter().filter(|it| !it.is_same_database(origin));
        others.map(|it| it.pattern.clone()).collect()
    }
}

fn key(database: u32) -> Key {
    Key::new([keys::tag(database), vec![keys::INTERNAL, b'i']].concat()).expect("the key is short")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_source_is_recognised_after_a_restart_or_under_another_address() {
        let record: Record =
            serde_json::from_str(include_str!("../../fixtures/redis-sources.json")).unwrap();
        assert!(record.sources[0].left_out.has(b""));
        for (address, run_id, database, is_known) in [
            ("cache:6379", "new", 2, true),
            ("alias:6379", "5f1c", 2, true),
            ("cache:6379", "5f1c", 3, false),
            ("other:6379", "new", 2, false),
        ] {
            let origin = Origin {
                address: address.into(),
                run_id: Some(run_id.into()),
                database,
                pattern: "*".into(),
                left_out: LeftOut::default(),
            };
            assert_eq!(record.has(&origin), is_known);
            assert_eq!(record.other_patterns(&origin) == ["session:*"], !is_known);
        }
    }
}
