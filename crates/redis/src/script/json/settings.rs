//! The functions of `cjson` that change its settings for the rest of a run.

use crate::script::context::JSON_DEPTH_MAX;
use crate::script::failure::{Failure, Result};
use crate::script::hooks::native::Native;
use crate::script::hooks::stack::{Stack, Value};

pub(in crate::script) const SETTERS: &[(&str, Native)] = &[
    ("encode_max_depth", |stack, context| {
        let depth = setting(stack, "encode_max_depth", |it| up_to(it, JSON_DEPTH_MAX));
        depth.map(|it| context.json.encode_depth_max = it)
    }),
    ("decode_max_depth", |stack, context| {
        let depth = setting(stack, "decode_max_depth", |it| up_to(it, JSON_DEPTH_MAX));
        depth.map(|it| context.json.decode_depth_max = it)
    }),
    ("encode_number_precision", |stack, context| {
        let digits = setting(stack, "encode_number_precision", |it| up_to(it, 14));
        digits.map(|it| context.json.digits = it)
    }),
    ("encode_invalid_numbers", |stack, context| {
        let is_on = setting(stack, "encode_invalid_numbers", Value::as_boolean);
        is_on.map(|it| context.json.encodes_invalid_numbers = it)
    }),
    ("encode_sparse_array", |stack, context| {
        let is_on = setting(stack, "encode_sparse_array", Value::as_boolean);
        is_on.map(|it| context.json.converts_sparse_arrays = it)
    }),
    // This hint about memory does not change any result.
    ("encode_keep_buffer", |stack, _| {
        setting(stack, "encode_keep_buffer", Value::as_boolean).map(drop)
    }),
];

/// Parses the only argument of a setter, and pushes that argument as the setter's result.
fn setting<'a, T>(
    stack: &mut Stack<'a>,
    name: &str,
    parse: fn(Value<'a>) -> Option<T>,
) -> Result<T> {
    let value = parse(stack.argument(0)).filter(|_| matches!(stack.argument(1), Value::Nil));
    let refuse = || Failure::message(format!("cjson.{name} does not support these arguments"));
    let value = value.ok_or_else(refuse)?;
    stack.push_argument(0).map(|()| value)
}

fn up_to(value: Value<'_>, limit: usize) -> Option<usize> {
    value.as_usize().filter(|number| (1..=limit).contains(number))
}
