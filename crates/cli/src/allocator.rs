//! The allocator, and the two things that are asked of it by name.
//!
//! mimalloc gives freed memory back to the system a little later, when it is next asked for some. A server that has just
//! replayed its log has freed as much as it read, and may then have nothing to do for hours.

use mimalloc::MiMalloc;

#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// Gives memory that was freed back to the system now.
pub(crate) fn give_back() {
    mimalloc::collect(true);
}

/// Makes the allocator return memory to the system as soon as it is freed, not about a second later. That costs some speed. To be called
/// before any thread is started.
#[expect(unsafe_code, reason = "the allocator's own interface is C")]
pub(crate) fn return_at_once() {
    // SAFETY: `mi_option_set` takes its arguments by value and changes one number. It is not safe to call while another thread uses the
    // allocator, and no other thread exists yet.
    unsafe { libmimalloc_sys::mi_option_set(libmimalloc_sys::mi_option_purge_delay, 0) }
}
