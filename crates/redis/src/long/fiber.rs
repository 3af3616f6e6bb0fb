//! The coroutine of a long program. Any code that runs in the coroutine can pause it, also a hook of Luau below frames of C++.
//!
//! # Safety
//!
//! Two pointers outlive the lifetimes that the compiler can check. Both are in a thread-local, which is reset whenever the coroutine
//! pauses or ends:
//! - The yielder lives as long as the coroutine's function runs, and only that function and its callees see the pointer.
//! - The store is borrowed by [`Fiber::resume`] for a whole slice. [`with_store`] takes both pointers away while it lends the store, so
//!   the reference is unique, and cannot be held across a pause.

#![allow(unsafe_code)]

use std::cell::Cell;
use std::ptr::NonNull;
use std::time::Duration;

use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, CoroutineResult, Yielder};
use ringfort_request::redis::{Obstacle, Store};

use crate::ScriptHost;
use crate::error::Result;
use crate::program_limits::nanos;

/// Why a slice has ended before its program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pause {
    /// The slice has had its work.
    Turn,
    /// The engine reads from the disk. The program's current read has missed the cache so many times.
    Fetch { misses: u32 },
}

/// What a program has used so far.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    /// In estimated nanoseconds.
    pub(super) work: u64,
    /// The memory outside the interpreter, and inside it.
    pub(super) bytes: usize,
    pub(super) script_bytes: usize,
    /// The string or the reply that is being built from the values of a script.
    pub(super) output_bytes: usize,
}

/// The slice that runs on this thread.
struct Slice {
    yielder: Cell<Option<NonNull<Yielder<(), Pause>>>>,
    /// `None`: the program has to stop.
    store: Cell<Option<NonNull<dyn Store>>>,
    host: Cell<Option<ScriptHost>>,
    /// The slice ends at this work, or at this time of the host's clock.
    end: Cell<(u64, Duration)>,
    usage: Cell<Usage>,
}

thread_local! {
    static SLICE: Slice = const {
        Slice {
            yielder: Cell::new(None),
            store: Cell::new(None),
            host: Cell::new(None),
            end: Cell::new((0, Duration::ZERO)),
            usage: Cell::new(Usage { work: 0, bytes: 0, script_bytes: 0, output_bytes: 0 }),
        }
    };
}

/// Resets the thread-local when a slice ends, also by a panic.
struct Reset;

impl Drop for Reset {
    fn drop(&mut self) {
        SLICE.with(|slice| (slice.yielder.take(), slice.store.take(), slice.host.take()));
    }
}

/// A function that runs in slices.
pub(super) struct Fiber<T: 'static> {
    coroutine: Coroutine<(), Pause, T>,
    pub(super) host: Option<ScriptHost>,
    pub(super) usage: Usage,
}

impl<T> Fiber<T> {
    /// # Errors
    /// The system has refused the address space for the stack.
    pub(super) fn new(
        host: Option<ScriptHost>,
        run: impl FnOnce() -> T + 'static,
    ) -> std::io::Result<Self> {
        let stack = DefaultStack::new(ScriptHost::STACK_BYTES)?;
        let coroutine = Coroutine::with_stack(stack, |yielder: &Yielder<(), Pause>, ()| {
            SLICE.with(|slice| slice.yielder.set(Some(yielder.into())));
            run()
        });
        Ok(Self { coroutine, host, usage: Usage::default() })
    }

