//! Connects the [meter] and the [numbers] of Lua 5.1 to the parts of Luau for which mlua has no safe interface.
//!
//! mlua's interrupt runs only at calls and at the ends of loops. Between two of these, a script can compare or join huge strings thousands
//! of times. So the meter is asked before every instruction, and before every function of the standard library.
//!
//! The submodules have the rest of the `unsafe` code: [`stack`] reads and creates values, and [`native`] connects functions of Rust.
//!
//! # Safety
//!
//! Luau calls each hook with its running thread, inside a protected call. A hook only uses that thread's current frame, or raises an
//! error. Errors are C++ exceptions: the hooks have the ABI `C-unwind`, and own nothing with a destructor when they raise an error.

#![allow(unsafe_code)]

pub(super) mod native;
pub(super) mod stack;

use std::ffi::{c_char, c_int, c_void};
use std::sync::Once;

use mlua::{Function, Lua, ffi, lua_State};

use super::meter;
use super::numbers::{self, Integer};
use crate::long;

/// The estimated times of an instruction, and of a call or a step of a pattern, in nanoseconds.
const INSTRUCTION_WORK: u64 = 20;
const CALL_WORK: u64 = 15;
/// Smaller allocations are part of their instruction's work.
const LARGE_BYTES: usize = 64 << 10;
/// The most arguments or results of a call.
const VALUES_MAX: c_int = 100_000;
/// The nesting that the parser accepts, as in Lua 5.1. The depth of a syntax tree can reach the square of this number.
const SYNTAX_LEVELS_MAX: c_int = 200;

/// What the time of a library function depends on, besides the lengths of its strings.
const PLAIN: u8 = 0;
const PATTERN: u8 = 1;
const FORMAT: u8 = 2;
const JOIN: u8 = 3;
const UNPACK: u8 = 4;

/// The size of the buffers into which Luau prints a number: `LUAI_MAXNUM2STR`.
const NUMBER_BYTES: usize = 48;

unsafe extern "C" {
    /// `FInt::LuauRecursionLimit`, whose first field is its value. Luau's C interface can set only Boolean flags.
    #[link_name = "_ZN4FInt18LuauRecursionLimitE"]
    static mut RECURSION_LIMIT: c_int;
}

/// Replaces `luai_num2str`, through which Luau converts every number to text. Returns the end of the text.
///
/// Luau has that function in an object file of its own, which the linker leaves out because this definition comes first.
#[unsafe(export_name = "_Z12luai_num2strPcd")]
unsafe extern "C" fn print_number(buffer: *mut c_char, number: f64) -> *mut c_char {
    let text = numbers::text(number);
    assert!(text.len() < NUMBER_BYTES);
    // SAFETY: Each caller passes a buffer of `NUMBER_BYTES`. Only vectors are printed into a part of one, and scripts have no vectors.
    unsafe {
        buffer.copy_from_nonoverlapping(text.as_ptr().cast(), text.len());
        buffer.add(text.len())
    }
}

/// Has to be called before a thread creates an interpreter.
pub(super) fn limit_parser() {
    static ONCE: Once = Once::new();
    // SAFETY: Only the parser reads the flag, and no thread parses before it has passed this `Once`.
    ONCE.call_once(|| unsafe { RECURSION_LIMIT = SYNTAX_LEVELS_MAX });
}

/// Lets the meter see all further work of an interpreter, also in coroutines.
pub(super) fn install(lua: &Lua) -> mlua::Result<()> {
    // The reference makes the linker take this crate's definition.
    std::hint::black_box(print_number as unsafe extern "C" fn(_, _) -> _);
    // SAFETY: No Lua code is running, and mlua uses none of these callbacks unless it is asked for an interrupt.
    unsafe {
        lua.exec_raw((), |state| {
            let callbacks = ffi::lua_callbacks(state);
            (*callbacks).debugstep = Some(handle_instruction);
            (*callbacks).interrupt = Some(handle_interrupt);
            (*callbacks).onallocate = Some(handle_allocation);
            ffi::lua_singlestep(state, 1);
        })
    }
}

