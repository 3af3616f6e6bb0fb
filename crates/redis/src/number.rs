//! Numbers as Redis reads and writes them.

use core::fmt::NumBuffer;
use std::borrow::Cow;

use crate::error::{Error, Result};

/// The estimated time of [`add_floats`], in nanoseconds.
pub(crate) const ADD_FLOATS_WORK: u64 = 1_000;
/// `INCRBYFLOAT` keeps this many decimals.
const DECIMALS: u32 = 17;

/// Parses an integer in its only accepted form: without a plus sign, leading zeros or spaces.
#[must_use]
pub fn parse_integer(text: &[u8]) -> Option<i64> {
    let (sign, digits) = match text {
        [b'0'] | [b'1'..=b'9', ..] => (1, text),
        [b'-', b'1'..=b'9', ..] => (-1, &text[1..]),
        _ => return None,
    };
    digits.iter().try_fold(0_i64, |number, digit| {
        let digit = char::from(*digit).to_digit(10)?;
        number.checked_mul(10)?.checked_add(sign * i64::from(digit))
    })
}

/// Parses an argument that has to be an integer.
pub fn integer(text: &[u8]) -> Result<i64> {
    parse_integer(text).ok_or(Error::NOT_AN_INTEGER)
}

/// Parses a floating-point number. `inf` is accepted, but `nan` and numbers that overflow are not.
#[must_use]
pub fn parse_float(text: &[u8]) -> Option<f64> {
    let number: f64 = str::from_utf8(text).ok()?.parse().ok()?;
    let has_overflowed = number.is_infinite() && text.iter().any(u8::is_ascii_digit);
    (!number.is_nan() && !has_overflowed).then_some(number)
}

/// Parses an argument that has to be a floating-point number.
pub fn float(text: &[u8]) -> Result<f64> {
    parse_float(text).ok_or(Error::NOT_A_FLOAT)
}

/// The shortest text that is parsed as the same number. It has an exponent only if the number is very large or very small.
///
/// A whole number, as most scores are, is written into `digits` and needs no allocation.
#[must_use]
pub fn format_float(number: f64, digits: &mut NumBuffer<i64>) -> Cow<'_, str> {
    #[expect(clippy::cast_possible_truncation, reason = "the result is compared with the number")]
    let whole = number as i64;
    match whole {
        0 if number == 0.0 && number.is_sign_negative() => "-0".into(),
        _ if whole as f64 == number && whole.unsigned_abs() <= 1 << 62 => {
            whole.format_into(digits).into()
        }
        _ if number.is_nan() => "nan".into(),
        _ if number.is_infinite() => number.to_string().into(),
        _ => format_fraction(number).into(),
    }
}

/// The text of a finite number that has a fraction, or is too large for an integer.
fn format_fraction(number: f64) -> String {
    let scientific = format!("{number:e}");
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or_default();
    let exponent: i64 = exponent.parse().unwrap_or_default();
    let digits = mantissa.bytes().filter(u8::is_ascii_digit).map(|_| 1_i64).sum::<i64>();
    let last_digit = exponent + 1 - digits;
    match (0..8).contains(&last_digit) || last_digit < 0 && (last_digit > -7 || exponent.abs() < 4)
    {
        true => number.to_string(),
        false => format!("{mantissa}e{exponent:+}"),
    }
}

pub(crate) fn add_integers(left: i64, right: i64) -> Result<i64> {
    left.checked_add(right).ok_or(Error::of("ERR increment or decrement would overflow"))
}

/// The sum of two numbers as `INCRBYFLOAT` stores it: without an exponent, and with at most 17 decimals.
///
/// Redis adds with C's `long double`, whose precision depends on the processor. This sum is exact below 10^21, and has the precision of a
/// double for larger numbers.
pub(crate) fn add_floats(left: &[u8], right: &[u8]) -> Result<String> {
    let rounded = float(left)? + float(right)?;
    if !rounded.is_finite() {
        return Err(Error::of("ERR increment would produce NaN or Infinity"));
    }
    let exact = fixed_point(left).and_then(|left| left.checked_add(fixed_point(right)?));
    let Some(sum) = exact else { return Ok(rounded.to_string()) };
    let (sign, units, one) =
        (if sum < 0 { "-" } else { "" }, sum.unsigned_abs(), 10_u128.pow(DECIMALS));
    let text = format!("{sign}{}.{:02$}", units / one, units % one, DECIMALS as usize);
    Ok(text.trim_end_matches('0').trim_end_matches('.').into())
}

/// A valid floating-point number, rounded to units of its 17th decimal. `None`: the number has too many digits.
fn fixed_point(text: &[u8]) -> Option<i128> {
    let text = str::from_utf8(text).ok()?;
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits: i128 = [whole, fraction].concat().parse().ok()?;
    let shift = exponent.parse::<i32>().ok()?.checked_add_unsigned(DECIMALS)?;
    let shift = shift.checked_sub(fraction.len().try_into().ok()?)?;
    match 10_i128.checked_pow(shift.unsigned_abs()) {
        factor if shift >= 0 => digits.checked_mul(factor?),
        Some(divisor) => Some(digits.checked_add(digits.signum() * divisor / 2)? / divisor),
        None => Some(0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(number: f64) -> String {
        format_float(number, &mut NumBuffer::new()).into()
    }

    #[test]
    fn a_whole_number_has_all_its_digits_and_its_sign() {
        let powers = (0..=62).map(|exponent| 2_f64.powi(exponent));
        for number in powers.flat_map(|it| [it, it - 1.0, -it, -(it - 1.0)]) {
            assert_eq!(text(number), format!("{number:.0}"));
        }
    }

    #[test]
    fn other_numbers_have_the_text_of_redis() {
        let numbers = [0.5, -0.5, 1e-9, 1e19, -1e300, f64::INFINITY, f64::NEG_INFINITY, f64::NAN];
        let texts = ["0.5", "-0.5", "1e-9", "1e+19", "-1e+300", "inf", "-inf", "nan"];
        assert_eq!(numbers.map(text), texts);
    }
}
