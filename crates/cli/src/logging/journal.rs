//! systemd's journal, by its native protocol.
//!
//! `tracing-journald` does not fit: it sends from the thread that logs, so a busy journal would stop a worker, and it hides lost lines.

use std::io::{self, ErrorKind};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tracing::Level;

use super::line::Line;

/// Where the journal takes datagrams.
pub(super) const SOCKET: &str = "/run/systemd/journal/socket";

/// A connection to the journal. A journal whose queue is full is waited for, for a bounded time a line.
pub(super) struct Journal {
    path: PathBuf,
    write_timeout: Duration,
    socket: UnixDatagram,
}

impl Journal {
    /// Connects to the journal at `path`.
    ///
    /// # Errors
    /// There is no journal.
    pub(super) fn connect(path: &Path, write_timeout: Duration) -> io::Result<Self> {
        let socket = connect_datagram(path, write_timeout)?;
        Ok(Self { path: path.to_owned(), write_timeout, socket })
    }

    /// Sends one line; a journal that was restarted is connected to once more.
    pub(super) fn send(&mut self, line: &Line) -> io::Result<()> {
        let datagram = entry(line);
        let Err(error) = self.socket.send(&datagram) else {
            return Ok(());
        };
        if !matches!(error.kind(), ErrorKind::ConnectionRefused | ErrorKind::NotConnected) {
            return Err(error);
        }
        self.socket = connect_datagram(&self.path, self.write_timeout)?;
        self.socket.send(&datagram).map(drop)
    }
}

fn connect_datagram(path: &Path, write_timeout: Duration) -> io::Result<UnixDatagram> {
    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(write_timeout))?;
    socket.connect(path)?;
    Ok(socket)
}

/// An entry in the journal's native protocol: `NAME=value` lines; the message, which may hold newlines, with its length
/// as 8 bytes, little endian.
fn entry(line: &Line) -> Vec<u8> {
    let priority = match line.level {
        Level::ERROR => 3,
        Level::WARN => 4,
        Level::INFO => 6,
        Level::DEBUG | Level::TRACE => 7,
    };
    let text = line.text.strip_suffix(b"\n").unwrap_or(&line.text);
    let mut entry =
        format!("PRIORITY={priority}\nSYSLOG_IDENTIFIER=ringfort\nMESSAGE\n").into_bytes();
    entry.extend_from_slice(&(text.len() as u64).to_le_bytes());
    entry.extend_from_slice(text);
    entry.push(b'\n');
    entry
}

#[cfg(test)]
mod tests {
    use super::super::sink::tests::lines;
    use super::super::sink::{Sink, Written};
    use super::*;

    #[test]
    fn an_entry_may_hold_newlines() {
        let line = Line { level: Level::ERROR, text: b"a\nb\n".to_vec() };
        let expected = b"PRIORITY=3\nSYSLOG_IDENTIFIER=ringfort\nMESSAGE\n\x03\0\0\0\0\0\0\0a\nb\n";
        assert_eq!(entry(&line), expected);
    }

    /// A busy journal must not lose lines: the sink waits for it.
    #[test]
    fn a_busy_journal_gets_every_line() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("journal");
        let journal = UnixDatagram::bind(&path).unwrap();
        let connected = Journal::connect(&path, Duration::from_secs(60)).unwrap();
        let texts = || (0..10_000).map(|number| format!("line {number}\n"));
        let writer = std::thread::spawn(move || Sink::Journal(connected).write(&lines(texts())));
        let mut buffer = [0; 256];
        for expected in texts() {
            let length = journal.recv(&mut buffer).unwrap();
            assert!(buffer[..length].ends_with(expected.as_bytes()), "{expected}");
        }
        assert_eq!(writer.join().unwrap(), Written { lost: 0, works: true });
    }

    #[test]
    fn a_stuck_journal_is_given_up_and_a_new_one_found() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("journal");
        let journal = UnixDatagram::bind(&path).unwrap();
        let mut sink = Sink::Journal(Journal::connect(&path, Duration::from_millis(1)).unwrap());
        let line = |number: usize| (0..number).map(|_| "x\n".to_owned());
        // More than a queue of datagrams holds.
        while sink.write(&lines(line(100))).works {}
        drop(journal);
        std::fs::remove_file(&path).unwrap();
        assert_eq!(sink.write(&lines(line(1))), Written { lost: 1, works: false });
        let _journal = UnixDatagram::bind(&path).unwrap();
        assert_eq!(sink.write(&lines(line(1))), Written { lost: 0, works: true });
    }
}
