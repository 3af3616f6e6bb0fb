//! Parses the commands of a client: arrays of bulk strings, and inline commands as people type them.
//!
//! A length beyond a limit is refused as soon as its header has arrived, before its content is buffered.

use bytes::{Buf, Bytes, BytesMut};

use crate::number::parse_integer;

/// The longest inline command.
pub const INLINE_BYTES_MAX: usize = 64 << 10;
/// What each argument counts besides its own bytes. It is the memory that the argument needs after parsing.
pub const ARGUMENT_BYTES: usize = size_of::<Bytes>();
/// The longest header of an array or a string.
const HEADER_BYTES_MAX: usize = 32;
/// Between commands, a parser keeps the memory for so many words.
const KEPT_WORDS_MAX: usize = 8;
/// Once so many words have arrived, their vector gets its final size. Each doubling would hold the words twice.
const GROWN_WORDS_MAX: usize = 16 << 10;

/// The input breaks the protocol or a limit. The connection cannot continue, because the start of the next command is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    #[error("invalid multibulk length")]
    ArrayLength,
    #[error("invalid bulk length")]
    BulkLength,
    #[error("expected '$', got '{}'", char::from(*.0))]
    NoBulk(u8),
    #[error("a bulk string does not end with CRLF")]
    Unterminated,
    #[error("too big inline request")]
    InlineTooLong,
    #[error("unbalanced quotes in request")]
    Quotes,
    #[error("the command is larger than {0} bytes (limits.max_request_bytes)")]
    TooLarge(usize),
}

/// The state of a command that has arrived in part.
#[derive(Debug, Default)]
pub struct Parser {
    arguments: Vec<Bytes>,
    /// The number of arguments that are missing. 0: no array has begun.
    missing: usize,
    /// The length of the next argument, once its header has been read.
    bulk: Option<usize>,
    /// The size of the command, as far as its headers have announced it.
    bytes: usize,
}

impl Parser {
    /// The memory that the incomplete command will occupy, as far as that is known.
    #[must_use]
    pub fn announced_bytes(&self) -> usize {
        self.bytes
    }

    /// The part of the announced memory that belongs to arguments whose header has not arrived.
    pub(crate) fn unbegun_bytes(&self) -> usize {
        self.missing.saturating_sub(usize::from(self.bulk.is_some())) * ARGUMENT_BYTES
    }

    /// How many bytes the input must have before the next argument is complete.
    #[must_use]
    pub fn awaited_bytes(&self) -> usize {
        self.bulk.map_or(0, |len| len + 2)
    }

    /// Takes the next command from the input: its name, and then its arguments. `None`: more input is needed. The caller may
    /// move the words out of their vector, which the parser uses again.
    ///
    /// # Errors
    /// The input is malformed, or the command is larger than `bytes_max`.
    #[inline]
    pub fn next(
        &mut self,
        input: &mut BytesMut,
        bytes_max: usize,
    ) -> Result<Option<&mut Vec<Bytes>>, ProtocolError> {
        let mut cursor = Cursor { input, parsed: 0 };
        if self.complete(&mut cursor, bytes_max)? {
            return Ok(Some(&mut self.arguments));
        }
        cursor.input.advance(cursor.parsed);
        if self.arguments.len() >= GROWN_WORDS_MAX {
            self.arguments.reserve_exact(self.missing);
        }
        Ok(None)
    }

    /// Frees the words of the last command, and the vector of a command with many words.
    #[inline]
    pub fn release(&mut self) {
        if self.missing == 0 {
            self.arguments.clear();
        }
        // An incomplete command has counted only its own words, but may have got the vector of a larger command.
        self.arguments.shrink_to(KEPT_WORDS_MAX.max(2 * (self.arguments.len() + self.missing)));
    }

    /// The words of the incomplete command.
    pub(crate) fn words_mut(&mut self) -> &mut [Bytes] {
        &mut self.arguments
    }

    /// Moves words from the input to the arguments, and returns whether the command is complete.
    #[inline]
    fn complete(
        &mut self,
        cursor: &mut Cursor<'_>,
        bytes_max: usize,
    ) -> Result<bool, ProtocolError> {
        while self.missing == 0 {
            self.arguments.clear();
            match cursor.rest().first() {
                None => return Ok(false),
                Some(b'*') => {}
                Some(_) => match cursor.inline()? {
                    None => return Ok(false),
                    Some(words) if words.is_empty() => continue,
                    Some(words) => {
                        self.arguments = words;
                        return Ok(true);
                    }
                },
            }
            let Some(count) = cursor.header(ProtocolError::ArrayLength)? else { return Ok(false) };
            // An empty or null array is no command.
            self.missing = usize::try_from(count).unwrap_or(0);
            self.announce(self.missing.saturating_mul(ARGUMENT_BYTES), bytes_max)?;
            self.arguments.reserve(self.missing.min(64));
        }
        while self.missing > 0 {
            let Some(len) = self.bulk_length(cursor, bytes_max)? else { return Ok(false) };
            match cursor.rest().get(len..len + 2) {
                None => return Ok(false),
                Some(b"\r\n") => self.arguments.push(cursor.word(len)),
                Some(_) => return Err(ProtocolError::Unterminated),
            }
            (self.bulk, self.missing) = (None, self.missing - 1);
        }
        self.bytes = 0;
        Ok(true)
    }

    #[inline]
    fn bulk_length(
        &mut self,
        cursor: &mut Cursor<'_>,
        bytes_max: usize,
    ) -> Result<Option<usize>, ProtocolError> {
        match (self.bulk, cursor.rest().first()) {
            (None, Some(b'$')) => {}
            (None, Some(other)) => return Err(ProtocolError::NoBulk(*other)),
            (known, _) => return Ok(known),
        }
        let Some(len) = cursor.header(ProtocolError::BulkLength)? else { return Ok(None) };
        let len = usize::try_from(len).map_err(|_| ProtocolError::BulkLength)?;
        self.announce(len, bytes_max)?;
        self.bulk = Some(len);
        Ok(self.bulk)
    }

