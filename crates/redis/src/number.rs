//! Numbers as Redis reads and writes them.

use crate::error::{Error, Result};

/// Parses an integer in its only accepted form: without a plus sign, leading zeros or spaces.
#[must_use]
pub fn parse_integer(text: &[u8]) -> Option<i64> {
    let is_plain = matches!(text, [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..]);
    str::from_utf8(text).ok().filter(|_| is_plain)?.parse().ok()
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
#[must_use]
pub fn format_float(number: f64) -> String {
    if number.is_nan() {
        return "nan".into();
    }
    if number.is_infinite() || number.fract() == 0.0 && number.abs() <= 2_f64.powi(62) {
        return format!("{number:.0}");
    }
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

/// The sum of two numbers as `INCRBYFLOAT` stores it: without an exponent, and with at most 17 decimals.
///
/// Redis adds with extended precision, so 0.1 and 0.2 make 0.3. Rounding to the decimals of the operands has the same effect.
pub(crate) fn add_floats(left: &[u8], right: &[u8]) -> Result<String> {
    if let (Some(left), Some(right)) = (parse_integer(left), parse_integer(right)) {
        return Ok((i128::from(left) + i128::from(right)).to_string());
    }
    let (left, right) = (float(left)?, float(right)?);
    let sum = left + right;
    if !sum.is_finite() {
        return Err(Error::of("ERR increment would produce NaN or Infinity"));
    }
    let decimals = |number: f64| number.to_string().split_once('.').map_or(0, |(_, it)| it.len());
    let decimals = decimals(left).max(decimals(right)).min(17);
    // Adding zero turns a negative zero into zero.
    Ok((float(format!("{sum:.decimals$}").as_bytes())? + 0.0).to_string())
}
