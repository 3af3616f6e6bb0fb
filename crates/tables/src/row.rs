//! How keys and the state are stored. All keys of a store may have any content, so each stored key
//! starts with a byte that separates the state from the data.

use ringfort_engine::{Generation, Range, TablesState};
use ringfort_types::{Applied, Index, Term};

/// The key of the state. It is before all others.
pub(crate) const STATE_KEY: [u8; 1] = [0];
/// First byte of the key of each row.
const DATA: u8 = 1;
/// The end of all rows, exclusive.
const DATA_END: [u8; 1] = [DATA + 1];

const STATE_BYTES: usize = 24;

/// The stored key of a row.
pub(crate) fn stored_key(key: &[u8]) -> Vec<u8> {
    let mut stored = Vec::with_capacity(1 + key.len());
    stored.push(DATA);
    stored.extend_from_slice(key);
    stored
}

/// The stored keys of a range: the first one, and the end, exclusive. `None` if the range is empty.
pub(crate) fn stored_range(range: Range<'_>) -> Option<(Vec<u8>, Vec<u8>)> {
    let start = stored_key(range.start);
    let end = range.end.map_or_else(|| DATA_END.to_vec(), stored_key);
    (start < end).then_some((start, end))
}

/// Generation, applied index and its term, as little-endian numbers of 8 bytes.
pub(crate) fn encode_state(state: TablesState) -> [u8; STATE_BYTES] {
    let mut bytes = [0; STATE_BYTES];
    let numbers = [state.generation.0, state.applied.index.0, state.applied.term.0];
    for (target, number) in bytes.as_chunks_mut::<8>().0.iter_mut().zip(numbers) {
        target.copy_from_slice(&number.to_le_bytes());
    }
    bytes
}

/// The state, or `None` if the bytes are malformed.
pub(crate) fn decode_state(bytes: &[u8]) -> Option<TablesState> {
    let bytes: &[u8; STATE_BYTES] = bytes.try_into().ok()?;
    let (numbers, _) = bytes.as_chunks::<8>();
    let [generation, index, term] = numbers else { return None };
    Some(TablesState {
        generation: Generation(u64::from_le_bytes(*generation)),
        applied: Applied {
            index: Index(u64::from_le_bytes(*index)),
            term: Term(u64::from_le_bytes(*term)),
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_survives_its_encoding() {
        let state = TablesState {
            generation: Generation(7),
            applied: Applied { index: Index(1 << 40), term: Term(3) },
        };
        let bytes = encode_state(state);
        assert_eq!(decode_state(&bytes), Some(state));
        assert_eq!(decode_state(&bytes[1..]), None);
    }

    #[test]
    fn ranges_contain_rows_only() {
        let all = stored_range(Range::default());
        assert_eq!(all, Some((vec![1], vec![2])));
        let some = stored_range(Range::new(b"b", Some(b"c")));
        assert_eq!(some, Some((vec![1, b'b'], vec![1, b'c'])));
        assert_eq!(stored_range(Range::new(b"b", Some(b"b"))), None);
        assert_eq!(stored_range(Range::new(b"c", Some(b"b"))), None);
        assert_eq!(stored_range(Range::new(b"", Some(b""))), None);
    }
}
