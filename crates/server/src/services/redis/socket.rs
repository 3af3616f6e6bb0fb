//! The bytes of one connection, and their share of the worker's memory budget.

use std::io::{self, ErrorKind};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::BufMut;
use futures_util::FutureExt;
use ringfort_api::{Budget, Reservation};
use ringfort_listener::log_throttle::LogThrottle;
use ringfort_redis::connection::Connection;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::task::unconstrained;
use tokio::time::{Instant, sleep, timeout};

/// A connection with fewer bytes is not counted. The number of connections bounds these bytes.
const COUNTED_BYTES_MIN: usize = 16 << 10;
/// A connection with so many bytes has to send as many again within [`SILENCE_MAX`] while the budget refuses other clients.
const LARGE_BYTES: usize = 256 << 10;
const SILENCE_MAX: Duration = Duration::from_secs(9);
/// A read asks for twice as much as the previous read has returned, within these bounds.
const READ_BYTES_MIN: usize = 4 << 10;
const READ_BYTES_MAX: usize = 32 << 10;
/// A client may send a whole pipeline before it reads the first reply. Beyond this size, its input leaves a quarter of the budget to others.
const LARGE_PIPELINE_BYTES: usize = 64 << 20;
/// A connection is closed if it holds memory and makes no progress for this long.
const STALL_TIME: Duration = Duration::from_secs(30);
/// The same while the budget is used up, so that other clients wait for the memory.
const SHORT_STALL_TIME: Duration = Duration::from_secs(3);
/// The same while the budget is overdrawn, so that the writes of other clients wait.
const SHORTEST_STALL_TIME: Duration = Duration::from_millis(250);
/// How often a connection that waits for memory looks at the budget.
pub(super) const MEMORY_PAUSE: Duration = Duration::from_millis(20);

static FULL: LogThrottle = LogThrottle::new();

pub(super) type Reader = Box<dyn AsyncRead + Unpin>;
pub(super) type Writer = Box<dyn AsyncWrite + Unpin>;
/// The connection and its [outbox](super::outbox) write in turns.
pub(super) type SharedWriter = Rc<Mutex<Writer>>;
/// One connection of a worker may exceed the budget to complete a command or a block. Otherwise, several connections that each hold a part
/// would wait for one another. While replies exceed the budget, that connection may also begin a command. Otherwise, the command would wait
/// until every stalled reader has had its turn and is closed.
pub(super) type Overdraft = Arc<Mutex<()>>;

pub(super) struct Socket {
    reader: Reader,
    pub(super) writer: SharedWriter,
    budget: Budget,
    /// The limit of the budget.
    limit: usize,
    overdraft: Overdraft,
    overdrawing: Option<OwnedMutexGuard<()>>,
    reservation: Reservation,
    reserved_bytes: usize,
    read_bytes: usize,
    upload: Upload,
}

/// The progress of a connection that holds much memory, since it has last sent [`LARGE_BYTES`].
#[derive(Default)]
struct Upload {
    bytes: usize,
    /// The time that was spent waiting for the client, in periods in which the budget has refused something.
    delay: Duration,
    /// The waiting time of the current period, and the budget's refusals before that period.
    period: Duration,
    refusals: u64,
}

impl Upload {
    /// Returns whether the connection has kept others waiting for too long. A period spans many reads, because a client that sends a few
    /// bytes at a time would have few reads during which something is refused.
    fn handle_wait(&mut self, time: Duration, refusals: u64) -> bool {
        self.period += time;
        if self.period >= SHORT_STALL_TIME {
            let period = std::mem::take(&mut self.period);
            if std::mem::replace(&mut self.refusals, refusals) < refusals {
                self.delay += period;
            }
        }
        self.delay >= SILENCE_MAX
    }
}

impl Socket {
    pub(super) fn new(
        reader: Reader,
        writer: Writer,
        budget: Budget,
        limit: usize,
        overdraft: Overdraft,
    ) -> Self {
        let writer = Rc::new(Mutex::new(writer));
        let reservation = Reservation::default();
        Self {
            reader,
            writer,
            budget,
            limit,
            overdraft,
            overdrawing: None,
            reservation,
            reserved_bytes: 0,
            read_bytes: READ_BYTES_MIN,
            upload: Upload::default(),
        }
    }

