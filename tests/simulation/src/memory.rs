//! Memory that all processes have at the same address. It is this library's heap, so the `World`
//! consists of ordinary collections, and outlasts a killed process.

use std::alloc::{GlobalAlloc, Layout};
use std::sync::atomic::{AtomicI32, AtomicU32, AtomicU64};

use crate::World;

/// Maximum number of threads in all processes at a time.
pub const THREADS_MAX: usize = 4096;
/// Far from the addresses that Linux chooses.
const ADDRESS: usize = 0x20_0000_0000;
/// Only the pages in use take memory.
const BYTES_MAX: usize = 2 << 30;
/// The descriptor of the memory, which child processes inherit.
const DESCRIPTOR: libc::c_int = 900;
/// The smallest block, and the alignment of all.
const BLOCK_BYTES_MIN: usize = 16;

/// The state that threads use without the turn.
pub struct Handover {
    /// By thread: 1 when it may take the turn.
    pub turns: [AtomicU32; THREADS_MAX],
    /// By thread: the pid of a new process, which finds its first thread with it.
    pub new_pids: [AtomicI32; THREADS_MAX],
    pub switches: AtomicU64,
    /// The kernel's id of the thread that has the turn.
    pub running_tid: AtomicI32,
}

#[repr(align(16))]
struct Header {
    handover: Handover,
    world: World,
    used_bytes: usize,
    /// Lists of free blocks, by the logarithm of their size.
    free: [*mut u8; usize::BITS as usize],
}

const HEADER: *mut Header = ADDRESS as *mut Header;

pub fn handover() -> &'static Handover {
    // SAFETY: `attach` runs first, and zeros are valid atomics.
    unsafe { &(*HEADER).handover }
}

pub fn world() -> *mut World {
    // SAFETY: the field is within the mapping.
    unsafe { &raw mut (*HEADER).world }
}

/// Maps the memory. Returns whether this is the first process, which creates it.
pub unsafe fn attach() -> bool {
    let is_first = libc::fcntl(DESCRIPTOR, libc::F_GETFD) < 0;
    if is_first {
        let created = libc::memfd_create(c"simulation".as_ptr(), libc::MFD_CLOEXEC);
        libc::ftruncate(created, BYTES_MAX as libc::off_t);
        libc::dup2(created, DESCRIPTOR);
    }
    let access = libc::PROT_READ | libc::PROT_WRITE;
    let flags = libc::MAP_SHARED | libc::MAP_FIXED_NOREPLACE | libc::MAP_NORESERVE;
    if libc::mmap(HEADER.cast(), BYTES_MAX, access, flags, DESCRIPTOR, 0) != HEADER.cast() {
        libc::perror(c"cannot map the memory of the simulation".as_ptr());
        libc::_exit(1);
    }
    if is_first {
        (*HEADER).used_bytes = size_of::<Header>();
        world().write(World::default());
    }
    is_first
}

struct SharedHeap;

#[global_allocator]
static HEAP: SharedHeap = SharedHeap;

fn size_class(layout: Layout) -> usize {
    let bytes = layout.size().max(BLOCK_BYTES_MIN);
    bytes.next_power_of_two().ilog2() as usize
}

// SAFETY: only the thread with the turn allocates.
unsafe impl GlobalAlloc for SharedHeap {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let class = size_class(layout);
        let (free, used_bytes) = ((*HEADER).free[class], (*HEADER).used_bytes);
        if layout.align() > BLOCK_BYTES_MIN || used_bytes + (1 << class) > BYTES_MAX {
            return std::ptr::null_mut();
        }
        if free.is_null() {
            (*HEADER).used_bytes += 1 << class;
            return (ADDRESS + used_bytes) as *mut u8;
        }
        (*HEADER).free[class] = *free.cast();
        free
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        let class = size_class(layout);
        *block.cast() = (*HEADER).free[class];
        (*HEADER).free[class] = block;
    }
}
