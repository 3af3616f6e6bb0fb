//! Limits how many frames an HTTP/2 connection reads before its requests get to run.
//!
//! The `h2` library reads all input that has arrived before it passes any of it on. It ends the connection if that input has too many
//! cancelled requests, or about 2,000 small DATA frames. Ordinary clients send that much while a node stalls for a moment. Turns keep
//! the backlog in the socket, so the length of a stall does not matter.
//!
//! A request takes memory before it can be refused. While memory is short, a turn therefore reads only a few requests.
//! Without any memory, a turn reads one frame, because hundreds of connections may have their turn before the first refusal is sent.

use super::heads::HTTP2_PREFACE;

/// A turn ends with the read that reaches this number of frames.
const FRAMES_MAX: u32 = 256;
/// While memory is short, a turn has so many frames, and a read takes so many bytes beyond the current frame.
const SHORT_FRAMES_MAX: u32 = 2;
const SHORT_AHEAD_BYTES: usize = 256;
/// The head of a frame begins with the length of its payload (RFC 9113, section 4.1).
const HEAD_BYTES: usize = 9;
const LENGTH_BYTES: usize = 3;

/// Counts the frames that a connection has read since its task was last polled.
#[derive(Debug)]
pub(crate) struct Turn {
    frames: u32,
    /// The length of the connection's largest frame.
    pub(super) largest_frame: usize,
    /// Bytes before the length of the next frame.
    skip_bytes: usize,
    /// The part of that length that has arrived, and its size.
    length: usize,
    length_bytes: usize,
}

impl Default for Turn {
    fn default() -> Self {
        Self {
            frames: 0,
            largest_frame: 0,
            skip_bytes: HTTP2_PREFACE.len(),
            length: 0,
            length_bytes: 0,
        }
    }
}

impl Turn {
    /// Begins the next turn.
    pub(crate) fn begin(&mut self) {
        self.frames = 0;
    }

    /// Whether further input has to wait for the next turn. Never true over HTTP/1.
    pub(crate) fn is_over(&self) -> bool {
        self.frames >= FRAMES_MAX
    }

    /// How many bytes the next read may take while memory is short. 0: the turn is over.
    pub(crate) fn short_read_bytes(&self) -> usize {
        if self.frames < SHORT_FRAMES_MAX { self.skip_bytes + SHORT_AHEAD_BYTES } else { 0 }
    }

    /// The same while no memory is left. A read ends with the length of the next frame.
    pub(crate) fn shortest_read_bytes(&self) -> usize {
        if self.frames == 0 { self.skip_bytes + LENGTH_BYTES - self.length_bytes } else { 0 }
    }

    /// How many bytes are missing until a connection can be known to use HTTP/2, if it is not known yet.
    pub(crate) fn preface_bytes(&self, is_http2: bool) -> Option<usize> {
        Some(self.skip_bytes).filter(|bytes| *bytes > 0 && !is_http2)
    }

    /// Follows the input. `is_http2` is true from the read that completes the preface.
    pub(crate) fn note_read(&mut self, mut bytes: &[u8], is_http2: bool) {
        loop {
            let skipped = self.skip_bytes.min(bytes.len());
            self.skip_bytes -= skipped;
            let ([byte, rest @ ..], true) = (&bytes[skipped..], is_http2) else { return };
            bytes = rest;
            self.length = self.length << 8 | usize::from(*byte);
            self.length_bytes += 1;
            if self.length_bytes == LENGTH_BYTES {
                self.skip_bytes = HEAD_BYTES - LENGTH_BYTES + self.length;
                self.largest_frame = self.largest_frame.max(self.length);
                (self.length, self.length_bytes) = (0, 0);
                self.frames += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_memory_each_turn_completes_one_frame() {
        let mut turn = Turn::default();
        assert_eq!(turn.preface_bytes(false), Some(HTTP2_PREFACE.len()));
        turn.note_read(HTTP2_PREFACE, true);
        let frames = [[0, 0, 2, 1, 0, 0, 0, 0, 1, 7, 7]; 3].concat();
        let (mut rest, mut left) = (&frames[..], Vec::new());
        while !rest.is_empty() {
            turn.begin();
            while turn.shortest_read_bytes() > 0 && !rest.is_empty() {
                let read = rest.split_off(..turn.shortest_read_bytes().min(rest.len())).unwrap();
                turn.note_read(read, true);
            }
            left.push(rest.len());
        }
        assert_eq!(left, [30, 19, 8, 0]);
    }

    #[test]
    fn frames_are_counted_in_reads_of_any_size() {
        let mut input = HTTP2_PREFACE.to_vec();
        for length in [0_u32, 1, 300, 0, 70_000, 9] {
            input.extend(&length.to_be_bytes()[1..]);
            input.resize(input.len() + 6 + length as usize, 0);
        }
        for size in [1, 2, 7, 24, 25, 4096, input.len()] {
            let (mut turn, mut read) = (Turn::default(), 0);
            for piece in input.chunks(size) {
                read += piece.len();
                turn.note_read(piece, read >= HTTP2_PREFACE.len());
            }
            assert_eq!((turn.frames, turn.skip_bytes), (6, 0), "{size}");
        }
        let mut turn = Turn::default();
        turn.note_read(&[0; 10_000], false);
        assert!(!turn.is_over());
    }
}
