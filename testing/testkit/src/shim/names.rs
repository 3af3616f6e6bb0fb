//! The journal of name changes that no directory sync has covered. `shim/names.c` writes it.

use std::fs;
use std::io;
use std::path::Path;

use anyhow::{Context, Result};

const JOURNAL: &str = "journal";

/// Replaces the journal of an earlier process by an empty one, which is kept in `file`.
pub(super) fn begin(names: &Path, file: &Path) -> Result<()> {
    clear(names)?;
    fs::write(file, "")?;
    Ok(std::os::unix::fs::symlink(file, names.join(JOURNAL))?)
}

fn clear(names: &Path) -> Result<()> {
    for entry in fs::read_dir(names)? {
        fs::remove_file(entry?.path())?;
    }
    Ok(())
}

/// Undoes the changes in the journal from the end, except the first `keep(all)` ones.
pub(super) fn lose(names: &Path, keep: impl FnOnce(usize) -> usize) -> Result<usize> {
    let journal = match fs::read_to_string(names.join(JOURNAL)) {
        Ok(journal) => journal,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        Err(error) => return Err(error.into()),
    };
    // If the kill cut a line short, its operation has not happened.
    let whole = journal.rfind('\n').map_or("", |end| &journal[..end]);
    let lines: Vec<_> = whole.lines().collect();
    let kept = keep(lines.len()).min(lines.len());
    for line in lines[kept..].iter().rev() {
        match undo(line) {
            // The process was killed after its last change and before the line for it. That change stays, and this name has no file.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            undone => undone.with_context(|| format!("the journal of names: {line}"))?,
        }
    }
    clear(names)?;
    Ok(lines.len() - kept)
}

fn undo(line: &str) -> io::Result<()> {
    match line.split('\t').collect::<Vec<_>>()[..] {
        ["C", path] => fs::remove_file(path)?,
        ["U", path, saved] => fs::rename(saved, path)?,
        ["D", path] => fs::remove_dir_all(path)?,
        // The directory may have been created again, by the last change of the process.
        ["X", path] => fs::create_dir_all(path)?,
        ["R", from, to, saved] => {
            fs::rename(to, from)?;
            if saved != "-" {
                fs::rename(saved, to)?;
            }
        }
        _ => return Err(io::Error::other("no such line")),
    }
    Ok(())
}
