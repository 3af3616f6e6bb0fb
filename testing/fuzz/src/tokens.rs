//! Short texts: cursors, watch tokens, receipts, credentials, durations, times and small files.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ringfort_auth::{Authenticator, PasswordHash, Trust};
use ringfort_types::{format_duration, parse_duration, text_file};
use xxhash_rust::xxh3::xxh3_64;

use crate::token::Token;

/// The first byte chooses the parser.
pub(crate) fn parse(input: &[u8]) -> bool {
    let [kind, bytes @ ..] = input else { return false };
    let text = &*String::from_utf8_lossy(bytes);
    match kind % 10 {
        0 => ringfort_api::key_of_cursor(text).is_ok(),
        1 => watch_token(text),
        2 => watch_token(
            &URL_SAFE_NO_PAD.encode([bytes, &xxh3_64(bytes).to_le_bytes()[..3]].concat()),
        ),
        3 => text
            .parse::<ringfort_request::Receipt>()
            .inspect(|receipt| {
                assert_eq!(receipt.to_string().parse().ok().as_ref(), Some(receipt));
            })
            .is_ok(),
        4 => parse_duration(text)
            .inspect(|duration| {
                assert_eq!(parse_duration(&format_duration(*duration)).ok(), Some(*duration));
            })
            .is_ok(),
        5 => ringfort_backup::parse_time(text, 1 << 40).map(ringfort_backup::format_time).is_ok(),
        6 => Authenticator::new(Trust::ALWAYS, None).claimed_user(bytes).is_some(),
        7 => PasswordHash::parse(text).is_some(),
        8 => text_file::only_line(bytes).is_ok(),
        _ => ringfort_api::parse_txn_file(bytes).is_ok(),
    }
}

fn watch_token(text: &str) -> bool {
    let Ok(token) = Token::parse(text) else { return false };
    assert_eq!(token.positions().count(), token.offsets.len());
    if let Some(text) = token.to_text(usize::MAX) {
        assert_eq!(Token::parse(&text).ok(), Some(token));
    }
    true
}
