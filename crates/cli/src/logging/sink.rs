//! Where lines end: standard error, a file, or the journal.
//!
//! A busy output is waited for, up to [`WRITE_TIMEOUT`] without progress; then the lines at hand are lost, and the next ones are tried.

use std::collections::VecDeque;
use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::choice::Output;
use super::journal::{self, Journal};
use super::line::Line;

/// How long a busy output may take nothing before lines are given up. Longer: fewer lines are lost to a journal under load; the
/// queue holds what comes meanwhile.
pub(super) const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// Lines are joined into writes of about this many bytes.
const WRITE_BYTES: usize = 64 << 10;

/// An open output.
pub(super) enum Sink {
    Stream(Stream),
    Journal(Journal),
}

/// What became of lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Written {
    /// Lines that did not get through.
    pub(super) lost: u64,
    /// The last line got through: the output works.
    pub(super) works: bool,
}

impl Sink {
    /// Opens an output.
    ///
    /// # Errors
    /// What the system says, with the path.
    pub(super) fn open(output: &Output) -> io::Result<Self> {
        Ok(match output {
            Output::Stderr => Self::Stream(Stream::new(Target::Stderr)),
            Output::Journald => {
                let path = Path::new(journal::SOCKET);
                Self::Journal(named(path, Journal::connect(path, WRITE_TIMEOUT))?)
            }
            Output::File(path) => {
                let file = named(path, open_file(path))?;
                Self::Stream(Stream::new(Target::File { file, path: path.clone() }))
            }
        })
    }

    /// Opens a file anew under its name, after it was moved away.
    pub(super) fn reopen(&mut self) -> io::Result<()> {
        if let Self::Stream(Stream { target: Target::File { path, file }, torn, .. }) = self {
            let (is_new, permissions) = (!path.exists(), file.metadata()?.permissions());
            *file = named(path, open_file(path))?;
            *torn = false;
            // The umask of a running server would lock out the readers of the log.
            if is_new {
                named(path, file.set_permissions(permissions))?;
            }
        }
        Ok(())
    }

    /// Writes lines, and waits for a busy output.
    pub(super) fn write(&mut self, lines: &VecDeque<Line>) -> Written {
        match self {
            Self::Stream(stream) => stream.write(lines),
            Self::Journal(journal) => {
                let mut written = Written::default();
                for line in lines {
                    written.works = journal.send(line).is_ok();
                    written.lost += u64::from(!written.works);
                }
                written
            }
        }
    }
}

/// An output that takes text.
pub(super) struct Stream {
    target: Target,
    write_timeout: Duration,
    /// The last write ended within a line: the next one begins a new line.
    torn: bool,
}

enum Target {
    Stderr,
    File {
        path: PathBuf,
        file: File,
    },
    #[cfg(test)]
    Gated(std::sync::Arc<tests::Gate>),
}

impl Stream {
    fn new(target: Target) -> Self {
        Self { target, write_timeout: WRITE_TIMEOUT, torn: false }
    }

    fn write(&mut self, lines: &VecDeque<Line>) -> Written {
        let mut written = Written::default();
        let mut buffer = Vec::new();
        // Where each line of the buffer ends.
        let mut ends = Vec::new();
        for (position, line) in lines.iter().enumerate() {
            if buffer.is_empty() && self.torn {
                buffer.push(b'\n');
            }
            buffer.extend_from_slice(&line.text);
            ends.push(buffer.len());
            if buffer.len() < WRITE_BYTES && position + 1 < lines.len() {
                continue;
            }
            let taken = self.write_bytes(&buffer);
            if taken > 0 {
                self.torn = buffer[taken - 1] != b'\n';
            }
            written.works = taken == buffer.len();
            written.lost += ends.iter().filter(|end| **end > taken).count() as u64;
            buffer.clear();
            ends.clear();
        }
        written
    }

    /// Writes as many bytes as the output takes.
    fn write_bytes(&mut self, bytes: &[u8]) -> usize {
        match &mut self.target {
            Target::Stderr => write_with_timeout(&mut io::stderr(), bytes, self.write_timeout),
            Target::File { file, .. } => write_with_timeout(file, bytes, self.write_timeout),
            #[cfg(test)]
            Target::Gated(gate) => gate.pass(bytes).map_or(0, |()| bytes.len()),
        }
    }
}

/// Writes until all is written, the output fails, or it takes nothing for as long as `write_timeout`. Returns how much was written.
fn write_with_timeout(
    target: &mut (impl Write + AsFd),
    bytes: &[u8],
    write_timeout: Duration,
) -> usize {
    let mut written = 0;
    while written < bytes.len() {
        match target.write(&bytes[written..]) {
            Ok(0) => break,
            Ok(taken) => written += taken,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            // A pipe that another process made non-blocking.
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                if !await_writable(target.as_fd(), write_timeout) {
                    break;
                }
            }
            Err(_) => break,
        }
    }
    written
}

fn await_writable(target: BorrowedFd<'_>, write_timeout: Duration) -> bool {
    let deadline = Instant::now() + write_timeout;
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        let left = Timespec::try_from(left).unwrap_or_default();
        match poll(&mut [PollFd::from_borrowed_fd(target, PollFlags::OUT)], Some(&left)) {
            Err(rustix::io::Errno::INTR) => {}
            ready => return ready.is_ok_and(|ready| ready > 0),
        }
    }
}

