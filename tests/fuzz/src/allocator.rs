//! Finds parsers that allocate as much as a length in their input says.
//!
//! libFuzzer's own limit needs a sanitizer, which stable Rust lacks. Its limit of the resident
//! memory does not see pages that are never written.

use std::alloc::{GlobalAlloc, Layout, System};
use std::ptr;

/// Maximum size of one allocation: twice that of the largest chunk of a backup.
const ALLOCATION_BYTES_MAX: usize = 64 << 20;

/// Fails allocations above the limit, which aborts the process.
struct LimitedAllocator;

#[global_allocator]
static ALLOCATOR: LimitedAllocator = LimitedAllocator;

#[expect(unsafe_code, reason = "the trait of allocators is unsafe")]
// SAFETY: each method fails, or passes its arguments to the system's allocator.
unsafe impl GlobalAlloc for LimitedAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        match layout.size() {
            ..=ALLOCATION_BYTES_MAX => unsafe { System.alloc(layout) },
            _ => ptr::null_mut(),
        }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        match layout.size() {
            ..=ALLOCATION_BYTES_MAX => unsafe { System.alloc_zeroed(layout) },
            _ => ptr::null_mut(),
        }
    }

    unsafe fn realloc(&self, old: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        match size {
            ..=ALLOCATION_BYTES_MAX => unsafe { System.realloc(old, layout, size) },
            _ => ptr::null_mut(),
        }
    }

    unsafe fn dealloc(&self, old: *mut u8, layout: Layout) {
        unsafe { System.dealloc(old, layout) }
    }
}
