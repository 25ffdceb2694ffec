//! Compares the life of files with a model, in random sequences. Sends and the steps of timers are
//! delayed, repeated and dropped, and the shard of the files loses commands.
//!
//! A file that a message uses is never deleted. In the end each other file is gone.

use std::collections::VecDeque;

use carillon_core::command::{Command, RunTimer};
use carillon_core::files::{FIRST_CHECK_MS, FileChange, FileTimer, MediaId, SECOND_PURGE_MS};
use carillon_core::jobs::timers::Timer;
use carillon_core::keys::slot_of;
use carillon_core::{Reply, Seq, SlotRange, TimestampMs, View as _, read};
use proptest::prelude::*;

use super::{DELAY_MS, DIRECT, NOTES, PHOTO, in_conversation, uploaded};
use crate::rules::chat::Chat;

const FILES: [MediaId; 2] = [PHOTO, MediaId(2)];
const CONVERSATIONS: [&str; 2] = [DIRECT, NOTES];
const OPS_MAX: usize = 80;
/// Small, so that the rebuild needs several pages.
const PAGE_KEYS: usize = 2;

#[derive(Clone, Debug)]
enum Op {
    /// A gateway adds the reference of a send.
    Refer { file: usize, conversation: usize },
    /// One of these sends is stored.
    Store(usize),
    /// A message is deleted.
    Delete(usize),
    /// A leader reads the due timers, and the answers of the holders.
    Plan,
    /// The next commands of one of these leaders are applied.
    Run { leader: usize, commands: usize },
    /// A second passes.
    Tick,
    /// So much time passes that all running calls have failed.
    Wait(u64),
    /// The replica that will survive gets the present state of the files.
    Replicate,
    /// The shard of the files is recovered from that replica.
    Rewind,
    /// The references are rebuilt, if a rewind needs that.
    Rebuild,
}

fn any_op() -> impl Strategy<Value = Op> {
    prop_oneof![
        4 => (0..FILES.len(), 0..CONVERSATIONS.len())
            .prop_map(|(file, conversation)| Op::Refer { file, conversation }),
        4 => (0_usize..8).prop_map(Op::Store),
        3 => (0_usize..8).prop_map(Op::Delete),
        6 => Just(Op::Plan),
        9 => (0_usize..8, 1_usize..8).prop_map(|(leader, commands)| Op::Run { leader, commands }),
        1 => Just(Op::Tick),
        2 => prop_oneof![Just(FIRST_CHECK_MS), Just(DELAY_MS)].prop_map(Op::Wait),
        1 => Just(Op::Replicate),
        1 => Just(Op::Rewind),
        1 => Just(Op::Rebuild),
    ]
}

