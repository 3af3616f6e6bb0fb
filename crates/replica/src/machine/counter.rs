//! Counters: signed 64-bit numbers, stored as decimal text.

use ringfort_request::Step;

use super::Unsuitable;

/// The number after a step. An absent key counts as 0.
pub(super) fn add(stored: Option<&[u8]>, step: Step) -> Result<i64, Unsuitable> {
    let current = stored.map_or(Some(0), parse).ok_or(Unsuitable::NotANumber)?;
    let sum = current.checked_add(step.by).ok_or(Unsuitable::Overflow)?;
    (step.min..=step.max).contains(&sum).then_some(sum).ok_or(Unsuitable::OutOfBounds)
}

/// Takes a number only as an increment writes it. Other text, such as `007`, would lose its form.
fn parse(text: &[u8]) -> Option<i64> {
    match text {
        b"0" | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..] => {
            std::str::from_utf8(text).ok()?.parse().ok()
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_decimal_text_is_a_number() {
        for number in [0, 7, -7, i64::MIN, i64::MAX] {
            assert_eq!(parse(number.to_string().as_bytes()), Some(number));
        }
        for text in ["", "-", "-0", "+1", "007", " 1", "1\n", "1.0", "1e3", "9223372036854775808"] {
            assert_eq!(parse(text.as_bytes()), None, "{text:?}");
        }
    }

    #[test]
    fn bounds_are_inclusive_and_apply_to_the_result() {
        let step = |by| Step { by, min: 0, max: 2 };
        assert_eq!(add(None, step(2)), Ok(2));
        assert_eq!(add(Some(b"5"), step(-5)), Ok(0));
        assert_eq!(add(Some(b"5"), step(-1)), Err(Unsuitable::OutOfBounds));
        assert_eq!(add(None, step(-1)), Err(Unsuitable::OutOfBounds));
        assert_eq!(add(Some(b"-1"), Step::by(i64::MIN)), Err(Unsuitable::Overflow));
    }
}