    /// Adds to the connection's input, once the budget allows that. Nothing is lost if the future is dropped.
    pub(super) async fn read(&mut self, connection: &mut Connection) -> io::Result<()> {
        self.admit(connection.bytes(), !connection.is_blocked()).await?;
        let missing = connection.awaited_bytes().saturating_sub(connection.input().len());
        // Neither an open block nor a blocked command is a stalled upload.
        let may_wait = connection.is_in_block() || connection.is_blocked();
        let may_stall = self.reserved_bytes > 0 && !may_wait || missing >= COUNTED_BYTES_MIN;
        let (input, wanted) = (connection.input(), missing.max(self.read_bytes));
        // Words that have been parsed keep their buffer alive, so the buffer is filled before the next one is allocated.
        if !input.try_reclaim(wanted) && input.capacity() - input.len() < missing.max(wanted / 4) {
            input.reserve(wanted);
        }
        if input.is_empty() && input.capacity() > 2 * wanted {
            *input = bytes::BytesMut::with_capacity(wanted);
        }
        let mut space = input.limit(wanted);
        let (mut silent, is_large) =
            (Duration::ZERO, self.reserved_bytes >= LARGE_BYTES || self.overdrawing.is_some());
        let read = loop {
            let reading = self.reader.read_buf(&mut space);
            if !may_stall && !is_large {
                break reading.await?;
            }
            let began = Instant::now();
            let result = timeout(SHORT_STALL_TIME, reading).await;
            silent += began.elapsed();
            let is_in_the_way =
                is_large && self.upload.handle_wait(began.elapsed(), self.budget.refusals());
            if may_stall && silent >= STALL_TIME || is_in_the_way {
                return Err(ErrorKind::TimedOut.into());
            } else if let Ok(read) = result {
                break read?;
            }
        };
        self.upload.bytes += read;
        if !is_large || self.upload.bytes >= LARGE_BYTES {
            self.upload = Upload { refusals: self.budget.refusals(), ..Upload::default() };
        }
        self.read_bytes = (2 * read).clamp(READ_BYTES_MIN, READ_BYTES_MAX);
        if read == 0 {
            connection.handle_end_of_input();
        }
        Ok(())
    }

    /// Reads a little of what has arrived, without waiting. The connection thus learns whether its client has gone.
    pub(super) fn read_arrived(&mut self, connection: &mut Connection) -> io::Result<()> {
        while !connection.has_input_ended()
            && connection.input().len() < READ_BYTES_MAX
            && let Some(read) = unconstrained(self.read(connection)).now_or_never()
        {
            read?;
        }
        Ok(())
    }

    /// Sends the connection's output. Many clients read only after they have sent a whole pipeline, so input is buffered meanwhile.
    pub(super) async fn write(&mut self, connection: &mut Connection) -> io::Result<()> {
        if connection.output().is_empty() {
            return Ok(());
        }
        self.count(connection.bytes());
        let mut output = std::mem::take(connection.output());
        let (mut rest, mut has_ended) = (&output[..], false);
        let writer = Rc::clone(&self.writer);
        let (mut writer, mut stalled) = (writer.lock().await, Duration::ZERO);
        // The socket usually takes everything at once, and then no timer is needed.
        if let Some(written) = writer.write(rest).now_or_never() {
            rest = &rest[written?..];
        }
        while !rest.is_empty() {
            let is_large = connection.input().len() >= LARGE_PIPELINE_BYTES;
            let spared = READ_BYTES_MAX + if is_large { self.limit / 4 } else { 0 };
            let has_room = self.budget.free_bytes() > spared;
            let may_read = !has_ended && connection.client.is_authenticated && has_room;
            let reader = &mut self.reader;
            let read_ahead = async {
                connection.input().reserve(READ_BYTES_MAX);
                reader.read_buf(&mut connection.input().limit(READ_BYTES_MAX)).await
            };
            tokio::select! {
                biased;
                written = writer.write(rest) => match written? {
                    0 => return Err(ErrorKind::WriteZero.into()),
                    written => (rest, stalled) = (&rest[written..], Duration::ZERO),
                },
                read = read_ahead, if may_read => {
                    // The next read reports the end again.
                    (has_ended, stalled) = (read? == 0, Duration::ZERO);
                    self.count(connection.bytes() + output.len());
                }
                () = sleep(SHORTEST_STALL_TIME) => {
                    stalled += SHORTEST_STALL_TIME;
                    if stalled >= self.stall_time() {
                        if !has_room && let Some(suppressed) = FULL.due(std::time::Instant::now()) {
                            tracing::warn!(
                                suppressed,
                                unread_bytes = connection.input().len(),
                                "a Redis connection is closed, because it reads no replies, and limits.inflight_bytes has no room for more of its pipeline: send smaller pipelines, or raise the limit"
                            );
                        }
                        return Err(ErrorKind::TimedOut.into());
                    }
                }
            }
        }
        match writer.flush().now_or_never() {
            Some(flushed) => flushed?,
            None => timeout(STALL_TIME, writer.flush()).await??,
        }
        if output.capacity() <= COUNTED_BYTES_MIN {
            output.clear();
            *connection.output() = output;
        }
        self.count(connection.bytes());
        Ok(())
    }

