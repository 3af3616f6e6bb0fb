//! A safe view of a frame on Luau's stack, through which Rust reads and creates values without copies or references in between.
//!
//! ```text
//!   1 ... arguments | values that were read ... floor | values that were pushed ... top
//! ```
//!
//! # Safety
//!
//! - A [`Stack`] exists only while its frame is the current frame of its thread, and no other code uses that thread.
//! - No method removes or replaces a value up to the floor. The collector moves nothing, so the bytes of such a string and the position of
//!   such a table stay valid for the lifetime of the stack. A [scope](Stack::scope) has a shorter lifetime, and removes only its own values.
//! - No method raises an error of Luau. Each push first reserves its slot, and [`Stack::protect`] catches the errors of all calls that
//!   allocate. No C++ exception therefore passes through a frame that owns something.

use std::ffi::{CStr, c_int, c_void};
use std::marker::PhantomData;

use mlua::{Lua, ffi, lua_State};

use crate::long;
use crate::script::failure::{CHUNK_NAME, Failure, Result};
use crate::script::{meter, numbers};

/// The most elements in the array of a table: `MAXSIZE`.
const ARRAY_LEN_MAX: c_int = 1 << 26;

unsafe extern "C-unwind" {
    /// `luaD_rawrunprotected`, which calls a function in a `try` block, and returns the status of its error. Unlike `lua_pcall`, it needs
    /// no closure and no new frame. It restores nothing after an error, so the function must not call a function of Lua.
    #[link_name = "_Z20luaD_rawrunprotectedP9lua_StatePFvS0_PvES1_"]
    fn run_protected(
        state: *mut lua_State,
        function: unsafe extern "C-unwind" fn(*mut lua_State, *mut c_void),
        argument: *mut c_void,
    ) -> c_int;
}

/// A value of Lua that stays on the stack for the lifetime `'a`.
#[derive(Clone, Copy)]
pub(in crate::script) enum Value<'a> {
    Nil,
    /// `cjson.null`, which is the only userdata that scripts have.
    Null,
    Boolean(bool),
    /// Lua has only floating-point numbers. This one is [whole](numbers::whole).
    Integer(i64),
    Number(f64),
    String(&'a [u8]),
    Table(Table<'a>),
    /// A function or a coroutine, with the name of its type and its address.
    Other(&'static str, usize),
}

/// The position of a table on the stack.
#[derive(Clone, Copy)]
pub(in crate::script) struct Table<'a>(c_int, PhantomData<&'a ()>);

pub(in crate::script) struct Stack<'a> {
    pub(super) state: *mut lua_State,
    arguments: c_int,
    floor: c_int,
    lifetime: PhantomData<&'a ()>,
}

/// Reading. Metatables are ignored, so no Lua code runs.
impl<'a> Stack<'a> {
    pub(in crate::script) fn argument_count(&self) -> usize {
        self.arguments.unsigned_abs() as usize
    }

