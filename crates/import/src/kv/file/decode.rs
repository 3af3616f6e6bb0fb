//! Turns the bytes of a file into UTF-8, as a stream.
//!
//! What cannot be decoded becomes a byte that is not UTF-8. The reader of rows finds it there, and knows its line.

use std::io::{self, BufRead, BufReader, Cursor, Read};
use std::ops::Range;

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};

use super::problem::ReadError;

pub(super) const BUFFER_BYTES: usize = 64 << 10;
/// Enough for each beginning in [`OTHER_FILES`].
const SAMPLE_BYTES: u64 = 8;
const NEVER_UTF_8: u8 = 0xff;

/// The first bytes of files that are no text, and what to do with each.
const OTHER_FILES: [(&[u8], &str); 5] = [
    (b"PK\x03\x04", "this is a workbook or a ZIP archive: save the sheet as CSV"),
    (b"\xd0\xcf\x11\xe0", "this is a workbook: save the sheet as CSV"),
    (b"\x1f\x8b", "the file is compressed: use `gunzip < FILE | ringfort kv import`"),
    (b"\x28\xb5\x2f\xfd", "the file is compressed: use `unzstd < FILE | ringfort kv import`"),
    (b"\xfd7zXZ", "the file is compressed: use `unxz < FILE | ringfort kv import`"),
];

/// The text of a file.
pub(super) type Text = Box<dyn Read + Send>;

/// Returns the text without its byte-order mark. The mark overrides `given`.
pub(super) fn text(mut bytes: Text, given: Option<&'static Encoding>) -> Result<Text, ReadError> {
    let mut sample = Vec::new();
    bytes.by_ref().take(SAMPLE_BYTES).read_to_end(&mut sample)?;
    if let Some((_, remedy)) = OTHER_FILES.iter().find(|(begin, _)| sample.starts_with(begin)) {
        return Err(ReadError::file(1, remedy));
    }
    Ok(Box::new(Decoded {
        bytes: BufReader::with_capacity(BUFFER_BYTES, Cursor::new(sample).chain(bytes)),
        decoder: Some(given.unwrap_or(UTF_8).new_decoder()),
        text: vec![0; BUFFER_BYTES + 1],
        unread: 0..0,
    }))
}

/// Drives the decoder. The reader of `encoding_rs_io` cannot do that, because it replaces malformed bytes.
struct Decoded<R> {
    bytes: BufReader<R>,
    /// `None` after the end of the input.
    decoder: Option<Decoder>,
    /// The decoder's output, with one more byte for [`NEVER_UTF_8`].
    text: Vec<u8>,
    unread: Range<usize>,
}

impl<R: Read> Read for Decoded<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            let Some(decoder) = &mut self.decoder else { return Ok(0) };
            let bytes = self.bytes.fill_buf()?;
            let is_last = bytes.is_empty();
            let text = &mut self.text[..BUFFER_BYTES];
            let (result, read, written) =
                decoder.decode_to_utf8_without_replacement(bytes, text, is_last);
            self.bytes.consume(read);
            self.unread = 0..written;
            match result {
                DecoderResult::Malformed(..) => {
                    self.text[written] = NEVER_UTF_8;
                    self.unread.end += 1;
                }
                DecoderResult::InputEmpty if is_last => self.decoder = None,
                DecoderResult::InputEmpty | DecoderResult::OutputFull => {}
            }
        }
        let length = (&self.text[self.unread.clone()]).read(buffer)?;
        self.unread.start += length;
        Ok(length)
    }
}