/// Wraps a function of the standard library, so that it reads integers as in Lua 5.1, and begins only if its worst case fits into the
/// remaining time.
///
/// # Panics
/// The function is not native, or has upvalues.
pub(super) fn guard(lua: &Lua, name: &str, function: Function) -> mlua::Result<Function> {
    let info = function.info();
    assert!(info.what == "C" && info.num_upvalues == 0, "{name} cannot be guarded");
    // The second and third parameters have a bit for each argument that is a wrapped integer or a position. The lowest is the first argument.
    let wrapper: ffi::lua_CFunction = match name {
        "find" | "match" => guarded::<PATTERN, 0, 0b100>,
        "gmatch" => guarded::<PATTERN, 0, 0>,
        "gsub" => guarded::<PATTERN, 0b1000, 0>,
        "format" => guarded::<FORMAT, 0, 0>,
        "concat" => guarded::<JOIN, 0b1100, 0>,
        "unpack" => guarded::<UNPACK, 0b110, 0>,
        "byte" | "sub" => guarded::<PLAIN, 0, 0b110>,
        "select" => guarded::<PLAIN, 0b1, 0>,
        "error" | "ldexp" | "remove" | "rep" | "tonumber" => guarded::<PLAIN, 0b10, 0>,
        "insert" => insert,
        "char" => characters,
        _ => guarded::<PLAIN, 0, 0>,
    };
    // SAFETY: The function is on top of the stack. It becomes the wrapper's upvalue, so its name lives as long as the wrapper.
    unsafe {
        lua.exec_raw(function, |state| {
            let mut debug: ffi::lua_Debug = std::mem::zeroed();
            ffi::lua_getinfo(state, -1, c"n".as_ptr(), &raw mut debug);
            ffi::lua_pushcclosured(state, wrapper, debug.name, 1);
        })
    }
}

/// `table.insert`, whose second argument is a position only if a third follows.
unsafe extern "C-unwind" fn insert(state: *mut lua_State) -> c_int {
    // SAFETY: See the module.
    unsafe {
        match ffi::lua_gettop(state) {
            3 => guarded::<PLAIN, 0b10, 0>(state),
            _ => guarded::<PLAIN, 0, 0>(state),
        }
    }
}

/// `string.char`, all of whose arguments are integers.
unsafe extern "C-unwind" fn characters(state: *mut lua_State) -> c_int {
    // SAFETY: See the module.
    unsafe {
        (1..=ffi::lua_gettop(state)).for_each(|index| narrow(state, index, Integer::Wrapped));
        guarded::<PLAIN, 0, 0>(state)
    }
}

/// Replaces an argument that is a number beyond 32 bits, or the text of such a number.
unsafe fn narrow(state: *mut lua_State, index: c_int, integer: Integer) {
    // SAFETY: An absent argument reads as 0. A function has space for some values above its arguments.
    unsafe {
        let number = ffi::lua_tonumber(state, index);
        if number.is_nan() || number.abs() >= f64::from(i32::MAX) {
            ffi::lua_pushnumber(state, integer.of(number).into());
            ffi::lua_replace(state, index);
        }
    }
}

/// Raises an ordinary error if `unpack` would return too many values. Some libraries find that limit with `pcall`.
unsafe fn check_unpack(state: *mut lua_State) {
    // SAFETY: See the module. A function has space for some values above its arguments.
    unsafe {
        let bound = |index: c_int, default: f64| match ffi::lua_isnoneornil(state, index) {
            0 => ffi::lua_tonumber(state, index).trunc(),
            _ => default,
        };
        if ffi::lua_type(state, 1) == ffi::LUA_TTABLE
            && bound(3, ffi::lua_objlen(state, 1) as f64) - bound(2, 1.0) >= f64::from(VALUES_MAX)
        {
            ffi::luaL_error(state, c"too many results to unpack".as_ptr());
        }
    }
}

