//! The limits of this process, as a container runtime or systemd sets them.
//!
//! The node reads them at its start, for example to fit its caches into the memory limit. A missing
//! or unreadable file means no limit, as on systems other than Linux.

use std::path::Path;

/// Cgroups v1 shows "no limit" as a number near 2^63.
const UNLIMITED_MIN: u64 = 1 << 62;

/// A controller of cgroups(7), and the files of its limit in each version.
struct Controller {
    name: &'static str,
    v1_file: &'static str,
    v2_file: &'static str,
}

const MEMORY: Controller = Controller {
    name: "memory",
    v1_file: "memory.limit_in_bytes",
    v2_file: "memory.max",
};
const PIDS: Controller = Controller {
    name: "pids",
    v1_file: "pids.max",
    v2_file: "pids.max",
};

/// The limit of memory in bytes; `None` without one.
pub fn memory_limit_bytes() -> Option<u64> {
    own_limit(&MEMORY)
}

/// The limit of processes and threads; `None` without one.
pub fn threads_limit() -> Option<u64> {
    own_limit(&PIDS)
}

fn own_limit(controller: &Controller) -> Option<u64> {
    let cgroups = std::fs::read_to_string("/proc/self/cgroup").ok()?;
    lowest_limit(controller, &cgroups, Path::new("/sys/fs/cgroup"))
}

/// The lowest limit of a cgroup and its parents. `cgroups` has lines `ID:CONTROLLERS:PATH`.
fn lowest_limit(controller: &Controller, cgroups: &str, mount: &Path) -> Option<u64> {
    let mut files = Vec::new();
    for line in cgroups.lines() {
        // The line of cgroups v2 has no controllers. In version 1, controllers that are mounted
        // together share a line, such as `cpu,memory`. Each has a directory or a link of its name.
        let (root, file, path) = match line.split_once(':')?.1.split_once(':')? {
            ("", path) => (mount.to_owned(), controller.v2_file, path),
            (names, path) if names.split(',').any(|name| name == controller.name) => {
                (mount.join(controller.name), controller.v1_file, path)
            }
            _ => continue,
        };
        // In a container, the root of the mount may be the cgroup itself.
        let ancestors = Path::new(path.trim_start_matches('/')).ancestors();
        files.extend(ancestors.map(|cgroup| root.join(cgroup).join(file)));
    }
    // Version 2 writes `max` for no limit. That is no number, so it is skipped like a missing file.
    let read = |file| std::fs::read_to_string(file).ok()?.trim().parse().ok();
    let limits = files.into_iter().filter_map(read);
    limits.min().filter(|limit| *limit < UNLIMITED_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(controller: &Controller, cgroups: &str, files: &[(&str, &str)]) -> Option<u64> {
        let mount = tempfile::tempdir().expect("a directory");
        for (path, text) in files {
            let path = mount.path().join(path);
            std::fs::create_dir_all(path.parent().expect("a parent")).expect("created");
            std::fs::write(path, text).expect("written");
        }
        lowest_limit(controller, cgroups, mount.path())
    }

    #[test]
    fn limit_is_the_lowest_of_the_cgroup_and_its_parents() {
        let memory = |cgroups, files: &[_]| limit(&MEMORY, cgroups, files);
        assert_eq!(memory("0::/\n", &[("memory.max", "512\n")]), Some(512));
        assert_eq!(memory("0::/\n", &[("memory.max", "max\n")]), None);
        let nested = [("a/memory.max", "7\n"), ("a/b/memory.max", "9\n")];
        assert_eq!(memory("0::/a/b\n", &nested), Some(7));
        let v1 = "5:pids:/pod\n4:memory:/pod/node\n0::/\n";
        let file = "memory/memory.limit_in_bytes";
        assert_eq!(memory(v1, &[(file, "512\n")]), Some(512));
        assert_eq!(memory(v1, &[(file, "9223372036854771712\n")]), None);
        assert_eq!(memory("4:cpu,memory:/\n", &[(file, "512\n")]), Some(512));
        assert_eq!(limit(&PIDS, v1, &[("pids/pod/pids.max", "9\n")]), Some(9));
    }
}
