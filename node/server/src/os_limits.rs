//! The limits of the operating system under which a node cannot run. It would fail later, and with
//! an error that does not name the limit, so it does not start.
//!
//! Has no state.

use anyhow::bail;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::cgroup;
use crate::files::FILES_MIN;

/// A node has a thread for each core, about twenty others, and some for calls that block.
const THREADS_MIN: u64 = 256;

/// A limit of setrlimit(2), and its names in shells and in systemd.
struct Limit {
    resource: Resource,
    name: &'static str,
    option: char,
    setting: &'static str,
    /// `None` if a node needs it to be unlimited.
    min: Option<u64>,
}

const LIMITS: [Limit; 6] = [
    limit(
        Resource::Nofile,
        "open files",
        'n',
        "NOFILE",
        Some(FILES_MIN),
    ),
    limit(Resource::Nproc, "threads", 'u', "NPROC", Some(THREADS_MIN)),
    // At one of these, the kernel ends the process or fails its allocations. A node cannot plan
    // for them: it runs permanently, receives files of any size, and reserves far more memory than
    // it uses.
    limit(Resource::Cpu, "CPU time", 't', "CPU", None),
    limit(Resource::Fsize, "file size", 'f', "FSIZE", None),
    limit(Resource::As, "virtual memory", 'v', "AS", None),
    limit(Resource::Data, "data size", 'd', "DATA", None),
];

const fn limit(
    resource: Resource,
    name: &'static str,
    option: char,
    setting: &'static str,
    min: Option<u64>,
) -> Limit {
    Limit {
        resource,
        name,
        option,
        setting,
        min,
    }
}

/// Raises the soft limits of this process to the hard ones, which needs no privilege, and checks
/// them.
///
/// # Errors
/// When a limit is too low. The error says how to raise it.
pub fn raise() -> anyhow::Result<()> {
    for limit in LIMITS {
        let maximum = getrlimit(limit.resource).maximum;
        let raised = Rlimit {
            current: maximum,
            maximum,
        };
        // A sandbox may forbid this. Then the old limit is checked.
        let _ = setrlimit(limit.resource, raised);

        // `None` means unlimited. A limit passes if it is unlimited, or reaches its minimum.
        let current = getrlimit(limit.resource).current;
        let Some(current) = current.filter(|now| limit.min.is_none_or(|min| *now < min)) else {
            continue;
        };
        let Limit {
            name,
            option,
            setting,
            ..
        } = limit;
        let needed = match limit.min {
            Some(min) => format!("at least {min}"),
            None => "no limit".to_owned(),
        };
        bail!(
            "the limit of {name} is {current}, but a node needs {needed}; change it with `ulimit \
             -{option}`, with Limit{setting}= in systemd, or with --ulimit in Docker"
        );
    }

    // A container or a service may limit threads in its cgroup, which getrlimit(2) does not show.
    if let Some(threads) = cgroup::threads_limit().filter(|threads| *threads < THREADS_MIN) {
        bail!(
            "the cgroup's limit of threads is {threads}, but a node needs at least {THREADS_MIN}; \
             change it with TasksMax= in systemd, with --pids-limit in Docker, or with \
             podPidsLimit of the kubelet"
        );
    }
    Ok(())
}
