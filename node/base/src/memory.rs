//! The memory of this process, and its limit as a container runtime or systemd sets it.

use std::path::Path;

/// Cgroups v1 shows "no limit" as a number near 2^63.
const UNLIMITED_BYTES_MIN: u64 = 1 << 62;

/// The resident memory of this process without the pages of files, which the kernel can reclaim, in
/// bytes; `None` without `/proc`.
pub fn used_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let mut lines = status.lines();
    let kib = lines.find_map(|line| line.strip_prefix("RssAnon:")?.strip_suffix("kB"))?;
    Some(kib.trim().parse::<u64>().ok()? << 10)
}

/// The lowest memory limit of this process's cgroup and its parents, in bytes; `None` without one.
pub fn limit_bytes() -> Option<u64> {
    let cgroups = std::fs::read_to_string("/proc/self/cgroup").ok()?;
    lowest_limit(&cgroups, Path::new("/sys/fs/cgroup"))
}

/// `cgroups` has lines `ID:CONTROLLERS:PATH`, as cgroups(7) describes.
fn lowest_limit(cgroups: &str, mount: &Path) -> Option<u64> {
    let mut files = Vec::new();
    for line in cgroups.lines() {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let (root, file) = match controllers {
            "" => (mount.to_owned(), "memory.max"),
            "memory" => (mount.join("memory"), "memory.limit_in_bytes"),
            _ => continue,
        };
        // In a container, the root of the mount may be the cgroup itself.
        let ancestors = Path::new(path.trim_start_matches('/')).ancestors();
        files.extend(ancestors.map(|cgroup| root.join(cgroup).join(file)));
    }
    let read = |file| std::fs::read_to_string(file).ok()?.trim().parse().ok();
    let limits = files.into_iter().filter_map(read);
    limits.min().filter(|bytes| *bytes < UNLIMITED_BYTES_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(cgroups: &str, files: &[(&str, &str)]) -> Option<u64> {
        let mount = tempfile::tempdir().expect("a directory");
        for (path, text) in files {
            let path = mount.path().join(path);
            std::fs::create_dir_all(path.parent().expect("a parent")).expect("created");
            std::fs::write(path, text).expect("written");
        }
        lowest_limit(cgroups, mount.path())
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn used_memory_includes_written_pages() {
        let pages = std::hint::black_box(vec![1_u8; 32 << 20]);
        assert!(used_bytes().expect("readable") >= pages.len() as u64);
    }

    #[test]
    fn limit_is_the_lowest_of_the_cgroup_and_its_parents() {
        assert_eq!(limit("0::/\n", &[("memory.max", "512\n")]), Some(512));
        assert_eq!(limit("0::/\n", &[("memory.max", "max\n")]), None);
        let nested = [("a/memory.max", "7\n"), ("a/b/memory.max", "9\n")];
        assert_eq!(limit("0::/a/b\n", &nested), Some(7));
        let (v1, file) = ("4:memory:/pod/node\n0::/\n", "memory/memory.limit_in_bytes");
        assert_eq!(limit(v1, &[(file, "512\n")]), Some(512));
        assert_eq!(limit(v1, &[(file, "9223372036854771712\n")]), None);
    }
}
