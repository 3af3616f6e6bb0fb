//! The effects and the reply of a long program that has finished.

use std::collections::VecDeque;
use std::iter::Peekable;

use bytes::Bytes;
use ringfort_request::redis::{Effect, Ending, RedisAnswer, ReplyPieces};

use crate::buffer::Buffer;
use crate::{Growth, ScriptHost};

/// An effect counts this much towards the size of a piece, besides its key and value, because applying it takes time too.
const EFFECT_BYTES: usize = 128;

pub struct Outcome {
    /// The answer has its reply after [`Self::place_reply`].
    pub answer: RedisAnswer,
    /// The pieces of the encoded reply.
    pub reply: VecDeque<Bytes>,
    /// `bytes` and `effects` fall as the effects are taken.
    pub growth: Growth,
    /// Whether all keys of the database have to be removed before the effects are applied.
    pub flushes: bool,
    effects: Option<Peekable<Box<dyn Iterator<Item = Effect> + Send>>>,
    host: Option<ScriptHost>,
}

impl Outcome {
    pub(super) fn new(
        answer: RedisAnswer,
        reply: Vec<Bytes>,
        buffer: Buffer,
        growth: Growth,
        host: Option<ScriptHost>,
    ) -> Self {
        let effects: Box<dyn Iterator<Item = Effect> + Send> = Box::new(buffer.into_effects());
        let effects = Some(effects.peekable());
        Self { answer, reply: reply.into(), growth, flushes: false, effects, host }
    }

    #[must_use]
    pub fn reply_bytes(&self) -> usize {
        self.reply.iter().map(Bytes::len).sum()
    }

    /// The approximate memory of the effects and the pieces of the reply that have not been taken.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.reply_bytes() + self.growth.bytes + EFFECT_BYTES * self.growth.effects
    }

    /// Moves a reply of at most `inline_bytes_max` into the answer. Otherwise the answer names the pieces by this `id`.
    pub fn place_reply(&mut self, id: u64, inline_bytes_max: usize) {
        if self.reply_bytes() > inline_bytes_max {
            let count = u32::try_from(self.reply.len()).unwrap_or(u32::MAX);
            self.answer.ending = Some(Ending::Pieces(ReplyPieces { id, count }));
        } else if self.answer.ending.is_none() {
            let reply = Vec::from(std::mem::take(&mut self.reply)).concat();
            self.answer.lengths = vec![u32::try_from(reply.len()).unwrap_or(u32::MAX)];
            self.answer.replies = reply.into();
        }
    }

    /// Takes the next effects, until they have `piece_bytes`. Also returns whether they are the last effects.
    pub fn take_effects(&mut self, piece_bytes: usize) -> (Vec<Effect>, bool) {
        let (mut taken, mut bytes) = (Vec::new(), 0);
        while bytes + EFFECT_BYTES * taken.len() < piece_bytes
            && let Some(effect) = self.effects.as_mut().and_then(Iterator::next)
        {
            bytes += effect.bytes();
            taken.push(effect);
        }
        self.growth.bytes = self.growth.bytes.saturating_sub(bytes);
        self.growth.effects = self.growth.effects.saturating_sub(taken.len());
        self.effects.take_if(|effects| effects.peek().is_none());
        (taken, self.effects.is_none())
    }
}

impl Drop for Outcome {
    fn drop(&mut self) {
        if let Some((host, effects)) = self.host.zip(self.effects.take()) {
            (host.dispose)(Box::new(effects));
        }
    }
}
