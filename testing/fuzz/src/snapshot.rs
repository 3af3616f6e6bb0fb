//! The stream of a snapshot (`docs/formats/snapshot.md`).

use bytes::Bytes;
use ringfort_engine::{MemoryEngine, MemoryOptions, StorageEngine};
use ringfort_raft::Configuration;
use ringfort_replica::Machine;
use ringfort_types::{FeatureLevel, GroupId};
use xxhash_rust::xxh3::xxh3_64;

use crate::{length_at, seal};

const GROUP: GroupId = GroupId(1);
const HEADER_BYTES: usize = 64;
const FRAME_BYTES: usize = 20;

/// The input is the length of a part, and the stream. The result must not depend on the parts, and has to be a snapshot again.
pub(crate) fn install(input: &[u8]) -> bool {
    let [part, stream @ ..] = input else { return false };
    let mut stream = stream.to_vec();
    if *part < u8::MAX {
        seal_stream(&mut stream);
    }
    let copy = copied(&stream, usize::from(*part) + 1);
    assert_eq!(copy, copied(&stream, usize::MAX));
    copy.inspect(|copy| assert_eq!(copied(copy, usize::MAX).as_ref(), Some(copy))).is_some()
}

/// Installs a stream, and takes a snapshot of the store.
fn copied(stream: &[u8], part_bytes: usize) -> Option<Vec<u8>> {
    let mut engine = MemoryEngine::new(MemoryOptions { hash_seed: 1 });
    engine.create(GROUP).expect("a store");
    let mut parts = stream.chunks(part_bytes).map(Bytes::copy_from_slice);
    engine.install(GROUP, &mut parts).expect("bad input is no failure of the engine").ok()?;
    // A replica may refuse the records, but not panic.
    drop(Machine::open(&engine, GROUP, Configuration::default(), FeatureLevel::NEWEST, 1));
    let (snapshot, _) = engine.snapshot(GROUP).expect("a snapshot");
    Some(
        std::iter::from_fn(|| engine.read_snapshot(snapshot, 1 << 16).expect("a part"))
            .flatten()
            .collect(),
    )
}

fn seal_stream(stream: &mut [u8]) -> Option<()> {
    seal(stream, 12, &[], 0..12)?;
    seal(stream, 60, &[], 0..60)?;
    let (mut at, mut number) = (HEADER_BYTES, 0_u64);
    loop {
        let place = [&stream[60..HEADER_BYTES], &number.to_le_bytes()].concat();
        let payload = at + FRAME_BYTES..at + FRAME_BYTES + length_at(stream, at + 4)?;
        if stream[at..].starts_with(b"TAIL") {
            *stream.get_mut(payload.clone())?.last_chunk_mut()? =
                xxh3_64(&stream[..at]).to_le_bytes();
        }
        seal(stream, at + 12, &place, payload.clone())?;
        seal(stream, at + 16, &place, at..at + 16)?;
        (at, number) = (payload.end, number + 1);
    }
}
