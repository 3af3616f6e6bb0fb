//! An instance of Luau with the globals of a Redis script.

use mlua::chunk::{ChunkMode, Compiler};
use mlua::{Function, Lua, LuaOptions, LuaString, StdLib, Table, Value, Variadic};

use super::random::Generator;
use super::values::VALUE_WORK;
use super::{failure, hooks, json, meter, msgpack, source, survey, values};
use crate::{ScriptHost, long};

/// The most memory that a sandbox keeps between runs.
const IDLE_BYTES_MAX: usize = 8 << 20;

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

#[derive(Debug)]
pub(super) struct Sandbox {
    pub(super) globals: Table,
    pub(super) redis: Table,
    pub(super) generator: Generator,
    /// Calls a script. Returns the script's result, or a table with its error.
    pub(super) launch: Function,
    pub(super) lua: Lua,
}

impl Sandbox {
    pub(super) fn new(host: Option<ScriptHost>) -> mlua::Result<Self> {
        hooks::limit_parser();
        let libraries =
            StdLib::STRING | StdLib::TABLE | StdLib::MATH | StdLib::COROUTINE | StdLib::BIT;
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
        let generator = Generator::install(&lua, &globals.raw_get("math")?)?;
        let log = move |lua: &Lua, all: Variadic<Value>| log(lua, host, &all);
        let redis = lua.create_table_from([
            ("log", lua.create_function(log)?),
            ("sha1hex", lua.create_function(sha1hex)?),
        ])?;
        globals.raw_set("redis", &redis)?;
        globals.raw_set("cjson", json::library(&lua)?)?;
        globals.raw_set("cmsgpack", msgpack::library(&lua)?)?;
        for (name, code) in
            [("bit", include_str!("bit.luau")), ("struct", include_str!("struct.luau"))]
        {
            globals
                .raw_set(name, lua.load(code).set_name(format!("={name}")).call::<Table>(())?)?;
        }
        let (caught, uncaught) =
            (lua.create_function(failure::caught)?, lua.create_function(failure::uncaught)?);
        let prelude = lua.load(include_str!("prelude.luau")).set_name("=prelude");
        let launch = prelude.call((&globals, caught, uncaught))?;
        hooks::install(&lua)?;
        Ok(Self { globals, redis, generator, launch, lua })
    }

    /// Compiles text. Only the compiler's own output is ever loaded as bytecode.
    pub(super) fn compile(&self, code: &[u8]) -> mlua::Result<Function> {
        // Optimized code could bypass the guards of the library, and the survey does not bound the time for inlining and folding.
        let code = survey::without_directives(code);
        let bytecode = Compiler::new().set_optimization_level(0).compile(code)?;
        self.limit_memory()?;
        let chunk = self.lua.load(bytecode).set_mode(ChunkMode::Binary);
        chunk.set_name(failure::CHUNK_NAME).set_environment(self.globals.clone()).into_function()
    }

    /// Frees the garbage of a large run. Returns whether the sandbox is small enough to be kept.
    pub(super) fn shrink(&self) -> bool {
        let collect = || {
            replace(&self.globals, "KEYS", Value::Nil)?;
            replace(&self.globals, "ARGV", Value::Nil)?;
            self.lua.gc_collect()
        };
        // A sandbox that stayed almost full would need a collection after every run. A collection cannot pause, and the sandbox of a
        // long program ends with that program.
        long::is_running()
            || self.lua.used_memory() <= IDLE_BYTES_MAX
            || collect().is_ok() && self.lua.used_memory() <= IDLE_BYTES_MAX * 3 / 4
    }

    pub(super) fn limit_memory(&self) -> mlua::Result<()> {
        self.lua.set_memory_limit(meter::memory_limit(self.lua.used_memory())).map(drop)
    }
}

/// Sets a field of a table that is read-only for scripts.
pub(super) fn replace(table: &Table, name: &str, value: Value) -> mlua::Result<()> {
    table.set_readonly(false);
    let result = table.raw_set(name, value);
    table.set_readonly(true);
    result
}

fn log(lua: &Lua, host: Option<ScriptHost>, arguments: &[Value]) -> mlua::Result<()> {
    const LINE_BYTES_MAX: usize = 1024;
    const LINE_WORK: usize = 20_000;
    meter::spend(LINE_WORK + VALUE_WORK * arguments.len())?;
    let [level, _, ..] = arguments else {
        return Err(failure::reply("ERR server.log() requires two arguments or more."));
    };
    let level = level.as_integer().and_then(|it| u8::try_from(it).ok()).filter(|it| *it <= 3);
    let level = level.ok_or_else(|| failure::reply("ERR Invalid log level."))?;
    let mut line: Vec<u8> = Vec::new();
    for argument in &arguments[1..] {
        if let Some(text) = lua.coerce_string(argument.clone())? {
            line.extend(text.as_bytes().iter().chain(b" ").take(LINE_BYTES_MAX - line.len()));
        }
    }
    if let Some(host) = host {
        (host.log)(level, String::from_utf8_lossy(&line).trim_end());
    }
    Ok(())
}

fn sha1hex(lua: &Lua, text: Option<LuaString>) -> mlua::Result<Value> {
    let bytes = text.ok_or_else(|| failure::reply("ERR wrong number of arguments"))?.as_bytes();
    meter::spend(source::DIGEST_WORK * bytes.len())?;
    values::string(lua, &source::digest(&bytes))
}
