//! The key that encrypts backups.

use std::fmt;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use aws_lc_rs::aead::{AES_256_GCM, LessSafeKey, UnboundKey};
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use ringfort_types::text_file;

use crate::Error;

const BYTES_MIN: usize = 32;
const FILE_BYTES_MAX: usize = 4096;
const UNMARKED_UTF16: &str = "is UTF-16 without a byte-order mark: save it as UTF-8 with \
    `tr -d '\\000' < FILE > NEW`, and use the new file, which has the same key";

/// The secret in a key file.
#[derive(Clone, PartialEq, Eq)]
pub struct EncryptionKey(Vec<u8>);

impl EncryptionKey {
    /// Reads a file with ASCII text, in UTF-8 or in UTF-16 with a byte-order mark, or with random bytes.
    ///
    /// # Errors
    /// The file cannot be read, is too short or too long for a key, or is UTF-16 without a mark.
    pub fn read(path: &Path) -> Result<Self, Error> {
        let wrong =
            |why: &dyn fmt::Display| Error::Usage(format!("the key file {} {why}", path.display()));
        let mut bytes = Vec::new();
        let read = File::open(path)
            .and_then(|file| file.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes));
        read.map_err(|error| wrong(&format_args!("cannot be read: {error}")))?;
        if is_unmarked_utf16(&bytes) {
            return Err(wrong(&UNMARKED_UTF16));
        }
        Self::of(bytes).ok_or_else(|| {
            wrong(&"needs 32 to 4,096 random characters: make one with `openssl rand -hex 32`")
        })
    }

    #[must_use]
    pub fn of(bytes: Vec<u8>) -> Option<Self> {
        let is_short = bytes.len() <= FILE_BYTES_MAX;
        // An editor may wrap lines, and changes their ends.
        let text = text_file::decode(&bytes).ok().filter(|text| text.bytes().all(is_text));
        let secret = text.map(|text| String::from_iter(text.split_ascii_whitespace()));
        let secret = secret.map_or(bytes, String::into_bytes);
        (is_short && secret.len() >= BYTES_MIN).then_some(Self(secret))
    }

    /// The cipher of the file with this salt, and the bytes by which its header tells a wrong key.
    pub(super) fn derive(&self, salt: &[u8]) -> (LessSafeKey, [u8; 8]) {
        let secret = Salt::new(HKDF_SHA256, salt).extract(&self.0);
        let expand = |purpose: &[u8]| {
            let mut bytes = [0; 32];
            let filled =
                secret.expand(&[purpose], HKDF_SHA256).and_then(|key| key.fill(&mut bytes));
            filled.expect("the length is that of the hash");
            bytes
        };
        let key = UnboundKey::new(&AES_256_GCM, &expand(b"ringfort backup key"))
            .expect("it has 256 bits");
        let check = expand(b"ringfort backup check");
        (LessSafeKey::new(key), std::array::from_fn(|at| check[at]))
    }
}

fn is_text(byte: u8) -> bool {
    byte.is_ascii_graphic() || byte.is_ascii_whitespace()
}

/// Stored backups are encrypted with the characters of such a file. Taken as random bytes, the file would give another key.
fn is_unmarked_utf16(bytes: &[u8]) -> bool {
    let (units @ [_, ..], []) = bytes.as_chunks::<2>() else { return false };
    units.iter().all(|unit| is_text(unit[0]) && unit[1] == 0)
        || units.iter().all(|unit| unit[0] == 0 && is_text(unit[1]))
}

impl fmt::Debug for EncryptionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("EncryptionKey")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_survives_editors() {
        let text = "0123456789abcdef0123456789abcdef";
        let utf16 =
            format!("\u{feff}{text}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
        let wrapped = format!("\u{feff}{}\r\n{} \n\n", &text[..9], &text[9..]).into();
        for saved in [utf16, wrapped] {
            assert_eq!(EncryptionKey::of(saved), Some(EncryptionKey(text.into())));
        }
        assert_eq!(EncryptionKey::of(vec![0x80; 32]), Some(EncryptionKey(vec![0x80; 32])));
        for refused in [format!("{}\n", &text[1..]), text.repeat(200)] {
            assert_eq!(EncryptionKey::of(refused.into()), None);
        }
    }

    fn read(bytes: &[u8]) -> Result<EncryptionKey, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        EncryptionKey::read(file.path()).map_err(|error| error.to_string())
    }

    #[test]
    fn utf_16_without_a_mark_is_refused_with_a_step_that_keeps_the_key() {
        let text = "0123456789abcdef0123456789abcdef";
        for unit in [u16::to_le_bytes, u16::to_be_bytes] {
            let mut bytes = Vec::from_iter(format!("{text}\r\n").encode_utf16().flat_map(unit));
            assert!(read(&bytes).unwrap_err().contains(r"`tr -d '\000' < FILE > NEW`"));
            bytes.retain(|byte| *byte != 0);
            assert_eq!(read(&bytes), Ok(EncryptionKey(text.into())));
        }
    }

    #[test]
    fn random_bytes_count_as_they_are_however_they_begin() {
        for start in [&b"a\0"[..], b"\0a", b"\xff\xfe", b"\xfe\xff", b"\xef\xbb\xbf", b"\n"] {
            for rest in [b"\x80 ".repeat(16), b"\xe4\0".repeat(16), b"\0a\0".repeat(16)] {
                let bytes = [start, &rest].concat();
                assert_eq!(read(&bytes), Ok(EncryptionKey(bytes)));
            }
        }
    }
}
