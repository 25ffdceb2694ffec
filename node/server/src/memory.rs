//! The memory of this process.

/// The resident memory of this process without the pages of files, which the kernel can reclaim, in
/// bytes; `None` without `/proc`.
pub fn used_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let mut lines = status.lines();
    let kib = lines.find_map(|line| line.strip_prefix("RssAnon:")?.strip_suffix("kB"))?;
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
    }
}
