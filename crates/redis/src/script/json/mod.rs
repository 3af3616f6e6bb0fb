//! The library `cjson`. Its strings are bytes and need not be UTF-8, which rules out serde_json.

mod decode;
mod encode;

use mlua::{Lua, LuaString, Table, Value};

use super::{failure, values};

const DEPTH_MAX: usize = 1000;

/// What a script has configured. It lasts for one run.
#[derive(Clone, Copy)]
struct Settings {
    encode_depth_max: usize,
    decode_depth_max: usize,
    digits: usize,
    encodes_invalid_numbers: bool,
    /// Whether an array with many holes becomes an object instead of an error.
    converts_sparse_arrays: bool,
}

type Setter = fn(&mut Settings, &Value) -> Option<()>;

const SETTERS: [(&str, Setter); 6] = [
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

pub(super) fn library(lua: &Lua) -> mlua::Result<Table> {
    let encode = |lua: &Lua, value: Value| values::string(lua, &encode::encode(lua, &value)?);
    let decode = |lua: &Lua, text: LuaString| decode::decode(lua, &text.as_bytes());
    let library = lua.create_table_from([
        ("encode", lua.create_function(encode)?),
        ("decode", lua.create_function(decode)?),
    ])?;
    library.raw_set("null", Value::NULL)?;
    for (name, setter) in SETTERS {
        let set = move |lua: &Lua, (value, further): (Value, Value)| {
            let mut settings = settings(lua);
            setter(&mut settings, &value).filter(|()| further.is_nil()).ok_or_else(|| {
                failure::message(lua, &format!("cjson.{name} does not support these arguments"))
            })?;
            lua.set_app_data(settings);
            Ok(value)
        };
        library.raw_set(name, lua.create_function(set)?)?;
    }
    Ok(library)
}

/// Forgets the settings of the previous run.
pub(super) fn reset(lua: &Lua) {
    lua.remove_app_data::<Settings>();
}

fn settings(lua: &Lua) -> Settings {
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
