//! The functions of libc that read and change files. What the test itself writes is durable at once.

use std::ffi::{CStr, OsStr};
use std::fs::{self, File, Metadata};
use std::mem::ManuallyDrop;
use std::ops::Range;
use std::os::fd::FromRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::slice;

use libc::{c_char, c_int, mode_t};

use crate::disk::NameChange;
use crate::processes::TEST;
use crate::scheduler::{Event, Turn};
use crate::to_libc;

/// The duration of a sync on a disk without a fault.
const SYNC_NS: Range<u64> = 200_000..2_000_000;
/// A runtime that is only busy polls within this time. One that waits for a read does not.
const BUSY_NS_MAX: u64 = 4_000_000;
/// The size that the disk of the temporary directory reports. Three quarters are always free.
const DISK_BYTES: u64 = 64 << 30;

/// The reads of tables and logs on all nodes.
#[derive(Default)]
pub struct Reads {
    pub delay_ns: u64,
    pub delayed: u64,
    /// The delayed reads during which no thread of their process has polled its sockets.
    pub on_runtime: u64,
    /// The inode of a file, and an offset in it whose reads fail.
    pub bad_sector: Option<(u64, u64)>,
}

type CPath = *const c_char;

unsafe fn to_path<'a>(path: CPath) -> &'a Path {
    OsStr::from_bytes(CStr::from_ptr(path).to_bytes()).as_ref()
}

unsafe fn metadata(fd: c_int) -> Option<Metadata> {
    ManuallyDrop::new(File::from_raw_fd(fd)).metadata().ok()
}

/// Whether a write would return at once, with or without an error.
unsafe fn is_writable(fd: c_int) -> bool {
    let mut request = libc::pollfd {
        fd,
        events: libc::POLLOUT,
        revents: 0,
    };
    libc::poll(&mut request, 1, 0) != 0
}

fn path_of(fd: c_int) -> String {
    format!("/proc/self/fd/{fd}")
}

impl Turn {
    /// Sends to a simulated socket. For other descriptors it prepares the real write.
    pub unsafe fn write(
        &mut self,
        fd: c_int,
        parts: &[&[u8]],
        offset: Option<u64>,
    ) -> Option<isize> {
        if let Some(id) = self.socket_id(fd) {
            return to_libc(self.send(id, parts));
        }
        // A real write to a full pipe would stop all processes. No test reads from such a pipe.
        while fd == libc::STDERR_FILENO && self.process_id() != TEST && !is_writable(fd) {
            self.wait(Some(Event::Fault), u64::MAX);
        }
        let file = (fd > libc::STDERR_FILENO).then(|| metadata(fd))??;
        let process = self.process_id();
        // The descriptor with which tokio wakes its threads has no links.
        if !file.is_file() || file.nlink() == 0 {
            self.wake_all(Event::Readiness(process));
            return None;
        }
        self.process().written.insert(fd);
        if process != TEST {
            let mut offset = offset.unwrap_or_else(|| libc::lseek(fd, 0, libc::SEEK_CUR) as u64);
            for part in parts {
                let recorded = self.disk.before_write(&path_of(fd), &file, offset, part);
                recorded.expect("a written file is readable");
                offset += part.len() as u64;
            }
        }
        None
    }

    /// Fails or delays a read of some bytes of a file.
    unsafe fn prepare_read(&mut self, fd: c_int, bytes: Range<u64>) -> Option<isize> {
        if let Some((inode, offset)) = self.reads.bad_sector
            && bytes.contains(&offset)
            && metadata(fd).is_some_and(|file| file.ino() == inode)
        {
            return to_libc(Err(libc::EIO));
        }
        if self.reads.delay_ns > 0 && self.process_id() != TEST {
            let polls = self.process().polls;
            self.wait(None, self.now_ns + self.reads.delay_ns);
            let readiness = Event::Readiness(self.process_id());
            let has_polled =
                |turn: &mut Self| turn.process().polls > polls || turn.is_awaited(readiness);
            if !has_polled(self) {
                self.wait(None, self.now_ns + BUSY_NS_MAX);
            }
            self.reads.delayed += 1;
            self.reads.on_runtime += u64::from(!has_polled(self));
        }
        None
    }

    unsafe fn sync(&mut self, fd: c_int) -> Option<c_int> {
        let (file, through) = (metadata(fd)?, self.disk.last_change);
        let usual_end_ns = self.now_ns + self.random.within(SYNC_NS);
        loop {
            let end_ns = usual_end_ns.saturating_add(self.host().sync_delay_ns);
            if !self.wait(Some(Event::Fault), end_ns) {
                break;
            }
        }
        if self.host().syncs_fail {
            return to_libc(Err(libc::EIO));
        }
        if file.is_dir() {
            self.disk
                .sync_directory(&fs::read_link(path_of(fd)).ok()?, through);
        } else {
            self.disk.sync_data(&file, through);
        }
        Some(0)
    }

    unsafe fn open(&mut self, path: CPath, flags: c_int, mode: mode_t) -> c_int {
        let is_new = flags & libc::O_CREAT != 0 && !to_path(path).exists();
        let fd = libc::open64(path, flags, mode);
        if fd >= 0 && (is_new || flags & libc::O_TRUNC != 0) {
            // The inode may have belonged to another file.
            self.disk
                .reset_file(&metadata(fd).expect("the file is open"));
            self.process().written.insert(fd);
        }
        self.record(fd, path, is_new.then_some(NameChange::Creation))
    }

