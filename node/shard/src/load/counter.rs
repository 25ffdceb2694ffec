//! Counts the commands of a shard by slot, conversation and sender. Pure.
//!
//! Operators use the counts to find what makes a shard busy. A slot is a hash value of ids, and a
//! shard has a range of slots. Conversations and senders are too many to count, so a `Sketch` keeps
//! only the most frequent ones. The node rotates the periods at a fixed interval, and reports the
//! last two.
//!
//! Invariant: an id stays for at most two calls of [`LoadCounter::rotate`].

use std::collections::BTreeMap;
use std::mem::take;
use std::time::Instant;

use carillon_core::command::{Command, Deliver, DeliverRun};
use carillon_core::ids::{ShardId, Slot, SlotRange};
use carillon_proto::admin::{ConversationLoad, SenderLoad, ShardLoad};
use hashbrown::HashMap;

use super::sketch::{Counts, Sketch};

/// Maximum number of shards that list ids, and of the ids in each list.
const LISTED_MAX: usize = 20;

/// The commands between two rotations.
#[derive(Debug)]
struct Period {
    began: Instant,
    all: Counts,
    conversations: Sketch,
    senders: Sketch,
}

impl Period {
    fn new(began: Instant) -> Self {
        Self {
            began,
            all: Counts::default(),
            conversations: Sketch::default(),
            senders: Sketch::default(),
        }
    }
}

/// The commands that a replica has proposed and applied recently.
#[derive(Debug)]
pub struct LoadCounter {
    /// The commands since the last call of [`Self::take_slots`].
    slots: HashMap<Slot, Counts>,
    previous: Period,
    current: Period,
}

impl LoadCounter {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            slots: HashMap::new(),
            previous: Period::new(now),
            current: Period::new(now),
        }
    }

    /// Counts a command of `bytes` on a shard with these slots.
    pub(crate) fn count(&mut self, command: &Command, bytes: usize, slots: SlotRange) {
        let (commands, bytes) = (1, bytes as u64);
        let (counts, period) = (Counts { commands, bytes }, &mut self.current);
        period.all += counts;

        let (slot, conversation) = match command {
            Command::Deliver(Deliver {
                conversation,
                seq,
                users,
                ..
            })
            | Command::DeliverRun(DeliverRun {
                conversation,
                first: seq,
                users,
                ..
            }) => {
                // Each delivery counts for the slot of one recipient, in turn. Otherwise a large group
                // would need a hash for each member.
                // `seq` rises with each message, so it selects the turn. `None` if there is no
                // recipient.
                let turn = (seq.0 as usize).checked_rem(users.len());
                // A delivery writes a message to the recipients' inboxes. A split can divide those,
                // but not the commands of one conversation. So a delivery counts for its
                // conversation only if that is in another shard, where it adds to no such commands.
                let is_foreign = !slots.contains(conversation.slot());
                (
                    turn.map(|turn| users[turn].slot()),
                    is_foreign.then_some(conversation),
                )
            }
            _ => (command.slot(), command.conversation()),
        };

        if let Some(slot) = slot {
            *self.slots.entry(slot).or_default() += counts;
        }
        if let Some(conversation) = conversation {
            period.conversations.count(conversation.as_bytes(), counts);
        }
        if let Command::SendMessage(send) = command {
            period.senders.count(send.sender.as_bytes(), counts);
        }
    }

    /// Returns the commands of each slot since the last call.
    /// The node moves them into its history of the load. `rotate` leaves them alone.
    pub fn take_slots(&mut self) -> Vec<(Slot, Counts)> {
        self.slots.drain().collect()
    }

    /// Begins a new period, and removes all but the last one.
    pub fn rotate(&mut self, now: Instant) {
        self.previous = std::mem::replace(&mut self.current, Period::new(now));
    }

    /// The parts of the shard's load, for [`combine`]. Empty if there was no command.
    pub fn parts(&self, shard: ShardId, now: Instant) -> Vec<ShardLoad> {
        let window = now.saturating_duration_since(self.previous.began);
        // Both periods are divided by the whole window, so that their parts add up. The minimum of
        // a second avoids huge rates directly after a start.
        let rate = |count: u64| count as f64 / window.as_secs_f64().max(1.0);
        let conversation = |(conversation_id, counts): (String, Counts)| ConversationLoad {
            conversation_id,
            commands_per_s: rate(counts.commands),
            bytes_per_s: rate(counts.bytes),
        };
        let sender = |(user_id, counts): (String, Counts)| SenderLoad {
            user_id,
            commands_per_s: rate(counts.commands),
            bytes_per_s: rate(counts.bytes),
        };
        [&self.previous, &self.current]
            .into_iter()
            .filter(|period| period.all.commands > 0)
            .map(|period| ShardLoad {
                shard_id: shard.0,
                commands_per_s: rate(period.all.commands),
                bytes_per_s: rate(period.all.bytes),
                conversations: period.conversations.ids().map(conversation).collect(),
                senders: period.senders.ids().map(sender).collect(),
                // The admin service sets this from the combined load.
                split_cannot_help: false,
            })
            .collect()
    }
}