    /// Runs one slice. Without a store, the function gets errors until it has returned.
    ///
    /// # Panics
    /// The function has already returned.
    pub(super) fn resume(
        &mut self,
        store: Option<&mut dyn Store>,
        length: Duration,
    ) -> std::result::Result<T, Pause> {
        let _reset = Reset;
        // SAFETY: Only the lifetime changes. See the module.
        let store = store.map(|store| unsafe {
            std::mem::transmute::<NonNull<dyn Store + '_>, NonNull<dyn Store>>(store.into())
        });
        SLICE.with(|slice| {
            let now = self.host.map_or(Duration::ZERO, |host| (host.clock)());
            slice.store.set(store);
            slice.host.set(self.host);
            slice.end.set((self.usage.work.saturating_add(nanos(length)), now + length));
            slice.usage.set(self.usage);
        });
        let result = self.coroutine.resume(());
        self.usage = SLICE.with(|slice| slice.usage.get());
        match result {
            CoroutineResult::Return(value) => Ok(value),
            CoroutineResult::Yield(pause) => Err(pause),
        }
    }
}

/// A coroutine that is dropped while it pauses would unwind through Luau, so the function is made to return first.
impl<T> Drop for Fiber<T> {
    fn drop(&mut self) {
        while self.coroutine.started() && !self.coroutine.done() {
            drop(self.resume(None, Duration::from_secs(1)));
        }
    }
}

/// Whether the caller runs in a long program.
#[inline]
pub(crate) fn is_running() -> bool {
    SLICE.with(|slice| slice.yielder.get().is_some())
}

/// Notes the whole work of the program so far, and pauses if the slice has ended.
///
/// # Errors
/// The program has to stop.
pub(crate) fn pace(work: u64) -> Result<()> {
    SLICE.with(|slice| slice.usage.update(|usage| Usage { work: work.max(usage.work), ..usage }));
    pause_if_due();
    SLICE.with(|slice| slice.store.get()).map(drop).ok_or(Obstacle::Failure.into())
}

/// Lets a long program pause in a loop that counts no work. In a round, this has no effect.
#[inline]
pub(crate) fn pause_if_due() {
    let is_due = |slice: &Slice| {
        let (work, time) = slice.end.get();
        slice.usage.get().work > work || slice.host.get().is_some_and(|host| (host.clock)() >= time)
    };
    if is_running() && SLICE.with(is_due) {
        pause(Pause::Turn);
    }
}

/// Notes the program's memory outside the interpreter.
pub(crate) fn note_bytes(bytes: usize) {
    SLICE.with(|slice| slice.usage.update(|usage| Usage { bytes, ..usage }));
}

/// Notes the memory of the program's interpreter.
#[cfg(feature = "lua")]
pub(crate) fn note_script_bytes(script_bytes: usize) {
    SLICE
        .with(|slice| slice.usage.update(|usage| Usage { script_bytes, output_bytes: 0, ..usage }));
}

/// Notes the memory of a script's output, which counts until the interpreter runs again.
#[cfg(feature = "lua")]
pub(crate) fn note_output_bytes(output_bytes: usize) {
    SLICE.with(|slice| slice.usage.update(|usage| Usage { output_bytes, ..usage }));
}

/// Drops a value. A long program leaves that to another thread, because millions of parts take longer than a slice.
pub(crate) fn dispose(value: impl Send + 'static) {
    if let Some(host) = SLICE.with(|slice| slice.host.get()) {
        (host.dispose)(Box::new(value));
    }
}

/// Lends the store of the current slice. `None`: the program has to stop.
pub(super) fn with_store<T>(read: impl FnOnce(&mut dyn Store) -> T) -> Option<T> {
    SLICE.with(|slice| {
        let (mut store, yielder) = (slice.store.take()?, slice.yielder.take());
        // SAFETY: See the module.
        let result = read(unsafe { store.as_mut() });
        slice.store.set(Some(store));
        slice.yielder.set(yielder);
        Some(result)
    })
}

/// Ends the slice, and returns in the next slice.
pub(super) fn pause(why: Pause) {
    let Some(yielder) = SLICE.with(|slice| slice.yielder.take()) else { return };
    // Other scripts use the thread's meter meanwhile.
    #[cfg(feature = "lua")]
    let _meter = crate::script::SavedMeter::take();
    // SAFETY: See the module.
    unsafe { yielder.as_ref() }.suspend(why);
    SLICE.with(|slice| slice.yielder.set(Some(yielder)));
}
