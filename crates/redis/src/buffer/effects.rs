//! Turns the writes of a buffer into effects: the last state of each key, and then the messages in their order.

use bytes::Bytes;
use ringfort_request::redis::{Effect, EffectRef, Effects, Patch, Stored, keys};

use super::{Buffer, Slot, is_same};

/// The effects of a finished round. They stay in the round's buffer, from which they are encoded.
///
/// The keys that clients name come first, in the order of their first writes. Pages and scripts follow, because a replica estimates the
/// garbage of a removed collection from its key, and then subtracts the pages that the same round deletes.
#[derive(Debug)]
pub struct RoundEffects {
    pub(crate) buffer: Box<Buffer>,
    /// The patches, at the positions of their bases.
    patches: Vec<Option<Patch>>,
    /// The positions of the slots that have an effect, in the order of their effects.
    order: Vec<usize>,
}

impl RoundEffects {
    pub(crate) fn new(mut buffer: Box<Buffer>) -> Self {
        let (mut patches, mut internal) = (vec![None; buffer.bases.len()], Vec::new());
        let mut order = Vec::with_capacity(buffer.slots.positions());
        for position in 0..buffer.slots.positions() {
            let Some((key, slot)) = buffer.slots.at_position(position) else { continue };
            if slot.has_effect(key) {
                if keys::is_name(key) { &mut order } else { &mut internal }.push(position);
            }
            if (slot.base.is_some() || slot.edited.is_some())
                && let Some(slot) = buffer.slots.value_mut(position)
                && let Some((position, patch)) = slot.finish(&mut buffer.bases)
            {
                patches[position] = Some(patch);
            }
        }
        order.append(&mut internal);
        Self { buffer, patches, order }
    }

    /// Copies the effects. Tests use that.
    #[must_use]
    pub fn to_vec(&self) -> Vec<Effect> {
        self.each().map(EffectRef::to_effect).collect()
    }

    #[inline]
    fn effect(&self, position: usize) -> Option<EffectRef<'_>> {
        let (key, Slot { value, due, base, .. }) = self.buffer.slots.at_position(position)?;
        Some(match (value, base.and_then(|position| self.patches[position].as_ref())) {
            (Some(_), Some(patch)) => EffectRef::Patch { key, patch, due: *due },
            (Some(value), None) => EffectRef::Put { key, value, due: *due },
            (None, _) => EffectRef::Delete { key },
        })
    }
}

impl Effects for RoundEffects {
    fn count(&self) -> usize {
        self.order.len() + self.buffer.messages.len()
    }

    #[inline]
    fn each(&self) -> impl Iterator<Item = EffectRef<'_>> {
        let of_keys = self.order.iter().filter_map(|position| self.effect(*position));
        of_keys.chain(self.buffer.messages.iter().map(Effect::borrowed))
    }
}

impl Buffer {
    /// The effects of a long program, with its keys in ascending order. The memory of the buffer is freed step by step.
    pub(crate) fn into_effects(self) -> impl Iterator<Item = Effect> {
        let mut bases = self.bases;
        let with_effect = self.slots.into_tree().into_iter().filter(|(key, it)| it.has_effect(key));
        let effects = with_effect.map(move |(key, mut slot)| {
            match (slot.finish(&mut bases), slot.value, slot.due) {
                (Some((_, patch)), _, due) => Effect::Patch { key, patch, due },
                (None, Some(value), due) => Effect::Put { key, value, due },
                (None, None, _) => Effect::Delete { key },
            }
        });
        effects.chain(self.messages)
    }
}

impl Slot {
    /// Returns the slot's patch with the position of its base, or else leaves the whole value in the slot.
    fn finish(&mut self, bases: &mut [Option<Stored>]) -> Option<(usize, Patch)> {
        let value = self.value.as_mut()?;
        let base = self.base.and_then(|position| Some((position, bases[position].take()?)));
        if let Some(edits) = self.edited.take().map(|it| it.edits) {
            if let Some((position, stored)) = base.as_ref().filter(|it| is_same(&it.1.value, value))
            {
                let (len, splices) = (edits.len, edits.splices(value));
                // The engine could not change a value in place that is still shared.
                *value = Bytes::new();
                return Some((*position, Patch { version: stored.version, len, tail: 0, splices }));
            }
            *value = edits.read(value, 0..edits.len);
        }
        let (position, stored) = base?;
        Some((position, Patch::between(&stored, value)?))
    }

    /// `WATCH` notices a key that has come and gone, but clients cannot watch a page.
    #[inline]
    fn has_effect(&self, key: &[u8]) -> bool {
        self.value.is_some() || self.stored_len.is_some() || keys::is_name(key)
    }
}
