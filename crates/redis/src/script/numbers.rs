//! How Lua 5.1 converts numbers to text, and to the integer arguments of its library.

/// Doubles represent all whole numbers below this one exactly.
const EXACT_END: f64 = (1_u64 << 53) as f64;

/// The integer with 64 bits that has the same value. No integer stands for a negative zero.
#[expect(clippy::cast_possible_truncation, reason = "the result is compared with the number")]
#[inline]
pub(super) fn whole(number: f64) -> Option<i64> {
    // The conversion would turn 2^63 into the greatest integer, which is then rounded to 2^63 again.
    Some(number as i64).filter(|it| *it != i64::MAX && (*it as f64).to_bits() == number.to_bits())
}

/// The text of a number in `tostring`, `..` and all other conversions. It has at most 21 bytes.
///
/// Lua 5.1 prints 14 digits. Whole numbers keep all their digits here, because scripts build keys from microseconds and ids.
#[expect(clippy::cast_possible_truncation, reason = "the number is whole and in range")]
pub(super) fn text(number: f64) -> String {
    match number {
        _ if number.is_nan() && number.is_sign_negative() => "-nan".into(),
        _ if number != 0.0 && number.fract() == 0.0 && number.abs() < EXACT_END => {
            (number as i64).to_string()
        }
        _ => with_digits(number, 14),
    }
}

/// Formats a number like `%.14g` in C, with the given number of significant digits.
pub(super) fn with_digits(number: f64, digits: usize) -> String {
    let fits =
        |it: &i64| it.unsigned_abs().checked_ilog10().is_none_or(|log| (log as usize) < digits);
    if let Some(integer) = whole(number).filter(fits) {
        return integer.to_string();
    }
    let scientific = format!("{number:.*e}", digits - 1);
    let Some((mantissa, exponent)) = scientific.split_once('e') else {
        return scientific.to_lowercase();
    };
    let exponent: isize = exponent.parse().unwrap_or_default();
    // Parsing and printing drops the trailing zeros.
    let shortest = |text: &str| text.parse().unwrap_or(number).to_string();
    match (-4..digits.cast_signed()).contains(&exponent) {
        true => shortest(&scientific),
        false => format!("{}e{exponent:+03}", shortest(mantissa)),
    }
}

/// How a function of Lua 5.1 reads an integer argument. Luau would turn every number beyond 32 bits into the same integer.
#[derive(Clone, Copy, Debug)]
pub(super) enum Integer {
    /// The function keeps the lowest 32 bits.
    Wrapped,
    /// The function reads 64 bits. No string is long enough to tell such a position from the greatest one with 32 bits.
    Position,
}

impl Integer {
    #[expect(clippy::cast_possible_truncation, reason = "the truncation is the conversion")]
    pub(super) fn of(self, number: f64) -> i32 {
        match self {
            Self::Wrapped => number as i64 as i32,
            Self::Position => (number as i32).clamp(-i32::MAX, i32::MAX - 1),
        }
    }
}
