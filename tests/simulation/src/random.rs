//! The only source of random numbers, for the simulation and for the programs in it.

use std::ffi::CStr;
use std::ops::Range;

use libc::{FILE, c_char, c_int, c_uint, c_void};

/// SplitMix64 (Steele, Lea and Flood, 2014).
#[derive(Default)]
pub struct Random(pub u64);

impl Random {
    pub fn draw(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.0)
    }

    pub fn within(&mut self, range: Range<u64>) -> u64 {
        range.start + self.draw() % (range.end - range.start)
    }

    pub fn one_of(&mut self, cases: u64) -> bool {
        self.within(0..cases) == 0
    }

    pub unsafe fn fill(&mut self, buffer: *mut u8, size: usize) -> isize {
        (0..size).for_each(|at| buffer.add(at).write(self.draw() as u8));
        size as isize
    }
}

pub fn mix(value: u64) -> u64 {
    let value = (value ^ value >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ value >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ value >> 31
}

replace! {
    fn getrandom(turn, buffer: *mut u8, size: usize, flags: c_uint) -> isize {
        Some(turn.random.fill(buffer, size))
    }

    // RocksDB makes ids from `std::random_device`, a file of the kernel, and the processor's number.
    fn _ZNSt13random_device9_M_getvalEv(turn, device: *mut c_void) -> c_uint {
        Some(turn.random.draw() as c_uint)
    }

    fn fopen64(_, path: *const c_char, mode: *const c_char) -> *mut FILE {
        (CStr::from_ptr(path) == c"/proc/sys/kernel/random/uuid").then(std::ptr::null_mut)
    }

    fn sched_getcpu(_) -> c_int {
        Some(0)
    }
}
