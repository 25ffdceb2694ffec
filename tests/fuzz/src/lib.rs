//! Fuzz targets for the parsers of bytes from outside. `docs/internals/fuzzing.md` says how to run
//! them.
//!
//! A target gives an input to a parser, and panics if the parser breaks a promise. A fuzzer cannot
//! guess checksums and signatures, so the targets calculate them.
//!
//! The directories `corpus/` and `regressions/` have a file for each target, with one input on
//! each line. `%` and two hexadecimal digits stand for a byte.

mod allocator;
mod backups;
mod clients;
mod configuration;
mod credentials;
mod imports;
mod input;
mod peers;
mod records;
mod samples;
mod search;
mod segments;

use std::{fs, io};

/// A parser with its promises.
pub struct Target {
    /// The name in `make fuzz`, and of its files.
    pub name: &'static str,
    /// Parses an input, and returns whether the parser accepts it.
    pub run: fn(&[u8]) -> bool,
    /// Returns valid inputs, from which the fuzzer starts.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

/// All targets.
pub const TARGETS: &[Target] = &[
    target("client_frame", clients::frame, clients::frame_seeds),
    target("request", clients::request, clients::request_seeds),
    target("json", clients::json, clients::json_seeds),
    target("content", clients::content, clients::content_seeds),
    target("page_token", clients::page_token, clients::page_token_seeds),
    target("credentials", credentials::run, credentials::seeds),
    target("search", search::run, search::seeds),
    target("raft_frame", peers::raft, peers::raft_seeds),
    target("relay_frame", peers::relay, peers::relay_seeds),
    target("snapshot", peers::snapshot, peers::snapshot_seeds),
    target("record", records::run, records::seeds),
    target("segment", segments::run, segments::seeds),
    target("backup", backups::run, backups::seeds),
    target("import", imports::run, imports::seeds),
    target("configuration", configuration::run, configuration::seeds),
];

const fn target(name: &'static str, run: fn(&[u8]) -> bool, seeds: fn() -> Vec<Vec<u8>>) -> Target {
    Target { name, run, seeds }
}

impl Target {
    /// Inputs of earlier runs that reach code which the seeds do not reach.
    pub fn corpus(&self) -> Vec<Vec<u8>> {
        self.stored("corpus")
    }

    /// Inputs that once broke a promise.
    pub fn regressions(&self) -> Vec<Vec<u8>> {
        self.stored("regressions")
    }

    fn stored(&self, directory: &str) -> Vec<Vec<u8>> {
        let path = input::crate_directory().join(directory);
        match fs::read_to_string(path.join(self.name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            text => text.expect("a text file").lines().map(unescape).collect(),
        }
    }
}

fn unescape(line: &str) -> Vec<u8> {
    let mut parts = line.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let (digits, plain) = part.split_at(2);
        bytes.extend(input::from_hex(digits));
        bytes.extend(plain.as_bytes());
    }
    bytes
}
