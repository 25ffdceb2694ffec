//! Writes and reads the baseline logs. The tests of the meta group use this, too.
//!
//! A file has a line `# TEST` for each recorded test. Each further line is an entry: the number of
//! its log within the test, its bytes, and the checksum of the state after it, in hexadecimal.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use carillon_codec::{Decode, Reader};

/// Names the directory into which `make baseline` records the tests.
const WRITE: &str = "CARILLON_WRITE_BASELINE";
/// Relative to the crate, where cargo runs tests. The binary may be from another clone.
const BASELINES: &str = "../../tests/baseline";

thread_local! {
    static RECORDED: Cell<usize> = const { Cell::new(0) };
}

/// FNV-1a, which no update of a library can change.
pub fn hash(parts: &[&[u8]]) -> u64 {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    parts.iter().fold(0xcbf2_9ce4_8422_2325, |hash, part| {
        let length = (part.len() as u32).to_be_bytes();
        length.iter().chain(*part).copied().fold(hash, step)
    })
}

fn short(checksum: u64) -> String {
    format!("{:06x}", checksum >> 40)
}

/// Whether `make baseline` runs, and this test has recorded fewer entries than the maximum.
pub fn is_recording(entries_max: usize) -> bool {
    RECORDED.get() < entries_max && std::env::var_os(WRITE).is_some()
}

/// Appends an entry to this test's part of the file `name`.
pub fn record(name: &str, log: usize, entry: &[u8], checksum: u64) {
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("simulation");
    let directory = PathBuf::from(std::env::var_os(WRITE).expect("a directory")).join(name);
    fs::create_dir_all(&directory).expect("a writable directory");
    let path = directory.join(format!("{test}-{}-{:?}", std::process::id(), thread.id()));
    let mut line = String::new();
    if RECORDED.replace(RECORDED.get() + 1) == 0 {
        line = format!("# {test}\n");
    }
    let entry: String = entry.iter().map(|byte| format!("{byte:02x}")).collect();
    line += &format!("{log} {entry} {}\n", short(checksum));
    let file = OpenOptions::new().create(true).append(true).open(path);
    let written = file.and_then(|mut file| file.write_all(line.as_bytes()));
    written.expect("a writable file");
}

/// The file `name` of each release; none while `make baseline` writes them.
pub fn files(name: &str) -> Vec<PathBuf> {
    if std::env::var_os(WRITE).is_some() {
        return Vec::new();
    }
    let releases = fs::read_dir(BASELINES).expect("a directory of this repository");
    let releases = releases.map(|release| release.expect("a readable directory").path());
    let releases = releases.filter(|release| release.is_dir());
    let files: Vec<_> = releases.map(|at| at.join(format!("{name}.gz"))).collect();
    assert!(!files.is_empty(), "{BASELINES} has no release");
    files
}

/// Applies each log of a file to a new state. `apply` returns the checksum of the state.
pub fn replay<State: Default, Entry: Decode>(
    file: &Path,
    mut apply: impl FnMut(&mut State, &Entry) -> u64,
    describe: impl Fn(&Entry) -> String,
) {
    let gzip = Command::new("gzip").arg("-dc").arg(file).output();
    let gzip = gzip.expect("gzip is installed");
    assert!(gzip.status.success(), "cannot read {}", file.display());
    let (mut test, mut states) = ("", BTreeMap::<&str, State>::new());
    let lines = str::from_utf8(&gzip.stdout).expect("a text").lines();
    for (number, line) in (1..).zip(lines) {
        if let Some(name) = line.strip_prefix("# ") {
            (test, states) = (name, BTreeMap::new());
            continue;
        }
        let [log, hex, expected] = line.split(' ').collect::<Vec<_>>()[..] else {
            panic!("line {number} of {} is damaged", file.display());
        };
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hexadecimal digits");
        let bytes: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect();
        let fail = |what: String| -> ! {
            panic!(
                "this build would diverge from an older one: {what}\n\
                 in line {number} of {}, from {test}\n\
                 see \"Keep old versions working\" in CONTRIBUTING.md",
                file.display()
            )
        };
        let entry = Reader::borrowed("entry", &bytes).read_all();
        let entry = entry.unwrap_or_else(|error| fail(format!("{error}")));
        if short(apply(states.entry(log).or_default(), &entry)) != expected {
            fail(format!("it writes other bytes for {}", describe(&entry)));
        }
    }
}

/// Checks that the file of this release has accepted each variant of the enum `name`.
pub fn check_complete<T: Decode>(file: &Path, name: &str, accepted: &BTreeSet<u8>) {
    let is_tag = |tag: &u8| match Reader::borrowed("tag", &[*tag]).read_all::<T>() {
        Ok(_) => true,
        Err(error) => error.why != format!("unknown variant of {name}"),
    };
    let tags = (0..=u8::MAX).filter(is_tag);
    let missing: Vec<u8> = tags.filter(|tag| !accepted.contains(tag)).collect();
    let release = file.parent().expect("a directory");
    assert!(
        missing.is_empty() || !release.ends_with(env!("CARGO_PKG_VERSION")),
        "{} has no accepted {name} with the tags {missing:?}; a new command needs a new release \
         (`make version`), and a test that applies it before `make baseline`",
        file.display()
    );
}