    /// The argument with this index, counted from 0. An absent argument is nil.
    #[inline]
    pub(in crate::script) fn argument(&self, index: usize) -> Value<'a> {
        self.position_of(index).map_or(Value::Nil, |position| self.read(position))
    }

    /// An argument that is a number, or the text of a number.
    pub(in crate::script) fn argument_as_number(&self, index: usize) -> Option<f64> {
        let (position, mut is_number) = (self.position_of(index)?, 0);
        // SAFETY: The argument exists. The conversion neither allocates nor changes the argument.
        let number = unsafe { ffi::lua_tonumberx(self.state, position, &raw mut is_number) };
        (is_number != 0).then_some(number)
    }

    /// Reads a field. Its value takes a slot for the rest of this stack's lifetime.
    pub(in crate::script) fn field(&mut self, table: Table<'_>, name: &CStr) -> Result<Value<'a>> {
        // SAFETY: The position has a table. Luau may allocate a string for the name.
        self.protect(|state| _ = unsafe { ffi::lua_rawgetfield(state, table.0, name.as_ptr()) })?;
        Ok(self.keep_top())
    }

    /// Lends the element with this index, counted from 1.
    pub(in crate::script) fn with_element<T>(
        &mut self,
        table: Table<'_>,
        index: usize,
        read: impl FnOnce(&mut Stack<'_>, Value<'_>) -> Result<T>,
    ) -> Result<T> {
        let index = as_int(index)?;
        self.scope(|stack| {
            stack.reserve(1)?;
            // SAFETY: The position has a table, and the slot is reserved.
            unsafe { ffi::lua_rawgeti_(stack.state, table.0, index) };
            let element = stack.keep_top();
            read(stack, element)
        })
    }

    /// Lends each key of a table with its value.
    pub(in crate::script) fn for_each(
        &mut self,
        table: Table<'_>,
        mut read: impl FnMut(&mut Stack<'_>, Value<'_>, Value<'_>) -> Result<()>,
    ) -> Result<()> {
        self.reserve(2)?;
        let mut cursor = 0;
        while cursor >= 0 {
            self.scope(|stack| {
                // SAFETY: The position has a table, the cursor is not negative, and the slots for a key and a value are reserved.
                cursor = unsafe { ffi::lua_rawiter(stack.state, table.0, cursor) };
                if cursor < 0 {
                    return Ok(());
                }
                let value = stack.keep_top();
                read(stack, stack.read(stack.floor - 1), value)
            })?;
        }
        Ok(())
    }

    /// The line of the script that is running. Only a few frames of the libraries can lie above its frame.
    pub(in crate::script) fn line(&self) -> usize {
        // SAFETY: Zeros are a valid `lua_Debug`. These options allocate nothing, and the source is a C string of a running function.
        let line_at = |level: c_int| unsafe {
            let mut frame: ffi::lua_Debug = std::mem::zeroed();
            let is_script = ffi::lua_getinfo(self.state, level, c"sl".as_ptr(), &raw mut frame)
                != 0
                && CStr::from_ptr(frame.source).to_bytes() == CHUNK_NAME.as_bytes();
            usize::try_from(frame.currentline).ok().filter(|_| is_script)
        };
        (1..8).find_map(line_at).unwrap_or_default()
    }
}

/// Creating values. The caller counts their work.
impl Stack<'_> {
    pub(in crate::script) fn push_nil(&mut self) -> Result<()> {
        // SAFETY: The slot is reserved.
        self.reserve(1).map(|()| unsafe { ffi::lua_pushnil(self.state) })
    }

    /// Pushes `cjson.null`.
    pub(in crate::script) fn push_null(&mut self) -> Result<()> {
        let null = std::ptr::null_mut();
        // SAFETY: The slot is reserved.
        self.reserve(1).map(|()| unsafe { ffi::lua_pushlightuserdata(self.state, null) })
    }

    pub(in crate::script) fn push_boolean(&mut self, value: bool) -> Result<()> {
        // SAFETY: The slot is reserved.
        self.reserve(1).map(|()| unsafe { ffi::lua_pushboolean(self.state, value.into()) })
    }

    pub(in crate::script) fn push_number(&mut self, number: f64) -> Result<()> {
        // SAFETY: The slot is reserved.
        self.reserve(1).map(|()| unsafe { ffi::lua_pushnumber(self.state, number) })
    }

    pub(in crate::script) fn push_argument(&mut self, index: usize) -> Result<()> {
        let Some(position) = self.position_of(index) else { return self.push_nil() };
        // SAFETY: The argument exists, and the slot is reserved.
        self.reserve(1).map(|()| unsafe { ffi::lua_pushvalue(self.state, position) })
    }

    pub(in crate::script) fn push_string(&mut self, bytes: &[u8]) -> Result<()> {
        self.follow_memory()?;
        let (start, len) = (bytes.as_ptr().cast(), bytes.len());
        // SAFETY: The pointer is not null, and Luau copies only the bytes of the slice.
        self.protect(|state| unsafe { ffi::lua_pushlstring_(state, start, len) })
    }

    /// Pushes an empty table, which has space for so many elements and other fields.
    pub(in crate::script) fn push_table(&mut self, elements: usize, fields: u8) -> Result<()> {
        self.follow_memory()?;
        let elements = as_int(elements)?.min(ARRAY_LEN_MAX);
        // SAFETY: Neither size is negative.
        self.protect(|state| unsafe { ffi::lua_createtable(state, elements, fields.into()) })
    }

    /// Moves the last pushed value into the table that was pushed before it. Indexes are counted from 1.
    pub(in crate::script) fn set_element(&mut self, index: usize) -> Result<()> {
        let (table, index) = (self.table_below(1), as_int(index)?);
        // SAFETY: The position has a table, and the value lies above the floor.
        self.protect(|state| unsafe { ffi::lua_rawseti_(state, table, index) })
    }

    /// Moves the last two pushed values, a key and its value, into the table that was pushed before them.
    pub(in crate::script) fn set_entry(&mut self) -> Result<()> {
        let table = self.table_below(2);
        // SAFETY: The position has a table, and both values lie above the floor.
        self.protect(|state| unsafe { ffi::lua_rawset(state, table) })
    }

    /// Moves the last pushed values into these fields of a table that is read-only for scripts.
    pub(in crate::script) fn replace_fields<const N: usize>(
        &mut self,
        table: Table<'_>,
        names: [&CStr; N],
    ) -> Result<()> {
        assert!(self.pushed() >= as_int(N)?, "each field needs a pushed value");
        // SAFETY: The position has a table, and the values lie above the floor. Changing the flag raises no error, and the flag is set
        // again after a failure too.
        unsafe {
            ffi::lua_setreadonly(self.state, table.0, 0);
            let result = names.iter().rev().try_for_each(|name| {
                self.protect(|state| ffi::lua_rawsetfield(state, table.0, name.as_ptr()))
            });
            ffi::lua_setreadonly(self.state, table.0, 1);
            result
        }
    }

    /// Moves the last pushed value below all other pushed values.
    pub(in crate::script) fn move_to_front(&mut self) {
        assert!(self.pushed() > 0, "no value was pushed");
        // SAFETY: Only values above the floor move.
        unsafe { ffi::lua_insert(self.state, self.floor + 1) }
    }
}

