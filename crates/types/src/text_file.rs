//! Text files as editors and shells save them.

/// Decodes a text file: UTF-8 or UTF-16, with or without a byte-order mark. Without a mark, UTF-16 must begin with an ASCII character.
///
/// # Errors
/// The cause, as the rest of a sentence about the file. It contains nothing of the content, which may be a secret.
pub fn decode(bytes: &[u8]) -> Result<String, &'static str> {
    let text = match bytes {
        [0xef, 0xbb, 0xbf, rest @ ..] => String::from_utf8(rest.to_vec()).ok(),
        [0xff, 0xfe, rest @ ..] | rest @ [_, 0, ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] | rest @ [0, _, ..] => utf16(rest, u16::from_be_bytes),
        _ => String::from_utf8(bytes.to_vec()).ok(),
    };
    text.filter(|text| !text.contains('\0'))
        .ok_or("is neither UTF-8 nor UTF-16 text: save it as UTF-8")
}

/// The only line of a file with a password or a token. Empty lines do not count; spaces in the line do.
///
/// # Errors
/// As for [`decode`].
pub fn only_line(bytes: &[u8]) -> Result<String, &'static str> {
    let text = decode(bytes)?;
    let mut lines = text.split(['\r', '\n']).filter(|line| !line.trim().is_empty());
    match (lines.next(), lines.next()) {
        (Some(line), None) => Ok(line.to_owned()),
        (None, _) => Err("is empty"),
        (Some(_), Some(_)) => Err("has more than one line"),
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Option<String> {
    let (units, []) = bytes.as_chunks() else { return None };
    char::decode_utf16(units.iter().copied().map(unit)).collect::<Result<_, _>>().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_the_same_however_it_was_saved() {
        for text in ["pä ss", "pä ss\n", "\u{feff}pä ss\r\n", "\r\npä ss\r \n\n"] {
            let wide = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect();
            for bytes in [text.as_bytes().to_vec(), wide(u16::to_le_bytes), wide(u16::to_be_bytes)]
            {
                assert_eq!(only_line(&bytes).as_deref(), Ok("pä ss"), "{bytes:?}");
            }
        }
        assert_eq!(only_line(b" \n"), Err("is empty"));
        assert_eq!(only_line(b"a\nb"), Err("has more than one line"));
        for bytes in [&b"p\xe4ss"[..], b"a\0\0\0", b"\xff\xfea"] {
            assert!(only_line(bytes).unwrap_err().contains("UTF-8"));
        }
    }
}