struct World {
    chat: Chat,
    /// The sends that have a reference, and no message yet.
    sends: Vec<(MediaId, &'static str)>,
    sent: usize,
    /// The model: the messages that exist.
    messages: Vec<(MediaId, &'static str, Seq)>,
    /// The commands that each leader has yet to apply.
    leaders: Vec<VecDeque<Command>>,
    survivor: Vec<(Vec<u8>, Vec<u8>)>,
    is_rebuilding: bool,
}

fn take<T>(items: &mut Vec<T>, which: usize) -> Option<T> {
    let index = which.checked_rem(items.len())?;
    Some(items.remove(index))
}

fn is_deletion(command: &Command) -> bool {
    matches!(
        command,
        Command::RunTimer(RunTimer {
            timer: Timer::File(FileTimer::Delete(_)),
            ..
        })
    )
}

impl World {
    fn new() -> Self {
        let mut chat = uploaded();
        chat.upload_file(FILES[1]);
        let mut world = Self {
            chat,
            sends: Vec::new(),
            sent: 0,
            messages: Vec::new(),
            leaders: Vec::new(),
            survivor: Vec::new(),
            is_rebuilding: false,
        };
        world.apply(Op::Replicate);
        world
    }

    /// The keys and values in the slots of the files.
    fn state_of_files(&self) -> Vec<(Vec<u8>, Vec<u8>)> {
        let all = self.chat.view.iter();
        let all = all.map(|(key, value)| (key.to_vec(), value.to_vec()));
        let slots = FILES.map(|file| Some(file.slot()));
        all.filter(|(key, _)| slots.contains(&slot_of(key)))
            .collect()
    }

    fn pass(&mut self, time_ms: u64) {
        self.chat.now = TimestampMs(self.chat.now.0 + time_ms as i64);
    }

    fn end_calls(&mut self) {
        self.sends.clear();
        self.leaders.clear();
    }

    fn apply(&mut self, op: Op) {
        match op {
            Op::Refer { file, conversation } => {
                let (file, to) = (FILES[file], CONVERSATIONS[conversation]);
                if self.chat.refer_to_file(file, in_conversation(to), "al") == Reply::Done {
                    self.sends.push((file, to));
                }
            }
            Op::Store(which) => {
                if let Some((file, to)) = take(&mut self.sends, which) {
                    self.sent += 1;
                    let id = format!("m{}", self.sent);
                    let seq = self.chat.store_file_message(file, to, "bo", &id);
                    self.messages.push((file, to, seq));
                }
            }
            Op::Delete(which) => {
                if let Some((_, of, seq)) = take(&mut self.messages, which) {
                    self.chat.set_file_message(of, "bo", seq, None);
                }
            }
            Op::Plan => {
                let mut commands = self.chat.file_steps();
                commands.retain(|command| !(self.is_rebuilding && is_deletion(command)));
                self.leaders.push(commands.into());
            }
            Op::Run { leader, commands } => {
                if let Some(mut planned) = take(&mut self.leaders, leader) {
                    for command in planned.drain(..commands.min(planned.len())) {
                        self.chat.apply(command);
                    }
                    if !planned.is_empty() {
                        self.leaders.push(planned);
                    }
                }
            }
            Op::Tick => self.pass(1_000),
            Op::Wait(time_ms) => {
                self.end_calls();
                self.pass(time_ms);
            }
            Op::Replicate => self.survivor = self.state_of_files(),
            Op::Rewind => {
                self.end_calls();
                for (key, _) in self.state_of_files() {
                    self.chat.view.delete(&key);
                }
                for (key, value) in &self.survivor {
                    self.chat.view.put(key, value);
                }
                self.is_rebuilding = true;
            }
            Op::Rebuild => {
                if std::mem::take(&mut self.is_rebuilding) {
                    self.recheck_all(false);
                    self.recheck_all(true);
                }
            }
        }
    }

    fn recheck_all(&mut self, of_references: bool) {
        let mut after_key = Vec::new();
        loop {
            let page = if of_references {
                read::referenced_files(&self.chat.view, SlotRange::ALL, &after_key, PAGE_KEYS)
            } else {
                read::used_files(&self.chat.view, SlotRange::ALL, &after_key, PAGE_KEYS)
            };
            for (file, holder) in page.items {
                self.chat.change_file(file, FileChange::Recheck(holder));
            }
            let Some(next) = page.next else {
                return;
            };
            after_key = next;
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn used_files_stay_and_all_others_go(ops in prop::collection::vec(any_op(), 0..OPS_MAX)) {
        let mut world = World::new();
        for op in ops.into_iter().chain([Op::Rebuild]) {
            world.apply(op);
            for (file, ..) in &world.messages {
                let record = read::file(&world.chat.view, *file);
                let is_stored = record.is_some_and(|record| record.is_stored());
                prop_assert!(is_stored, "{} is deleted, but used", file);
            }
        }
        for after_ms in [FIRST_CHECK_MS, DELAY_MS, SECOND_PURGE_MS] {
            world.chat.settle_files(after_ms);
        }
        for file in FILES {
            let is_used = world.messages.iter().any(|(used, ..)| *used == file);
            let record = read::file(&world.chat.view, file);
            let is_readable = record.map(|record| record.readable().is_some());
            prop_assert_eq!(is_readable, is_used.then_some(true), "{}", file);
        }
    }
}