    /// Whether other connections have overdrawn the budget so far that no further write should be sent. The reply to a write must be kept.
    pub(super) fn is_overdrawn(&self) -> bool {
        self.bytes_of_others() > self.limit.saturating_mul(2)
    }

    /// Whether the connection may keep the reply to a read. Replies may exceed the budget by half, because input can fill the budget and
    /// is only freed by replies.
    pub(super) fn may_keep(&self, reply_bytes: usize) -> bool {
        reply_bytes < COUNTED_BYTES_MIN
            || self.bytes_of_others() <= self.limit.saturating_add(self.limit / 2)
    }

    /// How long the client may leave its replies unread.
    fn stall_time(&self) -> Duration {
        if self.reserved_bytes == 0 || self.budget.free_bytes() > 0 {
            STALL_TIME
        } else if self.budget.bytes() > self.limit.saturating_mul(2) {
            SHORTEST_STALL_TIME
        } else {
            SHORT_STALL_TIME
        }
    }

    fn bytes_of_others(&self) -> usize {
        self.budget.bytes().saturating_sub(self.reserved_bytes)
    }

    /// Closes the connection. Unread input would make the system reset the connection, and the client could lose its last replies. So the
    /// input is discarded for some time.
    pub(super) async fn close(mut self, time: Duration) -> io::Result<()> {
        self.count(0);
        let closing = async {
            self.writer.lock().await.shutdown().await?;
            tokio::io::copy(&mut self.reader, &mut tokio::io::sink()).await.map(drop)
        };
        timeout(time, closing).await.unwrap_or(Ok(()))
    }

    /// Counts bytes that are in memory already.
    pub(super) fn count(&mut self, bytes: usize) {
        let bytes = if bytes < COUNTED_BYTES_MIN { 0 } else { bytes };
        if bytes < self.reserved_bytes {
            self.overdrawing = None;
        }
        if bytes != self.reserved_bytes {
            (self.reservation, self.reserved_bytes) = (self.budget.reserve_anyway(bytes), bytes);
        }
    }

