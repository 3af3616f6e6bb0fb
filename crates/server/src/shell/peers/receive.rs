//! Reads the frames of an accepted connection, and hands them to the host.

use std::io;
use std::sync::Arc;
use std::time::Instant;

use bytes::BytesMut;
use ringfort_proto::{FRAME_BYTES_MAX, decode_frame};
use tokio::io::AsyncReadExt;
use tokio::sync::Semaphore;
use tokio_util::codec::{Decoder, LengthDelimitedCodec};

use super::accepted_starts::StartConnection;
use super::connection::Connection;
use super::hello::Hello;
use super::shared::{Received, Shared, WindowPermit};

/// The size of a buffer, and the free part below which a read allocates a new one.
const READ_BYTES: usize = 64 << 10;
const READ_BYTES_MIN: usize = 16 << 10;
/// Behind a frame longer than this the buffer is given up, so that a connection that is silent holds no more.
const KEPT_BYTES_MAX: usize = 1 << 20;

/// Reads frames until the connection ends, and says so where that is no ordinary end.
pub(super) async fn serve_frames(
    shared: &Shared,
    connection: Connection,
    hello: &Hello,
    start: &StartConnection,
) {
    shared.count_accepted(|stats| stats.connections += 1);
    let _count = Counted(shared);
    shared.nudge(hello.number);
    shared.call(|host| host.handle_accepted(hello.number));
    let channel = hello.channel.as_str();
    match read_frames(shared, connection, hello, start).await {
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            shared.count_accepted(|stats| stats.malformed += 1);
            if let Some(suppressed) = shared.options.notes.strangers(Instant::now()) {
                tracing::warn!(node = %hello.node_id, channel, suppressed, "a connection was closed: {error}");
            }
        }
        Err(error) => {
            tracing::debug!(node = %hello.node_id, channel, "a connection broke: {error}");
        }
    }
}

struct Counted<'a>(&'a Shared);

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.count_accepted(|stats| stats.connections -= 1);
    }
}

async fn read_frames(
    shared: &Shared,
    mut connection: Connection,
    hello: &Hello,
    start: &StartConnection,
) -> io::Result<()> {
    let mut codec = LengthDelimitedCodec::builder().max_frame_length(FRAME_BYTES_MAX).new_codec();
    let window_bytes = shared.options.window_bytes.max(1);
    let window = Arc::new(Semaphore::new(window_bytes as usize));
    let (mut buffer, mut mark) = (BytesMut::new(), 0);
    loop {
        let mut longest = 0;
        while let Some(body) = codec.decode(&mut buffer)? {
            let bytes = body.len();
            longest = longest.max(bytes);
            let share = u32::try_from(bytes).unwrap_or(u32::MAX).clamp(1, window_bytes);
            let permit = Arc::clone(&window).acquire_many_owned(share).await;
            let permit = WindowPermit::new(permit.map_err(io::Error::other)?);
            // Values stay where they are, in the bytes that were read.
            let frame = decode_frame(body.freeze())
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
            if frame.mark > mark {
                mark = frame.mark;
                if !shared.options.ledger.handle_mark(hello, mark) {
                    return Err(io::Error::other("another start of the node has gone on"));
                }
            }
            shared.count_accepted(|stats| {
                stats.frames += 1;
                stats.bytes += bytes as u64 + 4;
            });
            let (from, channel) = (hello.number, hello.channel);
            shared.call(|host| host.handle_frame(Received { from, channel, frame, permit }));
        }
        if longest > KEPT_BYTES_MAX && buffer.is_empty() {
            buffer = BytesMut::new();
        }
        if buffer.capacity() - buffer.len() < READ_BYTES_MIN {
            buffer.reserve(READ_BYTES);
        }
        if connection.read_buf(&mut buffer).await? == 0 {
            let ends_between_frames = buffer.is_empty();
            return if ends_between_frames {
                Ok(())
            } else {
                Err(io::ErrorKind::UnexpectedEof.into())
            };
        }
        start.heard();
    }
}