impl<'a> Stack<'a> {
    /// All values of the current frame become the arguments.
    ///
    /// # Safety
    /// The rules of the module hold for the lifetime that the caller chooses, and mlua has created the thread's interpreter.
    pub(super) unsafe fn new(state: *mut lua_State) -> Self {
        // SAFETY: The caller has a valid thread.
        let arguments = unsafe { ffi::lua_gettop(state) };
        Self { state, arguments, floor: arguments, lifetime: PhantomData }
    }

    /// The number of pushed values.
    pub(super) fn pushed(&self) -> c_int {
        self.top() - self.floor
    }

    /// Raises the floor to the top, and reads the value there.
    #[inline]
    pub(super) fn keep_top(&mut self) -> Value<'a> {
        self.floor = self.top();
        self.read(self.floor)
    }

    /// Makes space for more values. That space stays until the frame ends.
    #[inline]
    pub(super) fn reserve(&mut self, slots: c_int) -> Result<()> {
        // SAFETY: The thread is valid. This function reports a lack of memory instead of raising an error.
        match unsafe { ffi::lua_checkstack(self.state, slots) } {
            0 => Err(meter::allocation_failed()),
            _ => Ok(()),
        }
    }

    /// Lends a stack whose floor is the present top, and then removes the values of that stack.
    #[inline]
    fn scope<T>(&mut self, body: impl FnOnce(&mut Stack<'_>) -> T) -> T {
        let floor = self.top();
        let result = body(&mut Stack { floor, ..*self });
        // SAFETY: The frame does not grow, and the removed values were lent only to the body.
        unsafe { ffi::lua_settop(self.state, floor) };
        result
    }

    /// Reserves one slot, makes a call that may allocate, and catches its error. A closure that is `Copy` has no destructor.
    #[inline]
    fn protect<F: Fn(*mut lua_State) + Copy>(&mut self, mut call: F) -> Result<()> {
        unsafe extern "C-unwind" fn run<F: Fn(*mut lua_State)>(
            state: *mut lua_State,
            call: *mut c_void,
        ) {
            // SAFETY: `protect` passes a pointer to its closure.
            unsafe { (*call.cast::<F>())(state) }
        }
        self.reserve(1)?;
        // SAFETY: The closures of this module call no function of Lua, so an error leaves the thread in the same frame.
        match unsafe { run_protected(self.state, run::<F>, (&raw mut call).cast()) } {
            ffi::LUA_OK => Ok(()),
            status => Err(self.failure(status)),
        }
    }

    #[cold]
    fn failure(&mut self, status: c_int) -> Failure {
        // An ordinary error, such as a key that is nil, has pushed its text.
        match (status == ffi::LUA_ERRRUN).then(|| self.keep_top()) {
            Some(Value::String(text)) => Failure::Text(String::from_utf8_lossy(text).into()),
            _ => meter::allocation_failed(),
        }
    }

    /// Reads a position between 1 and the floor.
    #[inline]
    fn read(&self, position: c_int) -> Value<'a> {
        let state = self.state;
        // SAFETY: Each function gets the type that it expects, so none converts or allocates. The value stays on the stack.
        unsafe {
            match ffi::lua_type(state, position) {
                ffi::LUA_TSTRING => {
                    let mut len = 0;
                    let start = ffi::lua_tolstring(state, position, &raw mut len);
                    Value::String(std::slice::from_raw_parts(start.cast(), len))
                }
                ffi::LUA_TNUMBER => {
                    let number = ffi::lua_tonumber(state, position);
                    numbers::whole(number).map_or(Value::Number(number), Value::Integer)
                }
                ffi::LUA_TNIL => Value::Nil,
                ffi::LUA_TBOOLEAN => Value::Boolean(ffi::lua_toboolean(state, position) != 0),
                ffi::LUA_TTABLE => Value::Table(Table(position, PhantomData)),
                ffi::LUA_TLIGHTUSERDATA => Value::Null,
                kind => {
                    let name = if kind == ffi::LUA_TTHREAD { "thread" } else { "function" };
                    Value::Other(name, ffi::lua_topointer(state, position).addr())
                }
            }
        }
    }

    fn position_of(&self, argument: usize) -> Option<c_int> {
        c_int::try_from(argument).ok().filter(|index| *index < self.arguments).map(|it| it + 1)
    }

    /// The position of the pushed table that has so many values above it.
    fn table_below(&self, values: c_int) -> c_int {
        let position = self.top() - values;
        // SAFETY: The position lies between the floor and the top.
        let is_table = position > self.floor
            && unsafe { ffi::lua_type(self.state, position) } == ffi::LUA_TTABLE;
        assert!(is_table, "no table was pushed");
        position
    }

    fn top(&self) -> c_int {
        // SAFETY: The thread is valid.
        unsafe { ffi::lua_gettop(self.state) }
    }

    /// No hook follows the memory of a long program while Rust creates many values.
    #[inline]
    fn follow_memory(&self) -> Result<()> {
        if !long::is_running() {
            return Ok(());
        }
        // SAFETY: mlua has created the interpreter, and the meter only reads and sets its counters.
        meter::follow_memory(unsafe { Lua::get_or_init_from_ptr(self.state) })
    }
}

/// No table that fits into the memory limit has a larger size or index.
fn as_int(number: usize) -> Result<c_int> {
    c_int::try_from(number).map_err(|_| meter::allocation_failed())
}
