//! The format of `catalog.bin`, which keeps a node's copy of the catalog between two starts.
//!
//! The file is a cache. If it is missing, damaged, in another format or from another cluster, the node starts with
//! the copy that follows from the formation record and receives the rest from other nodes.
//! `docs/formats/catalog.md` describes the layout.

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message as _;
use ringfort_proto::cluster as pb;
use ringfort_types::{ClusterId, Epoch, FeatureLevel};

use super::super::settings::SettingsError;
use super::super::wire::{WireError, get_id, get_level, put_id};
use super::copy::{CatalogCopy, DeltaError};
use super::record::{Record, RecordKey};

/// The name of the file.
pub const CATALOG_FILE: &str = "catalog.bin";
const MAGIC: &[u8; 8] = b"RFCATLG\n";
const FORMAT: u16 = 2;
const HEAD_BYTES: usize = 16;
const CHECKSUM_BYTES: usize = 4;

/// Why a file was ignored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CacheError {
    /// The file is truncated, has a wrong checksum, or is another kind of file.
    #[error("{CATALOG_FILE} is damaged")]
    Damaged,
    /// The file has another format.
    #[error("{CATALOG_FILE} has format {0}; this version reads format {FORMAT}")]
    Version(u16),
    /// The checksum is correct, but the content is malformed.
    #[error(transparent)]
    Wire(#[from] WireError),
    /// The records do not form a valid map.
    #[error(transparent)]
    Records(#[from] DeltaError),
}

/// Checks the feature level first, because this version may not be able to read the records of a newer level.
fn check_level(body: &pb::CatalogFile) -> Result<(), CacheError> {
    let settings = RecordKey::Settings.to_string();
    let Some(record) = body.records.iter().find(|record| record.key == settings) else {
        return Ok(());
    };
    let settings = pb::Settings::decode(&*record.value).map_err(|_| CacheError::Damaged)?;
    let level = get_level(&settings);
    match level > FeatureLevel::NEWEST {
        true => Err(DeltaError::Settings(SettingsError::FeatureLevel(level)).into()),
        false => Ok(()),
    }
}

impl CatalogCopy {
    /// Encodes the copy as the content of the file.
    ///
    /// # Panics
    /// The copy is larger than 4 GiB. The largest catalog has a few megabytes.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let records: Vec<_> = self.records().map(|record| pb::Record::from(&record)).collect();
        let cluster_id = put_id(self.cluster_id().0);
        let body = pb::CatalogFile { cluster_id, epoch: self.epoch().0, records };
        let length = body.encoded_len();
        let mut out = BytesMut::with_capacity(HEAD_BYTES + length + CHECKSUM_BYTES);
        out.put_slice(MAGIC);
        out.put_u16_le(FORMAT);
        out.put_u16_le(0);
        out.put_u32_le(u32::try_from(length).expect("a catalog is a few megabytes"));
        body.encode(&mut out).expect("the buffer grows");
        let checksum = crc32c::crc32c(&out);
        out.put_u32_le(checksum);
        out.freeze()
    }

    /// Decodes the content of the file.
    ///
    /// # Errors
    /// The file is damaged, has another format, or does not contain a valid catalog.
    pub fn decode(bytes: &[u8]) -> Result<Self, CacheError> {
        let body_at = bytes.len().checked_sub(CHECKSUM_BYTES).ok_or(CacheError::Damaged)?;
        let (content, checksum) = bytes.split_at(body_at);
        if checksum != crc32c::crc32c(content).to_le_bytes() {
            return Err(CacheError::Damaged);
        }
        let (head, body) = content.split_at_checked(HEAD_BYTES).ok_or(CacheError::Damaged)?;
        if head[..8] != *MAGIC {
            return Err(CacheError::Damaged);
        }
        let format = u16::from_le_bytes([head[8], head[9]]);
        if format != FORMAT {
            return Err(CacheError::Version(format));
        }
        let length = u32::from_le_bytes([head[12], head[13], head[14], head[15]]);
        if usize::try_from(length) != Ok(body.len()) {
            return Err(CacheError::Damaged);
        }
        let body = pb::CatalogFile::decode(body).map_err(|_| CacheError::Damaged)?;
        let cluster_id = ClusterId(get_id(&body.cluster_id, "cluster_id")?);
        check_level(&body)?;
        let records = body.records.into_iter().map(Record::try_from).collect::<Result<_, _>>()?;
        Ok(Self::from_records(cluster_id, Epoch(body.epoch), records)?)
    }
}