/// Adds up the parts of each shard, from several periods or leaders. The busiest shards come
/// first, and only they keep their busiest ids.
pub fn combine(parts: Vec<ShardLoad>) -> Vec<ShardLoad> {
    let mut sums: BTreeMap<u32, ShardLoad> = BTreeMap::new();
    for part in parts {
        let sum = sums.entry(part.shard_id).or_default();
        sum.shard_id = part.shard_id;
        sum.commands_per_s += part.commands_per_s;
        sum.bytes_per_s += part.bytes_per_s;
        sum.conversations.extend(part.conversations);
        sum.senders.extend(part.senders);
    }

    let mut shards: Vec<ShardLoad> = sums.into_values().collect();
    shards.sort_by(|a, b| b.commands_per_s.total_cmp(&a.commands_per_s));
    for (rank, shard) in shards.iter_mut().enumerate() {
        let (conversations, senders) = (take(&mut shard.conversations), take(&mut shard.senders));
        if rank >= LISTED_MAX {
            continue;
        }
        let all = conversations.into_iter();
        let all = all.map(|of| (of.conversation_id, (of.commands_per_s, of.bytes_per_s)));
        for (conversation_id, (commands_per_s, bytes_per_s)) in busiest(all) {
            shard.conversations.push(ConversationLoad {
                conversation_id,
                commands_per_s,
                bytes_per_s,
            });
        }

        let all = senders.into_iter();
        let all = all.map(|of| (of.user_id, (of.commands_per_s, of.bytes_per_s)));
        for (user_id, (commands_per_s, bytes_per_s)) in busiest(all) {
            shard.senders.push(SenderLoad {
                user_id,
                commands_per_s,
                bytes_per_s,
            });
        }
    }
    shards
}

/// An id with its commands and bytes per second.
type Rates = (String, (f64, f64));

/// Adds up the rates of each id, and returns those with the most commands, in that order.
fn busiest(parts: impl Iterator<Item = Rates>) -> Vec<Rates> {
    let mut sums: BTreeMap<String, (f64, f64)> = BTreeMap::new();
    for (id, (commands, bytes)) in parts {
        let sum = sums.entry(id).or_default();
        *sum = (sum.0 + commands, sum.1 + bytes);
    }
    let mut all: Vec<Rates> = sums.into_iter().collect();
    all.sort_by(|(_, a), (_, b)| b.0.total_cmp(&a.0));
    all.truncate(LISTED_MAX);
    all
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;
    use std::time::Duration;

    use bytes::Bytes;
    use carillon_core::command::SendMessage;
    use parking_lot::Mutex;

    use super::*;

    fn send(conversation: &str, sender: &str) -> Command {
        Command::SendMessage(SendMessage {
            conversation: conversation.parse().expect("an id"),
            sender: sender.parse().expect("an id"),
            client_message_id: "m".parse().expect("an id"),
            content: Bytes::new(),
            can_message: None,
            expiry: None,
            first_attempt: None,
            consenting: None,
        })
    }

    fn rare(number: u32) -> Command {
        send(&format!("group-{number}"), &format!("user-{number}"))
    }

    #[test]
    fn half_of_the_load_is_named_until_the_second_rotation() {
        let began = Instant::now();
        let after = |seconds| began + Duration::from_secs(seconds);
        let mut counter = LoadCounter::new(began);
        for number in 0..1_000 {
            if number == 500 {
                counter.rotate(after(5));
            }
            counter.count(&send("town", "ann"), 100, SlotRange::ALL);
            counter.count(&rare(number), 100, SlotRange::ALL);
        }
        let shard = combine(counter.parts(ShardId(3), after(10))).remove(0);
        assert_eq!((shard.shard_id, shard.commands_per_s), (3, 200.0));
        let first = &shard.conversations[0];
        assert_eq!(first.conversation_id, "town");
        assert_eq!((first.commands_per_s, first.bytes_per_s), (100.0, 10_000.0));
        assert_eq!(shard.senders[0].user_id, "ann");
        assert_eq!(shard.conversations.len(), LISTED_MAX);

        let slots = counter.take_slots();
        let busiest = slots.iter().max_by_key(|(_, counts)| counts.commands);
        assert_eq!(busiest.expect("a slot").0, Slot::of(b"town"));
        assert!(counter.take_slots().is_empty());

        counter.rotate(after(20));
        counter.rotate(after(40));
        assert!(counter.parts(ShardId(3), after(40)).is_empty());
    }

    #[test]
    fn only_the_busiest_shards_list_ids() {
        let part = |shard_id: u32| ShardLoad {
            shard_id,
            commands_per_s: f64::from(shard_id),
            senders: vec![SenderLoad::default()],
            ..ShardLoad::default()
        };
        let shards = combine((1..=30).map(part).collect());
        let listing = shards.iter().filter(|shard| !shard.senders.is_empty());
        assert!(listing.map(|shard| shard.shard_id).eq((11..=30).rev()));
    }

    /// The worst case: each send has another conversation and sender.
    #[test]
    #[ignore = "a measurement: run it with --release and --nocapture"]
    fn cost_of_counting_a_send() {
        const SENDS: usize = 10_000_000;
        let sends: Vec<Command> = (0..1_000).map(rare).collect();
        let began = Instant::now();
        let counter = Mutex::new(LoadCounter::new(began));
        for send in sends.iter().cycle().take(SENDS) {
            counter.lock().count(black_box(send), 100, SlotRange::ALL);
        }
        let each_ns = began.elapsed().as_nanos() / SENDS as u128;
        println!("counting a send takes {each_ns} ns");
    }
}
