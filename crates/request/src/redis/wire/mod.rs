//! The protobuf encoding of a [`RedisRequest`]. It is written by hand, because [`Programs`] are flat in memory and nested in the message.
//!
//! `tests.rs` declares the same messages with derived encodings. Those declarations are the schema, and a new field that other nodes
//! should get belongs into both files.

#[cfg(test)]
mod tests;

use bytes::{Buf, BufMut};
use prost::encoding::{
    self, DecodeContext, WireType, check_wire_type, decode_key, encode_key, encode_varint,
    encoded_len_varint, key_len, merge_loop, message, skip_field, uint32, uint64,
};
use prost::{DecodeError, Message};

use super::messages::RedisRequest;
use super::programs::{Call, CallNotes, Calls, Program, ProgramOptions, Programs};

impl Message for RedisRequest {
    fn encode_raw(&self, buf: &mut impl BufMut) {
        self.write(&mut Encoder(buf));
    }

    fn encoded_len(&self) -> usize {
        length_of(self)
    }

    fn merge_field(
        &mut self,
        tag: u32,
        kind: WireType,
        buf: &mut impl Buf,
        ctx: DecodeContext,
    ) -> Result<(), DecodeError> {
        use encoding::{bool, bytes, fixed64};
        match tag {
            1 => uint32::merge(kind, &mut self.database, buf, ctx),
            2 => bool::merge(kind, &mut self.is_resp3, buf, ctx),
            3 => fixed64::merge(kind, &mut self.session, buf, ctx),
            4 => uint64::merge(kind, &mut self.sequence, buf, ctx),
            5 => merge_program(kind, &mut self.programs, buf, ctx),
            6 => message::merge(kind, self.grants.get_or_insert_default(), buf, ctx),
            7 => uint64::merge(kind, &mut self.value_bytes_max, buf, ctx),
            8 => uint64::merge(kind, &mut self.program_bytes_max, buf, ctx),
            9 => bytes::merge(kind, self.woken_for.get_or_insert_default(), buf, ctx),
            10 => bool::merge(kind, &mut self.has_script, buf, ctx),
            11 => bytes::merge(kind, &mut self.user, buf, ctx),
            12 => bool::merge(kind, &mut self.may_be_long, buf, ctx),
            13 => bool::merge(kind, &mut self.takes_pieces, buf, ctx),
            14 => message::merge(kind, self.piece.get_or_insert_default(), buf, ctx),
            15 => bytes::merge(kind, self.woken_group.get_or_insert_default(), buf, ctx),
            20 => bool::merge(kind, &mut self.finds_empty, buf, ctx),
            21 => bool::merge(kind, &mut self.is_trial, buf, ctx),
            22 => message::merge_repeated(kind, &mut self.libraries, buf, ctx),
            23 => bool::merge(kind, &mut self.reports_reads, buf, ctx),
            24 => bool::merge(kind, &mut self.reports_writes, buf, ctx),
            30 => message::merge(kind, self.library_note.get_or_insert_default(), buf, ctx),
            _ => skip_field(kind, tag, buf, ctx),
        }
    }

    fn clear(&mut self) {
        *self = Self::default();
    }
}

fn merge_program(
    kind: WireType,
    programs: &mut Programs,
    buf: &mut impl Buf,
    ctx: DecodeContext,
) -> Result<(), DecodeError> {
    use encoding::{bool, bytes};
    check_wire_type(WireType::LengthDelimited, kind)?;
    let (start, mut options) = (programs.calls.end(), ProgramOptions::default());
    merge_loop(&mut options, buf, ctx, |options, buf, ctx| match decode_key(buf)? {
        (1, kind) => merge_call(kind, &mut programs.calls, buf, ctx),
        (2, kind) => bool::merge(kind, &mut options.is_block, buf, ctx),
        (3, kind) => message::merge_repeated(kind, &mut options.watched, buf, ctx),
        (4, kind) => bytes::merge(kind, options.resume_after.get_or_insert_default(), buf, ctx),
        (5, kind) => bool::merge(kind, &mut options.is_whole, buf, ctx),
        (6, kind) => bool::merge(kind, &mut options.counts_deadlines, buf, ctx),
        (tag, kind) => skip_field(kind, tag, buf, ctx),
    })?;
    programs.end_program(start, options);
    Ok(())
}

fn merge_call(
    kind: WireType,
    calls: &mut Calls,
    buf: &mut impl Buf,
    ctx: DecodeContext,
) -> Result<(), DecodeError> {
    use encoding::bytes;
    check_wire_type(WireType::LengthDelimited, kind)?;
    let (start, mut reply, mut notes) =
        (calls.words.len(), None::<::bytes::Bytes>, CallNotes::default());
    merge_loop(&mut calls.words, buf, ctx, |words, buf, ctx| match decode_key(buf)? {
        (1, kind) => bytes::merge_repeated(kind, words, buf, ctx),
        (2, kind) => bytes::merge(kind, reply.get_or_insert_default(), buf, ctx),
        (3, kind) => uint32::merge(kind, &mut notes.receivers, buf, ctx),
        (tag, kind) => skip_field(kind, tag, buf, ctx),
    })?;
    calls.end_call(start, reply, notes);
    Ok(())
}

