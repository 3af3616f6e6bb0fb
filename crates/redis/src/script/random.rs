//! `math.random` and `math.randomseed`. The generator is `rand48` of POSIX, as in Redis, so a seed gives the same numbers in both.

use super::context::Context;
use super::failure::{Failure, Result};
use super::hooks::native::Native;
use super::hooks::stack::Stack;
use super::meter;
use super::numbers::Integer;
use super::values::{self, NO_NUMBER, VALUE_WORK};

pub(super) const FUNCTIONS: &[(&str, Native)] = &[("random", random), ("randomseed", seed)];

const MULTIPLIER: u64 = 0x5_DEEC_E66D;
const INCREMENT: u64 = 0xB;
/// The lowest bits of the state after a seed.
const SEED_TAIL: u64 = 0x330E;
const STATE_MASK: u64 = (1 << 48) - 1;

fn random(stack: &mut Stack<'_>, context: &mut Context<'_, '_>) -> Result<()> {
    let count = stack.argument_count();
    meter::spend(VALUE_WORK * (1 + count))?;
    let (mut lowest, mut highest) = (1, 1);
    for index in 0..count {
        let refuse = || Failure::Text(values::mismatch(stack.argument(index), "f64", NO_NUMBER));
        let bound = stack.argument_as_number(index).ok_or_else(refuse)?;
        (lowest, highest) = (highest, Integer::Wrapped.of(bound));
    }
    context.db.running.uses_chance = true;
    context.random = context.random.wrapping_mul(MULTIPLIER).wrapping_add(INCREMENT) & STATE_MASK;
    let end = u64::from(i32::MAX.cast_unsigned());
    let fraction = ((context.random >> 17) % end) as f64 / end as f64;
    let [lowest, highest] = [lowest, highest].map(f64::from);
    match count {
        0 => stack.push_number(fraction),
        3.. => Err(Failure::message("wrong number of arguments")),
        _ if lowest > highest => {
            Err(Failure::message(format!("bad argument #{count} to 'random' (interval is empty)")))
        }
        _ => stack.push_number((fraction * (highest - lowest + 1.0)).floor() + lowest),
    }
}

fn seed(stack: &mut Stack<'_>, context: &mut Context<'_, '_>) -> Result<()> {
    let seed = Integer::Wrapped.of(values::number_argument(stack, 0, "f64")?);
    context.random = u64::from(seed.cast_unsigned()) << 16 | SEED_TAIL;
    meter::spend(VALUE_WORK)
}
