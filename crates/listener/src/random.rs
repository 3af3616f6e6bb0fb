//! Random numbers from the operating system.

use std::io;

/// 64 random bits.
pub fn u64() -> io::Result<u64> {
    getrandom::u64().map_err(io::Error::from)
}

/// 128 random bits.
pub fn u128() -> io::Result<u128> {
    Ok(u128::from(u64()?) << 64 | u128::from(u64()?))
}
