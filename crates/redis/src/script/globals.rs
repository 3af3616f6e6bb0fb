//! Creates a sandbox with the globals of a Redis script.

use mlua::{Lua, LuaOptions, StdLib, Table, Value};

use super::hooks::{self, native};
use super::sandbox::Sandbox;
use super::{calls, catching, json, msgpack, random};
use crate::version::RedisVersion;

/// The functions of Luau that scripts get, by library. They are those of Lua 5.1. `prelude.luau` adds more.
const STANDARD: [(&str, &str); 4] = [
    (
        "_G",
        "assert error getmetatable next rawequal rawget rawset select setmetatable tonumber tostring type unpack",
    ),
    ("string", "byte char find format gmatch gsub len lower match rep reverse sub upper"),
    ("table", "concat foreach foreachi getn insert maxn remove sort"),
    (
        "math",
        "abs acos asin atan atan2 ceil cos cosh deg exp floor fmod frexp ldexp log log10 max min modf pow rad \
         sin sinh sqrt tan tanh",
    ),
];

pub(super) fn new_sandbox(version: RedisVersion) -> mlua::Result<Sandbox> {
    hooks::limit_parser();
    let libraries = StdLib::STRING | StdLib::TABLE | StdLib::MATH | StdLib::COROUTINE | StdLib::BIT;
    let lua = Lua::new_with(libraries, LuaOptions::new())?;
    let globals = lua.create_table()?;
    for (library, names) in STANDARD {
        let original: Table = lua.globals().raw_get(library)?;
        let table = if library == "_G" { globals.clone() } else { lua.create_table()? };
        for name in names.split(' ') {
            table.raw_set(name, hooks::guard(&lua, name, original.raw_get(name)?)?)?;
        }
        globals.raw_set(library, table)?;
    }
    for (library, functions) in [
        ("math", random::FUNCTIONS),
        ("redis", calls::FUNCTIONS),
        ("cjson", json::CONVERSIONS),
        ("cjson", json::SETTERS),
        ("cmsgpack", msgpack::FUNCTIONS),
    ] {
        let table: Option<Table> = globals.raw_get(library)?;
        let table = table.map_or_else(|| lua.create_table(), Ok)?;
        for (name, function) in functions {
            table.raw_set(*name, native::create(&lua, *function)?)?;
        }
        globals.raw_set(library, table)?;
    }
    let redis: Table = globals.raw_get("redis")?;
    redis.raw_set("REDIS_VERSION", version.text)?;
    redis.raw_set("REDIS_VERSION_NUM", version.number)?;
    globals.raw_get::<Table>("cjson")?.raw_set("null", Value::NULL)?;
    for (name, code) in [("bit", include_str!("bit.luau")), ("struct", include_str!("struct.luau"))]
    {
        globals.raw_set(name, lua.load(code).set_name(format!("={name}")).call::<Table>(())?)?;
    }
    let prelude = lua.load(include_str!("prelude.luau")).set_name("=prelude");
    let caught = native::create(&lua, catching::caught)?;
    let register = native::create(&lua, calls::register)?;
    let begin_function = native::create(&lua, calls::begin_function)?;
    let run_library = prelude.call((&globals, caught, register, begin_function))?;
    let error_handler = native::create(&lua, catching::uncaught)?;
    hooks::install(&lua)?;
    Ok(Sandbox { globals, error_handler, run_library, lua })
}