    #[inline]
    fn announce(&mut self, bytes: usize, bytes_max: usize) -> Result<(), ProtocolError> {
        let total = self.bytes.checked_add(bytes).filter(|total| *total <= bytes_max);
        self.bytes = total.ok_or(ProtocolError::TooLarge(bytes_max))?;
        Ok(())
    }
}

/// A position in the input. Headers stay in the input until the next word is cut off, so each word changes the input only once.
struct Cursor<'a> {
    input: &'a mut BytesMut,
    parsed: usize,
}

impl Cursor<'_> {
    #[inline]
    fn rest(&self) -> &[u8] {
        &self.input[self.parsed..]
    }

    /// Takes a word and the line break after it.
    #[inline]
    fn word(&mut self, len: usize) -> Bytes {
        let start = std::mem::take(&mut self.parsed);
        let mut word = self.input.split_to(start + len + 2).freeze();
        word.advance(start);
        word.truncate(len);
        word
    }

    /// Takes a line such as `*3` or `$5`, and returns its number.
    #[inline(always)]
    fn header(&mut self, invalid: ProtocolError) -> Result<Option<i64>, ProtocolError> {
        // Nearly all headers have one or two digits.
        let (number, len) = match *self.rest() {
            [_, ones @ b'0'..=b'9', b'\r', b'\n', ..] => (ones - b'0', 4),
            [_, tens @ b'1'..=b'9', ones @ b'0'..=b'9', b'\r', b'\n', ..] => {
                (10 * (tens - b'0') + (ones - b'0'), 5)
            }
            _ => return self.long_header(invalid),
        };
        self.parsed += len;
        Ok(Some(number.into()))
    }

    #[cold]
    fn long_header(&mut self, invalid: ProtocolError) -> Result<Option<i64>, ProtocolError> {
        let rest = self.rest();
        let Some(end) = rest.iter().take(HEADER_BYTES_MAX).position(|byte| *byte == b'\n') else {
            return if rest.len() < HEADER_BYTES_MAX { Ok(None) } else { Err(invalid) };
        };
        let number = rest[1..end].strip_suffix(b"\r").and_then(parse_integer).ok_or(invalid)?;
        self.parsed += end + 1;
        Ok(Some(number))
    }

    /// Takes a line, and splits it into words.
    #[cold]
    fn inline(&mut self) -> Result<Option<Vec<Bytes>>, ProtocolError> {
        let searched = &self.rest()[..self.rest().len().min(INLINE_BYTES_MAX)];
        let Some(end) = memchr::memchr(b'\n', searched) else {
            let is_too_long = searched.len() == INLINE_BYTES_MAX;
            return if is_too_long { Err(ProtocolError::InlineTooLong) } else { Ok(None) };
        };
        let words = words(&searched[..=end]);
        self.input.advance(std::mem::take(&mut self.parsed) + end + 1);
        words.map(Some).ok_or(ProtocolError::Quotes)
    }
}

/// Splits text at spaces. Double quotes allow escapes such as `\n` and `\x00`, and single quotes only `\'`. `None`: a quote is not closed.
#[must_use]
pub fn words(mut rest: &[u8]) -> Option<Vec<Bytes>> {
    let mut words = Vec::new();
    loop {
        rest = rest.trim_ascii_start();
        if rest.is_empty() {
            return Some(words);
        }
        let end = rest.iter().position(|byte| byte.is_ascii_whitespace() || b"\"'".contains(byte));
        let mut word = rest.split_off(..end.unwrap_or(rest.len()))?.to_vec();
        if let [quote @ (b'"' | b'\''), quoted @ ..] = rest {
            rest = unquote(*quote, quoted, &mut word)?;
        }
        words.push(word.into());
    }
}

/// Appends the text up to the closing quote to `word`, and returns what follows that quote.
fn unquote<'a>(quote: u8, mut rest: &'a [u8], word: &mut Vec<u8>) -> Option<&'a [u8]> {
    let hex = |digit: &u8| char::from(*digit).to_digit(16).and_then(|it| u8::try_from(it).ok());
    loop {
        let (byte, len) = match (quote, rest) {
            (_, []) => return None,
            (_, [first, after @ ..]) if *first == quote => {
                return after.first().is_none_or(u8::is_ascii_whitespace).then_some(after);
            }
            (b'"', [b'\\', b'x', high, low, ..]) if hex(high).and(hex(low)).is_some() => {
                (hex(high)? << 4 | hex(low)?, 4)
            }
            (b'"', [b'\\', escaped, ..]) => {
                let special = b"nrtba".iter().position(|letter| letter == escaped);
                (special.map_or(*escaped, |position| b"\n\r\t\x08\x07"[position]), 2)
            }
            (b'\'', [b'\\', b'\'', ..]) => (b'\'', 2),
            (_, [first, ..]) => (*first, 1),
        };
        word.push(byte);
        rest = &rest[len..];
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_incomplete_command_does_not_keep_the_vector_of_a_larger_command() {
        let text = format!("*10000\r\n{}*1\r\n", "$0\r\n\r\n".repeat(10_000));
        let (mut parser, mut input) = (Parser::default(), BytesMut::from(text.as_bytes()));
        while parser.next(&mut input, usize::MAX).unwrap().is_some() {}
        parser.release();
        assert!(parser.arguments.capacity() <= KEPT_WORDS_MAX);
    }
}
