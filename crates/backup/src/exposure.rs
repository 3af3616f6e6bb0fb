//! Refuses a backup without a key where backups are encrypted.

use std::path::Path;

use crate::format::{Encryption, HEADER_BYTES, Header};
use crate::target::Stored;
use crate::{Error, Target};

/// The number of backups that are examined. Each costs a request.
const NEWEST_MAX: usize = 8;

/// Fails if the cluster or the target uses a key.
pub(crate) async fn refuse_unencrypted(
    target: &Target,
    cluster_encrypts: bool,
) -> Result<(), Error> {
    let evidence = if cluster_encrypts {
        "the cluster encrypts its backups"
    } else if has_encrypted_backup(target).await {
        "other backups in the same place are encrypted"
    } else {
        return Ok(());
    };
    Err(Error::Usage(format!(
        "this backup has no key, although {evidence}. Pass --key-file, or set backup.key_file for the schedule. To store all values and password hashes unencrypted, pass --allow-unencrypted, or set backup.allow_unencrypted"
    )))
}

/// Whether one of the newest backups in the target's directory is encrypted.
///
/// Credentials may allow nothing but writing, so a failure to read does not stop the backup.
async fn has_encrypted_backup(target: &Target) -> bool {
    let unknown = |error: &Error| tracing::debug!("the encryption of a backup is unknown: {error}");
    let files = target.files(Path::new("")).await.inspect_err(unknown).unwrap_or_default();
    let newest = files.iter().rev().filter(|file| file.bytes >= HEADER_BYTES as u64);
    for file in newest.take(NEWEST_MAX) {
        match is_encrypted(target, file).await.inspect_err(unknown) {
            Ok(true) => return true,
            Ok(false) | Err(Error::File(_)) => {}
            Err(_) => break,
        }
    }
    false
}

async fn is_encrypted(target: &Target, file: &Stored) -> Result<bool, Error> {
    let header = target.head(file, HEADER_BYTES).await?;
    Ok(Header::decode(&header).is_ok_and(|header| header.encryption() != Encryption::Plain))
}
