//! Counts the allocations of each thread. Their number is a clock that gives the same result on every machine.

#![allow(unsafe_code)]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

thread_local! {
    /// How often the thread has allocated or freed memory.
    pub(crate) static CALLS: Cell<u64> = const { Cell::new(0) };
    /// The bytes that the thread has allocated, less the bytes that it has freed.
    pub(crate) static BYTES: Cell<isize> = const { Cell::new(0) };
    /// All bytes that the thread has allocated.
    pub(crate) static ALLOCATED: Cell<usize> = const { Cell::new(0) };
}

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

fn count(bytes: isize) {
    CALLS.with(|it| it.set(it.get() + 1));
    BYTES.with(|it| it.set(it.get() + bytes));
    ALLOCATED.with(|it| it.set(it.get() + bytes.max(0).unsigned_abs()));
}

// SAFETY: Every call goes unchanged to the system's allocator, and counting allocates nothing.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size().cast_signed());
        // SAFETY: See above.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        count(-layout.size().cast_signed());
        // SAFETY: See above.
        unsafe { System.dealloc(pointer, layout) }
    }
}
