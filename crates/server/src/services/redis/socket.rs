//! The bytes of one connection, and their share of the worker's memory budget.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::BufMut;
use futures_util::FutureExt;
use ringfort_api::{Budget, Reservation};
use ringfort_listener::log_throttle::LogThrottle;
use ringfort_redis::connection::Connection;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::task::{consume_budget, unconstrained};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::io::poll_read_buf;

/// A connection with fewer bytes is not counted. The memory for connections covers these bytes.
const COUNTED_BYTES_MIN: usize = 16 << 10;
/// A connection that waits for its client keeps an input buffer and an output buffer up to these sizes.
const KEPT_INPUT_BYTES: usize = 8 << 10;
const KEPT_OUTPUT_BYTES: usize = 4 << 10;
/// A connection that holds counted memory has to send so many bytes within [`SILENCE_MAX`] while the budget refuses other clients.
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

/// How the connections of a worker exceed its budget. Clones share the state.
#[derive(Clone, Default)]
pub(super) struct Overdraft {
    /// One connection may exceed the budget to complete a command or a block. Otherwise, several connections that each hold a part would
    /// wait for one another. While replies exceed the budget, that connection may also begin a command. Otherwise, the command would wait
    /// until every stalled reader has had its turn and is closed.
    turn: Arc<Mutex<()>>,
    /// The replies that wait for their clients.
    replies: Budget,
}

pub(super) struct Socket {
    reader: Reader,
    pub(super) writer: SharedWriter,
    budget: Budget,
    /// The limit of the budget, unless the node is short of memory.
    limit: usize,
    overdraft: Overdraft,
    overdrawing: Option<OwnedMutexGuard<()>>,
    reservation: Reservation,
    reserved_bytes: usize,
    /// The part of the reservation that the budget has granted. The rest was in memory already when it was counted.
    admitted_bytes: usize,
    read_bytes: usize,
    /// The size of the largest input buffer that the connection may still keep alive.
    buffer_bytes: usize,
    upload: Upload,
}

