//! The memory of this process, and of its machine.

/// The resident memory of this process without the pages of files, which the kernel can reclaim, in
/// bytes; `None` without `/proc`.
pub fn used_bytes() -> Option<u64> {
    read_bytes("/proc/self/status", "RssAnon:")
}

/// The memory of the machine in bytes; `None` without `/proc`.
pub fn machine_bytes() -> Option<u64> {
    read_bytes("/proc/meminfo", "MemTotal:")
}

/// Reads the line `LABEL 123 kB` of a file.
fn read_bytes(path: &str, label: &str) -> Option<u64> {
    let text = std::fs::read_to_string(path).ok()?;
    let mut lines = text.lines();
    let kib = lines.find_map(|line| line.strip_prefix(label)?.strip_suffix("kB"))?;
    // The kernel's `kB` are 1,024 bytes.
    Some(kib.trim().parse::<u64>().ok()? << 10)
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    #[test]
    fn used_memory_includes_written_pages() {
        let pages = std::hint::black_box(vec![1_u8; 32 << 20]);
        assert!(used_bytes().expect("readable") >= pages.len() as u64);
        assert!(machine_bytes() > used_bytes());
    }
}
