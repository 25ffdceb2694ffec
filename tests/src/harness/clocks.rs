//! Wrong clocks for nodes. A small library (`clocks.c`) changes what the process gets from the
//! system, so it also reaches code that bypasses the cluster time.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use super::{ClusterOptions, since_epoch};

/// Size of `struct fault` in `clocks.c`.
const FAULT_BYTES: u64 = 32;
/// Size of the index before the two faults.
const SLOT_BYTES: u64 = 8;

/// The error of a node's clocks. The default is none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ClockFault {
    /// How far the wall clock is ahead; negative if it is behind.
    pub shift_ms: i64,
    /// How much faster the wall clock runs from now on. With -100 it stands still.
    pub drift_percent: i64,
    /// How long the kernel says that the machine has slept.
    pub slept_ms: i64,
}

impl ClockFault {
    /// A wall clock that is ahead by this time.
    pub fn shifted(shift_ms: i64) -> Self {
        Self {
            shift_ms,
            ..Self::default()
        }
    }

    /// A wall clock that runs faster by this percentage.
    pub fn drifting(drift_percent: i64) -> Self {
        Self {
            drift_percent,
            ..Self::default()
        }
    }
}

/// The clocks of a cluster's first nodes. Must outlive the cluster.
#[derive(Debug)]
pub struct Clocks {
    /// The file of each node, and the slot in use.
    files: BTreeMap<u64, (File, u64)>,
    _dir: tempfile::TempDir,
}

impl Clocks {
    /// Builds the library with `cc`, and adds it to the options of each node. All clocks are right.
    pub fn install(options: &mut ClusterOptions) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let (source, library) = (dir.path().join("clocks.c"), dir.path().join("clocks.so"));
        std::fs::write(&source, include_str!("clocks.c"))?;
        let mut cc = Command::new("cc");
        cc.args(["-shared", "-fPIC", "-O1", "-o"]);
        let status = cc.args([&library, &source]).arg("-ldl").status();
        let status = status.context("cannot run cc; run scripts/install-tools.sh build")?;
        ensure!(status.success(), "cannot compile clocks.c: {status}");
        let mut files = BTreeMap::new();
        for id in 1..=options.nodes {
            let path = dir.path().join(format!("node-{id}"));
            let file = File::create(&path)?;
            file.set_len(SLOT_BYTES + 2 * FAULT_BYTES)?;
            files.insert(id, (file, 0));
            let env = &mut options.per_node.entry(id).or_default().env;
            for (name, path) in [("LD_PRELOAD", &library), ("CARILLON_TEST_CLOCK", &path)] {
                env.insert(name.to_owned(), path.display().to_string());
            }
        }
        Ok(Self { files, _dir: dir })
    }

    /// Replaces the error of a node's clocks at once. It also holds after a restart.
    pub fn set(&mut self, id: u64, fault: ClockFault) -> Result<()> {
        let (file, slot) = self.files.get_mut(&id).context("no such node")?;
        *slot = 1 - *slot;
        let since_ms = i64::try_from(since_epoch().as_millis())?;
        let fields = [
            since_ms,
            fault.shift_ms,
            fault.drift_percent,
            fault.slept_ms,
        ];
        let bytes = fields.map(i64::to_ne_bytes).concat();
        file.write_all_at(&bytes, SLOT_BYTES + *slot * FAULT_BYTES)?;
        Ok(file.write_all_at(&slot.to_ne_bytes(), 0)?)
    }
}
