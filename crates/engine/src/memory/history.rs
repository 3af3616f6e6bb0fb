//! Values that were overwritten or deleted while a snapshot still needs them.
//!
//! They are stored like current values, so a delete moves about as many bytes into the history as it frees in the store.
//!
//! Each value is kept once, in the *layer* of the newest view that needs it. The value was current when that view began, so it also belongs
//! to each older view that began after the value's write. A view therefore reads its own layer and those of newer views. When a view ends,
//! the older views inherit what they need from its layer.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::records::{KeyHasher, OrderedIndex, Packed, PointTable, Record, Sequence};

/// Superseded values, by the sequence number of the view that keeps them.
pub(super) struct History {
    hasher: Arc<KeyHasher>,
    layers: BTreeMap<Sequence, Layer>,
}

/// The values that one view keeps. A view sees one value of a key at most, so no key occurs twice.
struct Layer {
    index: OrderedIndex,
    /// The records of the keys that have no value in `index`.
    records: PointTable,
    len: u64,
}

impl History {
    pub(super) fn new(hasher: Arc<KeyHasher>) -> Self {
        Self { hasher, layers: BTreeMap::new() }
    }

    /// Keeps a short value for a view.
    pub(super) fn keep_packed(&mut self, view: Sequence, key: &[u8], value: Packed<'_>) {
        Self::add(&mut self.layers, &self.hasher, view, key, Some(value));
    }

    /// Keeps the record of a long value for a view.
    pub(super) fn keep_record(&mut self, view: Sequence, record: Record) {
        let layer = Self::add(&mut self.layers, &self.hasher, view, record.key(), None);
        layer.records.put_new(record, &self.hasher);
    }

    /// The layers that a view has to read. It sees those of their values that were written before it began.
    pub(super) fn layers_for(
        &self,
        view: Sequence,
    ) -> impl Iterator<Item = (&OrderedIndex, &PointTable)> {
        self.layers.range(view..).map(|(_, layer)| (&layer.index, &layer.records))
    }

    /// Drops the layer of a view that has ended.
    pub(super) fn drop_layer(&mut self, view: Sequence) {
        self.layers.remove(&view);
    }

    /// Moves each value in the layer of a view that has ended to the view that `heir` returns, and drops the other values. The arguments of
    /// `heir` are the key and the sequence number of the write.
    pub(super) fn pass_on(
        &mut self,
        view: Sequence,
        heir: impl Fn(&[u8], Sequence) -> Option<Sequence>,
    ) {
        let Some(Layer { index, mut records, .. }) = self.layers.remove(&view) else { return };
        index.drain(|key, entry| {
            if let Some((written, value)) = entry.written() {
                if let Some(heir) = heir(key, written) {
                    self.keep_packed(heir, key, (written, value).into());
                }
            } else if let Some(record) = records.remove(self.hasher.hash(key), key, &self.hasher)
                && let Some(heir) = heir(key, record.sequence())
            {
                self.keep_record(heir, record);
            }
        });
    }

    /// Number of values.
    pub(super) fn len(&self) -> u64 {
        self.layers.values().map(|layer| layer.len).sum()
    }

    /// Adds a key to the layer of a view, and returns that layer.
    fn add<'a>(
        layers: &'a mut BTreeMap<Sequence, Layer>,
        hasher: &Arc<KeyHasher>,
        view: Sequence,
        key: &[u8],
        value: Option<Packed<'_>>,
    ) -> &'a mut Layer {
        let layer = layers.entry(view).or_insert_with(|| Layer {
            index: OrderedIndex::without_locators(Arc::clone(hasher)),
            records: PointTable::new(),
            len: 0,
        });
        layer.index.put(layer.index.locate(0, key), key, value);
        layer.len += 1;
        layer
    }
}
