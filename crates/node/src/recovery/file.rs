//! The frame around each file of a recovery. `docs/formats/recovery.md` describes it.

use bytes::{BufMut, Bytes};

const FORMAT: u16 = 1;

/// Why a file cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FileError {
    /// The file is not of the expected kind.
    #[error("it is not {0}")]
    Kind(&'static str),
    /// The file is truncated, or its content was changed.
    #[error("it is damaged: its checksum does not match")]
    Damaged,
    /// A newer version of Ringfort wrote the file in this format.
    #[error("it has format {0}, and this version reads format {FORMAT}: use the one that wrote it")]
    Format(u16),
    /// The checksum matches, but the content cannot be used.
    #[error("its content cannot be used: {0}")]
    Content(String),
}

/// Something that is stored as a file of its own.
pub trait RecoveryFile: Sized {
    /// The first bytes of the file.
    const MAGIC: &[u8; 8];
    /// The name of this kind of file, for error messages.
    const KIND: &str;

    /// Encodes the content between head and checksum.
    fn encode_body(&self) -> Vec<u8>;

    /// Decodes that content.
    ///
    /// # Errors
    /// What is wrong with it.
    fn decode_body(body: &[u8]) -> Result<Self, String>;

    /// Encodes the file.
    fn encode(&self) -> Bytes {
        let mut out = Self::MAGIC.to_vec();
        out.put_u16_le(FORMAT);
        out.extend(self.encode_body());
        out.put_u32_le(crc32c::crc32c(&out));
        out.into()
    }

    /// Decodes the file.
    ///
    /// # Errors
    /// See [`FileError`].
    fn decode(bytes: &[u8]) -> Result<Self, FileError> {
        let rest = bytes.strip_prefix(Self::MAGIC).ok_or(FileError::Kind(Self::KIND))?;
        let (format, rest) = rest.split_first_chunk().ok_or(FileError::Damaged)?;
        let (body, checksum) = rest.split_last_chunk::<4>().ok_or(FileError::Damaged)?;
        if *checksum != crc32c::crc32c(&bytes[..bytes.len() - checksum.len()]).to_le_bytes() {
            return Err(FileError::Damaged);
        }
        match u16::from_le_bytes(*format) {
            FORMAT => Self::decode_body(body).map_err(FileError::Content),
            other => Err(FileError::Format(other)),
        }
    }
}
