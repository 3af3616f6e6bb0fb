//! The library `cjson`. Its strings are bytes and need not be UTF-8, which rules out serde_json.

mod decode;
mod encode;
mod settings;

use mlua::{Lua, LuaString, Table, Value};

use super::{failure, values};
pub(super) use settings::reset;
use settings::{SETTERS, settings};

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