/// A message that lists its fields once, for both its encoding and its length.
trait Fields {
    /// Passes the fields to `out`, in the order of their tags.
    fn write(&self, out: &mut impl Sink);
}

impl Fields for RedisRequest {
    fn write(&self, out: &mut impl Sink) {
        out.number(1, self.database);
        out.number(2, self.is_resp3);
        if self.session != 0 {
            out.fixed64(3, self.session);
        }
        out.number(4, self.sequence);
        self.programs.iter().for_each(|program| out.nested(5, &program));
        out.messages(6, self.grants.as_slice());
        out.number(7, self.value_bytes_max);
        out.number(8, self.program_bytes_max);
        out.strings(9, &self.woken_for);
        out.number(10, self.has_script);
        out.strings(11, Some(&self.user).filter(|user| !user.is_empty()));
        out.number(12, self.may_be_long);
        out.number(13, self.takes_pieces);
        out.messages(14, self.piece.as_slice());
        out.strings(15, &self.woken_group);
        out.number(20, self.finds_empty);
        out.number(21, self.is_trial);
        out.messages(22, &self.libraries);
        out.number(23, self.reports_reads);
        out.number(24, self.reports_writes);
        out.messages(30, self.library_note.as_slice());
    }
}

impl Fields for Program<'_> {
    #[inline]
    fn write(&self, out: &mut impl Sink) {
        self.calls().for_each(|call| out.nested(1, &call));
        out.number(2, self.is_block);
        out.messages(3, &self.watched);
        out.strings(4, &self.resume_after);
        out.number(5, self.is_whole);
        out.number(6, self.counts_deadlines);
    }
}

impl Fields for Call<'_> {
    #[inline]
    fn write(&self, out: &mut impl Sink) {
        out.strings(1, self.arguments);
        out.strings(2, self.reply);
        out.number(3, self.notes.receivers);
    }
}

/// Takes the fields of a message.
trait Sink {
    /// The key of a field, followed by a value or a length.
    fn head(&mut self, tag: u32, kind: WireType, number: u64);
    fn content(&mut self, bytes: &[u8]);
    fn fixed64(&mut self, tag: u32, number: u64);
    fn messages(&mut self, tag: u32, all: &[impl Message]);
    fn nested(&mut self, tag: u32, fields: &impl Fields);

    /// Protobuf leaves out a number that is 0.
    #[inline]
    fn number(&mut self, tag: u32, number: impl Into<u64>) {
        if let number @ 1.. = number.into() {
            self.head(tag, WireType::Varint, number);
        }
    }

    #[inline]
    fn strings<'a>(&mut self, tag: u32, all: impl IntoIterator<Item = &'a bytes::Bytes>) {
        for string in all {
            self.head(tag, WireType::LengthDelimited, string.len() as u64);
            self.content(string);
        }
    }
}

struct Encoder<B>(B);

impl<B: BufMut> Sink for Encoder<B> {
    #[inline]
    fn head(&mut self, tag: u32, kind: WireType, number: u64) {
        encode_key(tag, kind, &mut self.0);
        encode_varint(number, &mut self.0);
    }

    #[inline]
    fn content(&mut self, bytes: &[u8]) {
        self.0.put_slice(bytes);
    }

    fn fixed64(&mut self, tag: u32, number: u64) {
        encoding::fixed64::encode(tag, &number, &mut self.0);
    }

    fn messages(&mut self, tag: u32, all: &[impl Message]) {
        message::encode_repeated(tag, all, &mut self.0);
    }

    fn nested(&mut self, tag: u32, fields: &impl Fields) {
        self.head(tag, WireType::LengthDelimited, length_of(fields) as u64);
        fields.write(self);
    }
}

/// The length of an encoding.
struct Length(usize);

impl Sink for Length {
    #[inline]
    fn head(&mut self, tag: u32, _: WireType, number: u64) {
        self.0 += key_len(tag) + encoded_len_varint(number);
    }

    #[inline]
    fn content(&mut self, bytes: &[u8]) {
        self.0 += bytes.len();
    }

    #[inline]
    fn fixed64(&mut self, tag: u32, number: u64) {
        self.0 += encoding::fixed64::encoded_len(tag, &number);
    }

    fn messages(&mut self, tag: u32, all: &[impl Message]) {
        self.0 += message::encoded_len_repeated(tag, all);
    }

    fn nested(&mut self, tag: u32, fields: &impl Fields) {
        let len = length_of(fields);
        self.head(tag, WireType::LengthDelimited, len as u64);
        self.0 += len;
    }
}

#[inline]
fn length_of(fields: &impl Fields) -> usize {
    let mut length = Length(0);
    fields.write(&mut length);
    length.0
}