unsafe extern "C-unwind" fn guarded<const KIND: u8, const WRAPPED: u8, const POSITIONS: u8>(
    state: *mut lua_State,
) -> c_int {
    // SAFETY: The arguments stay on the stack while their bytes are read. The wrapped function has no upvalues, so it can run in this frame.
    unsafe {
        let string = |index: c_int| -> &[u8] {
            if ffi::lua_type(state, index) != ffi::LUA_TSTRING {
                return &[];
            }
            let mut len = 0;
            let start = ffi::lua_tolstring(state, index, &raw mut len);
            std::slice::from_raw_parts(start.cast(), len)
        };
        let len = |index: c_int| string(index).len() as u64;
        let top = ffi::lua_gettop(state);
        let (count, bytes) = (u64::from(top.unsigned_abs()), (1..=top).map(len).sum::<u64>());
        let worst_case = match KIND {
            // A repeated set is compared with each byte, and a plain search compares the pattern at each position.
            PATTERN if string(2).contains(&b'[') => 8 * bytes + 2 * len(1) * len(2),
            PATTERN => 8 * bytes + len(1) * len(2) / 16,
            FORMAT => 8 * bytes + 10_000 * count,
            JOIN if ffi::lua_type(state, 1) == ffi::LUA_TTABLE => {
                100 * ffi::lua_objlen(state, 1) as u64
            }
            _ => 4 * bytes,
        };
        // Luau interrupts a search only between its steps, and one step can compare a set with the whole string. Such a step can begin
        // at any time of a search, or later in the iterator of `gmatch`.
        if KIND == PATTERN && string(2).contains(&b'[') {
            meter::reserve(2 * len(1) * len(2));
        }
        stop_unless(state, meter::begin(5 * count, worst_case));
        for (arguments, integer) in [(WRAPPED, Integer::Wrapped), (POSITIONS, Integer::Position)] {
            for index in (1..=4).filter(|index| arguments >> (index - 1) & 1 == 1) {
                narrow(state, index, integer);
            }
        }
        // Lua 5.1 begins a search at the end of the string at the latest, where Luau finds nothing.
        if KIND == PATTERN && POSITIONS != 0 && ffi::lua_type(state, 1) == ffi::LUA_TSTRING {
            let end = (len(1) + 1) as f64;
            if ffi::lua_tonumber(state, 3) > end {
                ffi::lua_pushnumber(state, end);
                ffi::lua_replace(state, 3);
            }
        }
        if KIND == UNPACK {
            check_unpack(state);
        }
        ffi::lua_tocfunction(state, ffi::lua_upvalueindex(1)).map_or(0, |function| function(state))
    }
}

unsafe extern "C-unwind" fn handle_instruction(state: *mut lua_State, _: *mut ffi::lua_Debug) {
    // SAFETY: See the module.
    unsafe { stop_unless(state, meter::step(INSTRUCTION_WORK)) }
}

unsafe extern "C-unwind" fn handle_interrupt(state: *mut lua_State, collector_phase: c_int) {
    if long::is_running() {
        // SAFETY: mlua has created the state, and these calls only read and set its counters.
        let lua = unsafe { Lua::get_or_init_from_ptr(state) };
        // A failure stops the meter, so the next step raises the error.
        drop(meter::follow_memory(lua));
    }
    // The garbage collector survives neither an error nor a pause.
    if collector_phase >= 0 {
        return;
    }
    // SAFETY: See the module.
    unsafe {
        if ffi::lua_gettop(state) > VALUES_MAX {
            meter::exceeded(&format!("limit of {VALUES_MAX} values in a call"));
        }
        stop_unless(state, meter::step(CALL_WORK));
    }
}

extern "C-unwind" fn handle_allocation(
    _: *mut lua_State,
    _: *mut c_void,
    old_bytes: usize,
    bytes: usize,
    _: u8,
    _: c_int,
    _: c_int,
) {
    if bytes > old_bytes.max(LARGE_BYTES) {
        meter::add_object(bytes);
    }
}

/// Raises an error if the script has to stop. The meter has the cause.
unsafe fn stop_unless(state: *mut lua_State, may_continue: bool) {
    if !may_continue {
        // SAFETY: See the module. The slot for the error's value is reserved first.
        unsafe {
            ffi::lua_rawcheckstack(state, 1);
            ffi::lua_pushnil(state);
            ffi::lua_error(state);
        }
    }
}