    /// Records the changes of a name if their call has succeeded, and returns its result.
    unsafe fn record(
        &mut self,
        result: c_int,
        path: CPath,
        changes: impl IntoIterator<Item = NameChange>,
    ) -> c_int {
        let changes = Vec::from_iter(changes);
        if result >= 0 && !changes.is_empty() && self.process_id() != TEST {
            self.disk.change_name(to_path(path), changes);
        }
        result
    }
}

replace! {
    fn write(turn, fd: c_int, data: *const libc::c_void, size: usize) -> isize {
        turn.write(fd, &[slice::from_raw_parts(data.cast(), size)], None)
    }

    fn writev(turn, fd: c_int, parts: *const std::io::IoSlice<'_>, count: c_int) -> isize {
        let parts = slice::from_raw_parts(parts, count as usize).iter();
        turn.write(fd, &parts.map(|part| &**part).collect::<Vec<_>>(), None)
    }

    fn pwrite(turn, fd: c_int, data: *const u8, size: usize, offset: u64) -> isize {
        turn.write(fd, &[slice::from_raw_parts(data, size)], Some(offset))
    }

    fn pwrite64(turn, fd: c_int, data: *const u8, size: usize, offset: u64) -> isize {
        turn.write(fd, &[slice::from_raw_parts(data, size)], Some(offset))
    }

    fn pread(turn, fd: c_int, data: *mut u8, size: usize, offset: u64) -> isize {
        turn.prepare_read(fd, offset..offset + size as u64)
    }

    fn pread64(turn, fd: c_int, data: *mut u8, size: usize, offset: u64) -> isize {
        turn.prepare_read(fd, offset..offset + size as u64)
    }

    fn fsync(turn, fd: c_int) -> c_int {
        turn.sync(fd)
    }

    fn fdatasync(turn, fd: c_int) -> c_int {
        turn.sync(fd)
    }

    fn open(turn, path: CPath, flags: c_int, mode: mode_t) -> c_int {
        Some(turn.open(path, flags, mode))
    }

    fn open64(turn, path: CPath, flags: c_int, mode: mode_t) -> c_int {
        Some(turn.open(path, flags, mode))
    }

    fn close(turn, fd: c_int) -> c_int {
        turn.close_descriptor(fd);
        // The kernel has dated the file with the real clock.
        if turn.process().written.remove(&fd) {
            libc::futimens(fd, [turn.read_clock(libc::CLOCK_REALTIME); 2].as_ptr());
        }
        None
    }

    fn mkdir(turn, path: CPath, mode: mode_t) -> c_int {
        Some(turn.record(libc::mkdir(path, mode), path, [NameChange::Creation]))
    }

    fn link(turn, old: CPath, new: CPath) -> c_int {
        Some(turn.record(libc::link(old, new), new, [NameChange::Creation]))
    }

    fn linkat(turn, old_base: c_int, old: CPath, new_base: c_int, new: CPath, flags: c_int) -> c_int {
        let result = libc::linkat(old_base, old, new_base, new, flags);
        Some(turn.record(result, new, [NameChange::Creation]))
    }

    fn rename(turn, old: CPath, new: CPath) -> c_int {
        let deletion = turn.disk.before_deletion(to_path(new));
        // Without the replaced file, a power cut could not undo this.
        let is_durable = deletion.is_none() && to_path(new).exists();
        let changes = deletion.into_iter().chain([NameChange::Rename(to_path(old).to_owned())]);
        let result = turn.record(libc::rename(old, new), new, changes);
        if let Some(directory) = to_path(new).parent().filter(|_| is_durable) {
            turn.disk.sync_directory(directory, u64::MAX);
        }
        Some(result)
    }

    fn unlink(turn, path: CPath) -> c_int {
        let deletion = turn.disk.before_deletion(to_path(path));
        Some(turn.record(libc::unlink(path), path, deletion))
    }

    // RocksDB reserves 70 MB for some small files, which takes long in memory.
    fn fallocate(_, fd: c_int, mode: c_int, offset: i64, size: i64) -> c_int {
        (mode == libc::FALLOC_FL_KEEP_SIZE).then_some(0)
    }

    // RocksDB omits syncs of directories on btrfs, which the model of `disk` would punish.
    fn fstatfs(_, fd: c_int, file_system: *mut libc::statfs) -> c_int {
        (libc::fstatfs(fd, file_system) == 0).then(|| {
            (*file_system).f_type = libc::TMPFS_MAGIC;
            0
        })
    }

    // Without these, Rust copies a file with `write`.
    fn copy_file_range(
        _, from: c_int, from_at: *mut i64, to: c_int, to_at: *mut i64, size: usize, flags: u32
    ) -> isize {
        to_libc(Err(libc::ENOSYS))
    }

    fn sendfile64(_, to: c_int, from: c_int, from_at: *mut i64, size: usize) -> isize {
        to_libc(Err(libc::ENOSYS))
    }

    // Other programs change the real free space. A mounted small disk reports its own.
    fn statvfs(_, path: CPath, disk: *mut libc::statvfs) -> c_int {
        let device = |path: &Path| path.metadata().ok().map(|file| file.dev());
        let is_shared = device(to_path(path))? == device(&std::env::temp_dir())?;
        (is_shared && libc::statvfs(path, disk) == 0).then(|| {
            let disk = &mut *disk;
            disk.f_blocks = DISK_BYTES / disk.f_frsize;
            disk.f_bfree = disk.f_blocks / 4 * 3;
            disk.f_bavail = disk.f_bfree;
            0
        })
    }
}