fn named<T>(path: &Path, result: io::Result<T>) -> io::Result<T> {
    result.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
}

fn open_file(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(0o640).open(path)
}

#[cfg(test)]
pub(super) mod tests {
    use std::io::Read;
    use std::os::fd::OwnedFd;
    use std::sync::{Arc, Condvar, Mutex};

    use tracing::Level;

    use super::*;

    /// A sink that is stuck until it is opened, and fails where it is told to.
    #[derive(Default)]
    pub(in crate::logging) struct Gate {
        state: Mutex<GateState>,
        changed: Condvar,
    }

    #[derive(Default)]
    struct GateState {
        open: bool,
        fail: bool,
        written: Vec<u8>,
    }

    pub(in crate::logging) fn gated() -> (Sink, Arc<Gate>) {
        let gate = Arc::new(Gate::default());
        (Sink::Stream(Stream::new(Target::Gated(Arc::clone(&gate)))), gate)
    }

    impl Gate {
        pub(in crate::logging) fn open(gate: &Self) {
            gate.state.lock().unwrap().open = true;
            gate.changed.notify_all();
        }

        pub(in crate::logging) fn fail(gate: &Self, fail: bool) {
            gate.state.lock().unwrap().fail = fail;
        }

        pub(in crate::logging) fn written(gate: &Self) -> Vec<u8> {
            gate.state.lock().unwrap().written.clone()
        }

        pub(super) fn pass(&self, bytes: &[u8]) -> io::Result<()> {
            let state = self.state.lock().unwrap();
            let mut state = self.changed.wait_while(state, |state| !state.open).unwrap();
            if state.fail {
                return Err(io::Error::other("told to"));
            }
            state.written.extend_from_slice(bytes);
            Ok(())
        }
    }

    pub(in crate::logging) fn lines(texts: impl IntoIterator<Item = String>) -> VecDeque<Line> {
        let line = |text: String| Line { level: Level::INFO, text: text.into_bytes() };
        texts.into_iter().map(line).collect()
    }

    const GOOD: Written = Written { lost: 0, works: true };

    #[test]
    fn a_file_is_appended_to_and_opened_anew_under_its_name() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node.log");
        std::fs::write(&path, "before\n").unwrap();
        let mut sink = Sink::open(&Output::File(path.clone())).unwrap();
        assert_eq!(sink.write(&lines(["one\n".into()])), GOOD);
        let moved = dir.path().join("node.log.1");
        std::fs::rename(&path, &moved).unwrap();
        sink.reopen().unwrap();
        assert_eq!(sink.write(&lines(["two\n".into()])), GOOD);
        assert_eq!(std::fs::read_to_string(moved).unwrap(), "before\none\n");
        assert_eq!(std::fs::read_to_string(path).unwrap(), "two\n");
    }

    #[test]
    fn a_full_disk_costs_lines() {
        let mut sink = Sink::open(&Output::File("/dev/full".into())).unwrap();
        let written = sink.write(&lines(["x\n".into(), "y\n".into()]));
        assert_eq!(written, Written { lost: 2, works: false });
    }

    /// A pipe whose writing end never blocks, as some parent processes leave it.
    fn pipe(write_timeout: Duration) -> (io::PipeReader, Sink) {
        let (reader, writer) = io::pipe().unwrap();
        rustix::io::ioctl_fionbio(&writer, true).unwrap();
        let (path, file) = ("pipe".into(), File::from(OwnedFd::from(writer)));
        let stream = Stream { write_timeout, ..Stream::new(Target::File { path, file }) };
        (reader, Sink::Stream(stream))
    }

    /// A pipe that is full for a moment must not lose lines.
    #[test]
    fn a_busy_pipe_is_waited_for() {
        let (mut reader, mut sink) = pipe(Duration::from_secs(60));
        let texts = || (0..50_000).map(|number| format!("line {number}\n"));
        let writer = std::thread::spawn(move || sink.write(&lines(texts())));
        let mut read = String::new();
        reader.read_to_string(&mut read).unwrap();
        assert_eq!(writer.join().unwrap(), GOOD);
        assert!(read == texts().collect::<String>());
    }

    #[test]
    fn a_stuck_pipe_is_given_up_and_no_line_is_glued_to_half_of_another() {
        let (mut reader, mut sink) = pipe(Duration::from_millis(1));
        let stuck = sink.write(&lines((0..20_000).map(|number| format!("line {number}\n"))));
        assert!(stuck.lost > 0 && stuck.lost < 20_000 && !stuck.works, "{stuck:?}");
        let mut taken = vec![0; 1 << 20];
        let length = reader.read(&mut taken).unwrap();
        assert_eq!(sink.write(&lines(["next\n".into()])), GOOD);
        drop(sink);
        taken.truncate(length);
        reader.read_to_end(&mut taken).unwrap();
        let text = String::from_utf8(taken).unwrap();
        assert!(text.ends_with("\nnext\n"), "{:?}", &text[text.len() - 40..]);
        let whole = text.lines().filter(|line| line.starts_with("line ")).count() as u64;
        // The last one may have been cut.
        assert!((20_000 - stuck.lost..=20_001 - stuck.lost).contains(&whole), "{whole} {stuck:?}");
    }
}
