//! The settings of `cjson`, which a script can change.

use mlua::{Lua, Value};

const DEPTH_MAX: usize = 1000;

/// What a script has configured. It lasts for one run.
#[derive(Clone, Copy)]
pub(super) struct Settings {
    pub(super) encode_depth_max: usize,
    pub(super) decode_depth_max: usize,
    pub(super) digits: usize,
    pub(super) encodes_invalid_numbers: bool,
    /// Whether an array with many holes becomes an object instead of an error.
    pub(super) converts_sparse_arrays: bool,
}

pub(super) type Setter = fn(&mut Settings, &Value) -> Option<()>;

pub(super) const SETTERS: [(&str, Setter); 6] = [
    ("encode_max_depth", |all, it| up_to(it, DEPTH_MAX).map(|it| all.encode_depth_max = it)),
    ("decode_max_depth", |all, it| up_to(it, DEPTH_MAX).map(|it| all.decode_depth_max = it)),
    ("encode_number_precision", |all, it| up_to(it, 14).map(|it| all.digits = it)),
    ("encode_invalid_numbers", |all, it| {
        it.as_boolean().map(|it| all.encodes_invalid_numbers = it)
    }),
    ("encode_sparse_array", |all, it| it.as_boolean().map(|it| all.converts_sparse_arrays = it)),
    // This hint about memory does not change any result.
    ("encode_keep_buffer", |_, it| it.as_boolean().map(drop)),
];

/// Forgets the settings of the previous run.
pub(in crate::script) fn reset(lua: &Lua) {
    lua.remove_app_data::<Settings>();
}

pub(super) fn settings(lua: &Lua) -> Settings {
    lua.app_data_ref::<Settings>().as_deref().copied().unwrap_or(Settings {
        encode_depth_max: DEPTH_MAX,
        decode_depth_max: DEPTH_MAX,
        digits: 14,
        encodes_invalid_numbers: false,
        converts_sparse_arrays: false,
    })
}

fn up_to(value: &Value, limit: usize) -> Option<usize> {
    value.as_usize().filter(|number| (1..=limit).contains(number))
}
