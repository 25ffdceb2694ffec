//! The commands with which `tests/src/harness/simulation.rs` injects faults. They are text, because
//! a test that linked this crate could not run without the simulation.

use std::ffi::CStr;
use std::path::Path;
use std::str::FromStr;

use crate::clock::ClockFault;
use crate::scheduler::{Event, Turn};
use crate::{HostId, World};

#[unsafe(no_mangle)]
unsafe extern "C" fn carillon_simulation_inject(command: *const libc::c_char) -> u64 {
    let mut turn = Turn::take().expect("the test is in the simulation");
    let answer = turn.inject(&CStr::from_ptr(command).to_string_lossy());
    turn.wake_all(Event::Fault);
    answer
}

fn parse<T: FromStr>(word: &str) -> T {
    word.parse()
        .unwrap_or_else(|_| panic!("invalid argument of a fault: {word}"))
}

impl World {
    pub fn cut_power(&mut self, directory: &Path) {
        let cut = self.disk.cut_power(directory, &mut self.random);
        cut.expect("cannot undo the unsynced changes");
    }

    fn inject(&mut self, command: &str) -> u64 {
        let host = |word| HostId(parse(word));
        match command.split(' ').collect::<Vec<_>>()[..] {
            ["cut", from, to, is_cut] => self.set_cut((host(from), host(to)), parse(is_cut)),
            ["delay", from, to, delay_ns, jitter_ns] => {
                let hosts = (host(from), host(to));
                let link = self.network.links.entry(hosts).or_default();
                (link.delay_ns, link.jitter_ns) = (parse(delay_ns), parse(jitter_ns));
            }
            ["clock", id, shift_ns, drift_percent, slept_ns] => {
                self.hosts.entry(host(id)).or_default().clock = ClockFault {
                    since_ns: self.now_ns,
                    shift_ns: parse(shift_ns),
                    drift_percent: parse(drift_percent),
                    slept_ns: parse(slept_ns),
                };
            }
            ["syncs", id, delay_ns, fail] => {
                let host = self.hosts.entry(host(id)).or_default();
                (host.sync_delay_ns, host.syncs_fail) = (parse(delay_ns), parse(fail));
            }
            ["sector", inode, offset] => {
                self.reads.bad_sector = Some((parse(inode), parse(offset)))
            }
            ["reads", "delayed"] => return self.reads.delayed,
            ["reads", "on-runtime"] => return self.reads.on_runtime,
            ["reads", delay_ns] => self.reads.delay_ns = parse(delay_ns),
            ["power", ref directory @ ..] => self.cut_power(directory.join(" ").as_ref()),
            _ => panic!("unknown fault: {command}"),
        }
        0
    }
}
