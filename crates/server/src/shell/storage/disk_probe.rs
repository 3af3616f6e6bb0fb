//! Probes the disk with a synced write and an uncached read. The probe rewrites the process id in the lock file, so it needs no free space.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::sync::Weak;
use std::time::{Duration, Instant};

use crate::shell::directory::data_dir::holder_line;

/// The pause before a probe that has failed is repeated.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Returns the time of the write or of the read, whichever is longer. A disk that fails counts like one that hangs: the function does not
/// return until the disk works again.
pub(crate) async fn run(lock_file: Weak<File>) -> Duration {
    let mut is_reported = false;
    loop {
        // The server has stopped if the file is closed.
        let Some(file) = lock_file.upgrade() else { return Duration::ZERO };
        let probed = tokio::task::spawn_blocking(move || probe(&file)).await;
        match probed.unwrap_or_else(|error| Err(error.into())) {
            Ok(took) => return took,
            Err(error) if is_shortage(&error) => {
                tracing::debug!("the disk cannot be probed: {error}");
                return Duration::ZERO;
            }
            Err(error) if !std::mem::replace(&mut is_reported, true) => {
                tracing::error!("the disk of the data directory fails a probe: {error}");
            }
            Err(_) => {}
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Whether an error shows a lack of space or memory. Those have reports of their own.
fn is_shortage(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::StorageFull
            | ErrorKind::QuotaExceeded
            | ErrorKind::FileTooLarge
            | ErrorKind::OutOfMemory
    )
}

fn probe(file: &File) -> io::Result<Duration> {
    let (began, mut line) = (Instant::now(), holder_line().into_bytes());
    file.write_all_at(&line, 0)?;
    file.sync_data()?;
    let written = Instant::now();
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed) {
        tracing::debug!("the probe of the disk reads from the cache: {error}");
    }
    file.read_exact_at(&mut line, 0)?;
    Ok(written.elapsed().max(written - began))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shell::directory::data_dir::DataDir;

    #[tokio::test(start_paused = true)]
    async fn a_probe_ends_only_when_the_disk_works_and_leaves_the_lock_alone() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("data");
        let held = DataDir::hold(&path).unwrap();
        let read_only = std::sync::Arc::new(File::open(path.join("LOCK")).unwrap());
        for (file, ends) in
            [(std::sync::Arc::downgrade(&read_only), false), (held.lock_file(), true)]
        {
            assert_eq!(tokio::time::timeout(20 * RETRY_PAUSE, run(file)).await.is_ok(), ends);
        }
        let refusal = DataDir::hold(&path).unwrap_err().to_string();
        assert!(refusal.contains(&format!("(process {})", std::process::id())), "{refusal}");
    }
}