/// The progress of a connection that holds counted memory, since it has last sent [`LARGE_BYTES`].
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
            admitted_bytes: 0,
            read_bytes: READ_BYTES_MIN,
            buffer_bytes: 0,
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
        let (mut silent, holds_memory) = (Duration::ZERO, self.reserved_bytes > 0);
        let read = loop {
            let reading = poll_fn(|context| self.poll_read(context, connection, missing));
            if !may_stall && !holds_memory {
                break reading.await?;
            }
            let began = Instant::now();
            let result = timeout(SHORT_STALL_TIME, reading).await;
            silent += began.elapsed();
            let is_in_the_way =
                holds_memory && self.upload.handle_wait(began.elapsed(), self.budget.refusals());
            if may_stall && silent >= STALL_TIME || is_in_the_way {
                return Err(ErrorKind::TimedOut.into());
            } else if let Ok(read) = result {
                break read?;
            }
        };
        self.upload.bytes += read;
        if !holds_memory || self.upload.bytes >= LARGE_BYTES {
            self.upload = Upload { refusals: self.budget.refusals(), ..Upload::default() };
        }
        // What has been read cannot be refused any more, so reads stay small while the budget is used up.
        let may_grow = 2 * read > READ_BYTES_MIN
            && (self.budget.free_bytes() > 0 || self.overdrawing.is_some());
        self.read_bytes = if may_grow { (2 * read).min(READ_BYTES_MAX) } else { READ_BYTES_MIN };
        if read == 0 {
            connection.handle_end_of_input();
        }
        Ok(())
    }

    /// Reads the `missing` bytes of an argument, or whatever has arrived. A connection that has to wait gives up a large buffer.
    #[inline]
    fn poll_read(
        &mut self,
        context: &mut Context<'_>,
        connection: &mut Connection,
        missing: usize,
    ) -> Poll<io::Result<usize>> {
        let input = connection.input();
        // More room for what follows a large argument would take a copy of that argument.
        let is_large = missing > 0 && input.len() >= READ_BYTES_MAX;
        let wanted = if is_large { missing } else { missing.max(self.read_bytes) };
        // Words that have been parsed keep their buffer alive, so the buffer is filled before the next one is allocated.
        if !input.try_reclaim(wanted) && input.capacity() - input.len() < missing.max(wanted / 4) {
            input.reserve(wanted);
            self.buffer_bytes = self.buffer_bytes.max(input.capacity());
        }
        let read = poll_read_buf(Pin::new(&mut self.reader), context, &mut input.limit(wanted));
        if read.is_pending() {
            connection.shrink();
            if self.buffer_bytes > KEPT_INPUT_BYTES && self.buffer_bytes > 2 * connection.bytes() {
                connection.release_input();
                self.buffer_bytes = 0;
            }
        }
        read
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
        self.count_arrived(connection, 0);
        let mut output = std::mem::take(connection.output());
        let (mut rest, bytes, shared) = (&output[..], output.len(), Rc::clone(&self.writer));
        consume_budget().await;
        let mut writer = match shared.try_lock() {
            Ok(writer) => writer,
            // Invalidations have filled the socket.
            Err(_) => self.read_during(connection, bytes, Box::pin(shared.lock())).await?,
        };
        // The socket usually takes everything at once, and then no timer is needed.
        if let Some(written) = writer.write(rest).now_or_never() {
            rest = &rest[written?..];
        }
        while !rest.is_empty() {
            match self.read_during(connection, bytes, pin!(writer.write(rest))).await?? {
                0 => return Err(ErrorKind::WriteZero.into()),
                written => rest = &rest[written..],
            }
        }
        match writer.flush().now_or_never() {
            Some(flushed) => flushed?,
            None => self.read_during(connection, bytes, pin!(writer.flush())).await??,
        }
        if output.capacity() <= KEPT_OUTPUT_BYTES {
            output.clear();
            *connection.output() = output;
        }
        self.count_arrived(connection, 0);
        Ok(())
    }

    /// Buffers input during a step that waits until the client reads. The connection holds so many bytes of output meanwhile.
    async fn read_during<T>(
        &mut self,
        connection: &mut Connection,
        output_bytes: usize,
        mut step: impl Future<Output = T> + Unpin,
    ) -> io::Result<T> {
        let _unread = self.overdraft.replies.reserve_anyway(output_bytes);
        let (mut has_ended, mut stalled) = (false, Duration::ZERO);
        loop {
            let is_large = connection.input().len() >= LARGE_PIPELINE_BYTES;
            let spared = READ_BYTES_MAX + if is_large { self.limit / 4 } else { 0 };
            let has_room = self.budget.free_bytes() > spared;
            let may_read = !has_ended && connection.client.is_authenticated && has_room;
            let (reader, buffer_bytes) = (&mut self.reader, &mut self.buffer_bytes);
            let read_ahead = async {
                connection.input().reserve(READ_BYTES_MAX);
                *buffer_bytes = connection.input().capacity().max(*buffer_bytes);
                reader.read_buf(&mut connection.input().limit(READ_BYTES_MAX)).await
            };
            tokio::select! {
                biased;
                result = &mut step => return Ok(result),
                read = read_ahead, if may_read => {
                    // The next read reports the end again.
                    (has_ended, stalled) = (read? == 0, Duration::ZERO);
                    self.count_arrived(connection, output_bytes);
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
    }

    /// Whether the replies of other connections have overdrawn the budget so far that no further write should be sent. The reply to a write must be kept.
    pub(super) fn is_overdrawn(&self) -> bool {
        self.overdraft.replies.bytes() > self.overdrawn_bytes()
    }

    /// Whether the connection may keep the reply to a read. Replies may exceed the budget by half, because input can fill the budget and
    /// is only freed by replies. But slow readers must not overdraw the budget, which would stop all writes.
    pub(super) fn may_keep(&self, reply_bytes: usize) -> bool {
        if reply_bytes < COUNTED_BYTES_MIN {
            return true;
        }
        let (others, limit) = (self.bytes_of_others(), self.budget.limit());
        others <= limit.saturating_add(limit / 2)
            && others + reply_bytes <= self.overdrawn_bytes() - limit / 4
            || others == 0
            || self.budget.fits(reply_bytes)
    }

    /// Beyond this size, the budget is overdrawn. That is twice its limit, unless the node is short of memory.
    fn overdrawn_bytes(&self) -> usize {
        self.limit.saturating_add(self.budget.limit())
    }

    /// How long the client may leave its replies unread.
    fn stall_time(&self) -> Duration {
        if self.reserved_bytes == 0 || self.budget.free_bytes() > 0 {
            STALL_TIME
        } else if self.budget.bytes() > self.overdrawn_bytes() {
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

    /// Counts the memory of a connection, and `more` bytes. Bytes that were only announced stay out until the budget admits them.
    #[inline]
    pub(super) fn count_arrived(&mut self, connection: &Connection, more: usize) {
        let mut bytes = connection.bytes() + more;
        if bytes >= COUNTED_BYTES_MIN {
            bytes = self
                .admitted_bytes
                .clamp(bytes.saturating_sub(connection.unarrived_bytes()), bytes);
        }
        self.count(bytes);
    }

    /// Counts bytes whatever the budget's limit is.
    fn count(&mut self, bytes: usize) {
        let bytes = if bytes < COUNTED_BYTES_MIN { 0 } else { bytes };
        // A command shrinks a little whenever its input is parsed. If it is still beyond the limit, no further one may join it.
        if bytes < self.reserved_bytes && bytes <= self.budget.limit().max(self.reserved_bytes / 2)
        {
            self.overdrawing = None;
        }
        if bytes != self.reserved_bytes {
            (self.reservation, self.reserved_bytes) = (self.budget.reserve_anyway(bytes), bytes);
            self.admitted_bytes = self.admitted_bytes.min(bytes);
        }
    }

    /// Waits until the budget has space for so many bytes in all.
    async fn admit(&mut self, bytes: usize, may_overdraw: bool) -> io::Result<()> {
        if bytes < COUNTED_BYTES_MIN
            || bytes <= self.admitted_bytes
            || may_overdraw && self.overdrawing.is_some()
        {
            self.count(bytes);
            self.admitted_bytes = self.reserved_bytes;
            return Ok(());
        }
        let (held, began) = (self.reserved_bytes.min(bytes), Instant::now());
        loop {
            // A connection must not wait for its own reservation.
            self.count(0);
            let reserved = self.budget.reserve(bytes);
            let overdraws = match reserved {
                // An empty budget admits a command of any size.
                Ok(_) => bytes > self.budget.limit(),
                Err(_) => held > 0 || self.budget.bytes() > self.budget.limit(),
            };
            if may_overdraw && overdraws {
                self.overdrawing = Arc::clone(&self.overdraft.turn).try_lock_owned().ok();
            }
            let (Err(refusal), None) = (reserved, &self.overdrawing) else {
                self.count(bytes);
                self.admitted_bytes = bytes;
                return Ok(());
            };
            self.count(held);
            if began.elapsed() >= STALL_TIME {
                return Err(io::Error::other(refusal.detail.into_owned()));
            }
            sleep(MEMORY_PAUSE).await;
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

    /// A client holds a block, and queues a value of `bytes` after each `pause`. Returns when the client is closed, if that happens
    /// within a minute. With `is_short`, the budget refuses another client once a second.
    async fn closed_after(bytes: usize, pause: Duration, is_short: bool) -> Option<Duration> {
        let budget = Budget::new(LIMIT);
        let (mut client, mut socket, mut connection) = connect(&budget, &Overdraft::default());
        connection.input().extend(format!("MULTI\r\n{}", echo(2 * COUNTED_BYTES_MIN)).bytes());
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
    async fn a_block_that_trickles_is_closed_while_others_lack_memory() {
        for pause_ms in [10, 2_000, 100_000] {
            let closed = closed_after(1, Duration::from_millis(pause_ms), true).await;
            let seconds = closed.map(|time| time.as_secs());
            assert!(matches!(seconds, Some(9..=12)), "{pause_ms} ms: {closed:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_one_command_exceeds_the_budget() {
        let (budget, overdraft, large) = (Budget::new(1 << 20), Overdraft::default(), 8 << 20);
        let [(_, mut first, _), (_, mut second, _)] =
            [(); 2].map(|()| connect(&budget, &overdraft));
        first.admit(large, true).await.unwrap();
        first.count(large - 1000);
        assert!(timeout(SHORT_STALL_TIME, second.admit(large, true)).await.is_err());
        first.count(COUNTED_BYTES_MIN);
        second.count(COUNTED_BYTES_MIN);
        second.admit(large, true).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_bytes_of_a_large_argument_do_not_enlarge_its_buffer() {
        let (mut client, mut socket, mut connection) =
            connect(&Budget::new(LIMIT), &Overdraft::default());
        let (command, mut sessions) = (echo(1 << 20), Sessions::new(1));
        for part in [&command[..100], &command[100..command.len() - 9], &command[..1]] {
            client.write_all(part.as_bytes()).await.unwrap();
            socket.read(&mut connection).await.unwrap();
            connection.poll(Monotonic(0), &mut sessions, &|_| 0);
        }
        assert!(connection.input().len() > (1 << 20) - 9);
        assert!(connection.input().capacity() < command.len() + READ_BYTES_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn a_block_stays_if_it_advances_or_nobody_waits() {
        let pause = Duration::from_secs(1);
        assert_eq!(closed_after(LARGE_BYTES / 4, pause, true).await, None);
        assert_eq!(closed_after(1, pause, false).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_pipeline_is_read_while_invalidations_or_a_flush_wait_for_the_client() {
        const SOCKET_BYTES: usize = 64;
        let reply = [b'r'; 2 * SOCKET_BYTES];
        for has_invalidations in [true, false] {
            let (_, mut socket, mut connection) =
                connect(&Budget::new(LIMIT), &Overdraft::default());
            let (mut client, node) = tokio::io::duplex(SOCKET_BYTES);
            let (reader, writer) = tokio::io::split(node);
            // As with TLS, only the flush finds the socket full.
            let writer: Writer = Box::new(tokio::io::BufWriter::new(writer));
            let shared = Rc::new(Mutex::new(writer));
            socket.reader = Box::new(reader);
            socket.writer = Rc::clone(&shared);
            connection.output().extend(reply);
            let invalidating = shared.try_lock().ok().filter(|_| has_invalidations);
            let conversation = async {
                client.write_all(echo(1000).as_bytes()).await?;
                drop(invalidating);
                client.read_exact(&mut [0; 2 * SOCKET_BYTES]).await
            };
            let both = async { tokio::try_join!(socket.write(&mut connection), conversation) };
            let ((), read) = timeout(STALL_TIME / 2, both).await.unwrap().unwrap();
            assert_eq!(read, reply.len());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_that_waits_keeps_no_large_buffer() {
        let (mut client, mut socket, mut connection) =
            connect(&Budget::new(LIMIT), &Overdraft::default());
        client
            .write_all(format!("{}*2\r\n$4\r\nECHO\r\n$2\r\nv", echo(60_000)).as_bytes())
            .await
            .unwrap();
        let mut sessions = Sessions::new(1);
        while timeout(Duration::from_secs(1), socket.read(&mut connection)).await.is_ok() {
            connection.poll(Monotonic(0), &mut sessions, &|_| 0);
            socket.write(&mut connection).await.unwrap();
        }
        assert_eq!(connection.input().capacity(), 1 + READ_BYTES_MIN, "the byte has a new buffer");
        client.write_all(b"w\r\n").await.unwrap();
        socket.read(&mut connection).await.unwrap();
        connection.poll(Monotonic(0), &mut sessions, &|_| 0);
        assert_eq!(connection.output(), b"$2\r\nvw\r\n");
    }

    #[tokio::test(start_paused = true)]
    async fn a_block_needs_admission_although_its_commands_get_replies() {
        for (bytes, commands) in [(200_000, 1), (100, 2000)] {
            let (budget, overdraft) = (Budget::new(LIMIT), Overdraft::default());
            let _others = (budget.reserve_anyway(LIMIT - 1), overdraft.turn.try_lock().unwrap());
            let _medium =
                Vec::from_iter(std::iter::from_fn(|| budget.reserve(COUNTED_BYTES_MIN).ok()));
            let (mut client, mut socket, mut connection) = connect(&budget, &overdraft);
            client
                .write_all(format!("MULTI\r\n{}", echo(bytes).repeat(commands)).as_bytes())
                .await
                .unwrap();
            let (before, mut sessions) = (budget.bytes(), Sessions::new(1));
            while socket.read(&mut connection).await.is_ok() {
                connection.poll(Monotonic(0), &mut sessions, &|_| 0);
                socket.write(&mut connection).await.unwrap();
                assert!(budget.bytes() < before + 2 * COUNTED_BYTES_MIN, "{commands}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn one_large_command_at_a_time_passes_the_replies_of_stalled_readers() {
        let (budget, overdraft) = (Budget::new(LIMIT), Overdraft::default());
        let _replies = budget.reserve_anyway(LIMIT + LIMIT / 2);
        let mut uploads = [(); 2].map(|()| connect(&budget, &overdraft));
        let mut are_read = Vec::new();
        for (client, socket, connection) in &mut uploads {
            connection.input().extend(echo(4 * LARGE_BYTES).bytes().take(3 * LARGE_BYTES));
            client.write_all(b"v").await.unwrap();
            are_read.push(timeout(Duration::from_secs(1), socket.read(connection)).await.is_ok());
        }
        assert_eq!(are_read, [true, false]);
    }
}
