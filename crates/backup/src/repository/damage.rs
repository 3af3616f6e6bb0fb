//! Damage that a listing cannot see. The reader that finds the damage marks the backup, so retention need not read every backup.

use std::path::PathBuf;

use super::{Point, name_of};
use crate::format::has_valid_checksums;
use crate::target::Stored;
use crate::{Error, Event, Observer, Target};

/// Tells retention that the backup of a point is damaged, or else warns.
pub(crate) async fn mark_damaged(target: &Target, point: &Point, observer: Observer<'_>) {
    if !point.is_subject_to_retention() {
        return;
    }
    let name = name_of(&point.files[0]);
    let marking = async {
        if find_marker(target, &name).await?.is_some() {
            return Ok(());
        }
        target.create(&marker_path(&name), true).await?.finish().await
    };
    if let Err(error) = marking.await {
        observer(Event::Warning(format!(
            "retention may count a damaged backup until you create this empty file: {error}"
        )));
    }
}

/// Fails only if the whole store fails.
pub(super) async fn find_marker(target: &Target, name: &str) -> Result<Option<Stored>, Error> {
    let path = marker_path(name);
    match target.size(&path).await {
        // Some policies make S3 refuse a name that does not exist.
        Err(Error::File(_)) => Ok(None),
        size => Ok(size?.map(|bytes| Stored { path, bytes })),
    }
}

/// Reads all files of a point. That needs no key, so it also works after the key was replaced.
pub(super) async fn is_intact(target: &Target, point: &Point) -> Result<bool, Error> {
    for file in &point.files {
        if !has_valid_checksums(target.read(file)?).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn marker_path(name: &str) -> PathBuf {
    format!("{name}.damaged").into()
}
