//! What `ringfort backup list`, `verify` and `restore` share.

use std::io::{self, IsTerminal};

use ringfort_backup::{EncryptionKey, Error, Lacking, Place};
use ringfort_client::Client;
use ringfort_status::ClusterReport;
use ringfort_types::join_names;
use serde_json::json;

use crate::arguments::ChangeArguments;
use crate::arguments::backup::ReadArguments;
use crate::commands::confirm::{self, Decision};
use crate::exit::Failure;
use crate::output;

/// Reads the key files, in their order.
pub(super) fn keys_of(files: &ReadArguments) -> Result<Vec<EncryptionKey>, Error> {
    files.key_files.iter().map(|file| EncryptionKey::read(file)).collect()
}

pub(super) fn refuse_terminal(source: &Place) -> Result<(), Failure> {
    if *source == Place::Standard && io::stdin().is_terminal() {
        return Err(Failure::usage("standard input is a terminal: redirect it, or name a file"));
    }
    Ok(())
}

/// Completes the sentence "The backup lacks …".
pub(super) fn lacks(lacking: &Lacking) -> String {
    let Lacking { shards, shard_count, undecided_keys, latest_controls } = lacking;
    let numbers = Vec::from_iter(shards.iter().map(u32::to_string)).join(", ");
    let (count, plural) = (shards.len(), if shards.len() == 1 { "" } else { "s" });
    let parts = [
        (count > 0).then(|| {
            format!(
                "the keys and streams of {count} of {shard_count} shards (shard{plural} {numbers})"
            )
        }),
        undecided_keys.first().map(|key| {
            format!("the writes of undecided transactions, for example to {}", output::escape(key))
        }),
        latest_controls.then(|| "possibly the latest changes of users, roles and settings".into()),
    ];
    Vec::from_iter(parts.into_iter().flatten()).join(", and ")
}

/// Such as "the prefixes a/ and b/". `None`: nothing is excluded.
pub(super) fn prefixes(excluded: &[String]) -> Option<String> {
    let all = Vec::from_iter(excluded.iter().map(|prefix| output::escape(prefix.as_bytes())));
    let names = join_names(&Vec::from_iter(all.iter().map(String::as_str)), "and");
    (!all.is_empty())
        .then(|| format!("the prefix{} {names}", if all.len() == 1 { "" } else { "es" }))
}

/// What a partial backup lacks, for programs.
pub(super) fn lacks_document(lacking: &Lacking) -> serde_json::Value {
    let undecided = lacking.undecided_keys.iter().map(|key| output::escape(key));
    json!({
        "shards": lacking.shards,
        "shard_count": lacking.shard_count,
        "undecided_keys": Vec::from_iter(undecided),
        "latest_users": lacking.latest_controls,
    })
}

/// Returns whether the restore may evict keys. The check of the free space counts evictable keys as free, because a cache is always full.
pub(super) async fn warn_of_eviction(client: &Client) -> bool {
    match client.document::<ClusterReport>("/v1/cluster/nodes").await {
        Ok(cluster) if cluster.nodes.iter().all(|node| node.evicts != Some(true)) => return false,
        Ok(_) => output::say(
            "warning: this cluster evicts keys when it is full. The restore may evict any key with a time to live, including keys outside its range and keys that it has restored",
        ),
        Err(error) => output::say(&format!(
            "warning: it is unknown whether the restore may evict keys: {error}"
        )),
    }
    true
}

/// Decides on a restore. The question waits on another thread, so that a signal can end it.
pub(super) async fn ask(what: String, change: &ChangeArguments) -> Result<Decision, Failure> {
    let change = change.clone();
    let decision = tokio::task::spawn_blocking(move || confirm::decide(&what, &change));
    decision.await.map_err(Failure::not_done)?
}
