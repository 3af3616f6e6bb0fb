//! Copy-on-write file systems: whether the log can write over its own zeros while the disk is full.
//!
//! Segments are written with zeros in advance, so that no write which an acknowledgement waits for allocates space. Btrfs and ZFS put
//! changed blocks into new places all the same: once another program has filled the disk, such a write fails, the process ends, and
//! no start succeeds before there is free space. On btrfs a directory may have the attribute of `chattr +C`, which the files made in it
//! inherit; they are written in place. A new data directory gets it here.
//!
//! What is given up with it: btrfs keeps no checksums of these files, and does not compress them. Log and snapshots have checksums of
//! their own.

use std::io;
use std::path::Path;

/// Prefix of the log's segments.
const SEGMENTS: &str = "log-";

/// A kind of file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FileSystem {
    /// It writes over files in place, as far as is known.
    InPlace,
    /// It does so with files that have the attribute.
    Btrfs,
    /// It never does.
    Copying(&'static str),
}

/// The log's segments in a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Segments {
    /// There are none yet.
    None,
    /// All have the attribute.
    Marked,
    /// Some have not.
    Unmarked,
}

/// The action for a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Choice {
    Nothing,
    /// It gets the attribute before files are made in it.
    Mark,
    Warn,
}

fn choose(file_system: FileSystem, segments: Segments) -> Choice {
    match (file_system, segments) {
        (FileSystem::InPlace, _) | (FileSystem::Btrfs, Segments::Marked) => Choice::Nothing,
        (FileSystem::Btrfs, Segments::None) => Choice::Mark,
        (FileSystem::Btrfs, Segments::Unmarked) | (FileSystem::Copying(_), _) => Choice::Warn,
    }
}

/// Sets the attribute on a new data directory, if that helps. Call it before files are created there.
pub(crate) fn prepare(data_dir: &Path) {
    let looked = look(data_dir);
    if let Ok((file_system, segments)) = looked
        && choose(file_system, segments) == Choice::Mark
        && let Err(error) = system::mark(data_dir)
    {
        // The new files will lack the attribute, and a warning says so.
        tracing::debug!("{} cannot get the attribute of chattr +C: {error}", data_dir.display());
    }
}

/// The risk of a data directory's file system, and what helps. `found` is the directory itself, or its closest existing parent if
/// it is to be made.
pub(crate) fn warning(data_dir: &Path, found: &Path) -> Option<String> {
    // An unreadable directory cannot be used either: the start reports that.
    let (file_system, segments) = look(found).ok()?;
    if choose(file_system, segments) != Choice::Warn {
        return None;
    }
    let name = match file_system {
        FileSystem::Copying(name) => name,
        FileSystem::InPlace | FileSystem::Btrfs => "btrfs",
    };
    let dir = data_dir.display();
    let risk = format!(
        "{name} does not write over the log in {dir} in place: if another program fills the disk, the node ends, and starts again only \
         once there is free space"
    );
    Some(match file_system {
        FileSystem::Copying(_) => {
            format!("{risk}. Reserve space for the data directory, or put it on ext4 or xfs")
        }
        FileSystem::InPlace | FileSystem::Btrfs => format!(
            "{risk}. To change that, stop the node, copy the data into a directory with the attribute of chattr +C (mkdir NEW; chattr +C \
             NEW; cp -a --reflink=never {dir}/. NEW), and put that in its place"
        ),
    })
}

fn look(directory: &Path) -> io::Result<(FileSystem, Segments)> {
    let file_system = system::file_system(directory)?;
    if file_system != FileSystem::Btrfs {
        return Ok((file_system, Segments::None));
    }
    let mut segments = Segments::None;
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let is_segment = entry.file_name().to_str().is_some_and(|name| name.starts_with(SEGMENTS));
        if is_segment && segments != Segments::Unmarked {
            segments = match system::is_marked(&entry.path())? {
                true => Segments::Marked,
                false => Segments::Unmarked,
            };
        }
    }
    Ok((file_system, segments))
}

#[cfg(target_os = "linux")]
mod system {
    use std::fs::File;
    use std::io;
    use std::path::Path;

    use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};

    use super::FileSystem;

    /// As `statfs` names them; see `linux/magic.h`, and ZFS's and bcachefs's own headers.
    const BTRFS: i128 = 0x9123_683e;
    const ZFS: i128 = 0x2fc1_2fc1;
    const BCACHEFS: i128 = 0xca45_1a4e;

    pub(super) fn file_system(directory: &Path) -> io::Result<FileSystem> {
        // Of 32 bits, and signed on some machines.
        let kind = i128::from(rustix::fs::statfs(directory)?.f_type) & i128::from(u32::MAX);
        Ok(match kind {
            BTRFS => FileSystem::Btrfs,
            ZFS => FileSystem::Copying("ZFS"),
            BCACHEFS => FileSystem::Copying("bcachefs"),
            _ => FileSystem::InPlace,
        })
    }

    pub(super) fn is_marked(file: &Path) -> io::Result<bool> {
        Ok(ioctl_getflags(File::open(file)?)?.contains(IFlags::NOCOW))
    }

    pub(super) fn mark(directory: &Path) -> io::Result<()> {
        let directory = File::open(directory)?;
        let flags = ioctl_getflags(&directory)?;
        Ok(ioctl_setflags(&directory, flags | IFlags::NOCOW)?)
    }
}

/// Other systems: no check.
#[cfg(not(target_os = "linux"))]
mod system {
    use std::io;
    use std::path::Path;

    use super::FileSystem;

    pub(super) fn file_system(_: &Path) -> io::Result<FileSystem> {
        Ok(FileSystem::InPlace)
    }

    pub(super) fn is_marked(_: &Path) -> io::Result<bool> {
        Ok(false)
    }

    pub(super) fn mark(_: &Path) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_directories_of_btrfs_are_marked_and_only_what_stays_is_warned_of() {
        use FileSystem::{Btrfs, Copying, InPlace};
        let choices = |file_system| {
            [Segments::None, Segments::Marked, Segments::Unmarked]
                .map(|segments| choose(file_system, segments))
        };
        assert_eq!(choices(InPlace), [Choice::Nothing; 3]);
        assert_eq!(choices(Btrfs), [Choice::Mark, Choice::Nothing, Choice::Warn]);
        assert_eq!(choices(Copying("ZFS")), [Choice::Warn; 3]);
    }
}