    /// Waits until the budget has space for so many bytes in all.
    async fn admit(&mut self, bytes: usize, may_overdraw: bool) -> io::Result<()> {
        if bytes < COUNTED_BYTES_MIN
            || bytes <= self.reserved_bytes
            || may_overdraw && self.overdrawing.is_some()
        {
            self.count(bytes);
            return Ok(());
        }
        let (held, began) = (self.reserved_bytes, Instant::now());
        loop {
            // A connection must not wait for its own reservation.
            self.count(0);
            let reserved = self.budget.reserve(bytes);
            if reserved.is_err() && may_overdraw && (held > 0 || self.budget.bytes() > self.limit) {
                self.overdrawing = Arc::clone(&self.overdraft).try_lock_owned().ok();
            }
            self.count(if reserved.is_ok() || self.overdrawing.is_some() { bytes } else { held });
            match reserved {
                Ok(_) => return Ok(()),
                Err(_) if self.overdrawing.is_some() => return Ok(()),
                Err(_) if began.elapsed() < STALL_TIME => sleep(MEMORY_PAUSE).await,
                Err(refusal) => return Err(io::Error::other(refusal.detail.into_owned())),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ringfort_redis::connection::{Action, Client, Limits, Sessions};
    use ringfort_types::Monotonic;
    use tokio::io::DuplexStream;
    use tokio::time::interval;

    use super::*;

    const LIMIT: usize = 64 << 20;

    fn echo(len: usize) -> String {
        format!("*2\r\n$4\r\nECHO\r\n${len}\r\n{}\r\n", "v".repeat(len))
    }

    /// The client's end of a connection, and the node's end, which discards its output.
    fn connect(budget: &Budget, overdraft: &Overdraft) -> (DuplexStream, Socket, Connection) {
        let (client, reader) = tokio::io::duplex(LIMIT);
        let (reader, writer) = (Box::new(reader), Box::new(tokio::io::sink()));
        let connection = Connection::new(
            Client { is_authenticated: true, ..Client::default() },
            Limits { value_bytes_max: LIMIT, request_bytes_max: LIMIT },
        );
        (client, Socket::new(reader, writer, budget.clone(), LIMIT, overdraft.clone()), connection)
    }

    /// A client holds a large block, and queues a value of `bytes` after each `pause`. Returns when the client is closed, if that happens
    /// within a minute. With `is_short`, the budget refuses another client once a second.
    async fn closed_after(bytes: usize, pause: Duration, is_short: bool) -> Option<Duration> {
        let budget = Budget::new(LIMIT);
        let (mut client, mut socket, mut connection) = connect(&budget, &Overdraft::default());
        connection.input().extend(format!("MULTI\r\n{}", echo(2 * LARGE_BYTES)).bytes());
        let (began, mut sessions) = (Instant::now(), Sessions::new(1));
        let serve = async {
            loop {
                let action = connection.poll(Monotonic(0), &mut sessions, &|_| 0);
                assert!(matches!(action, Action::Read), "{action:?}");
                socket.write(&mut connection).await.unwrap();
                if socket.read(&mut connection).await.is_err() {
                    return began.elapsed();
                }
            }
        };
        let (mut sends, mut refusals) = (interval(pause), interval(Duration::from_secs(1)));
        let others = async {
            while began.elapsed() < Duration::from_secs(60) {
                tokio::select! {
                    biased;
                    _ = refusals.tick() => drop(budget.reserve(if is_short { LIMIT } else { 0 })),
                    _ = sends.tick() => client.write_all(echo(bytes).as_bytes()).await.unwrap(),
                }
            }
        };
        tokio::select! {
            biased;
            closed = serve => Some(closed),
            () = others => None,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_block_that_trickles_is_closed_while_others_lack_memory() {
        for pause_ms in [10, 2_000, 100_000] {
            let closed = closed_after(1, Duration::from_millis(pause_ms), true).await;
            let seconds = closed.map(|time| time.as_secs());
            assert!(matches!(seconds, Some(9..=12)), "{pause_ms} ms: {closed:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_block_stays_if_it_advances_or_nobody_waits() {
        let pause = Duration::from_secs(1);
        assert_eq!(closed_after(LARGE_BYTES / 4, pause, true).await, None);
        assert_eq!(closed_after(1, pause, false).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn one_large_command_at_a_time_passes_the_replies_of_stalled_readers() {
        let (budget, overdraft) = (Budget::new(LIMIT), Overdraft::default());
        let _replies = budget.reserve_anyway(LIMIT + LIMIT / 2);
        let mut uploads = [(); 2].map(|()| connect(&budget, &overdraft));
        let mut are_read = Vec::new();
        for (client, socket, connection) in &mut uploads {
            connection.input().extend(echo(LARGE_BYTES).bytes().take(2 * COUNTED_BYTES_MIN));
            client.write_all(b"v").await.unwrap();
            are_read.push(timeout(Duration::from_secs(1), socket.read(connection)).await.is_ok());
        }
        assert_eq!(are_read, [true, false]);
    }
}
