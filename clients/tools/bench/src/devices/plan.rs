//! The conversations of the devices, and the texts of their messages.
//!
//! The conversations depend only on the options, so a second run on the same cluster finds them.

use bytes::Bytes;
use clap::ValueEnum;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::load::meter::Nanos;
use crate::population::direct;

/// The sizes of mixed groups have a Pareto distribution with these bounds and this exponent.
const MIXED_MEMBERS_MIN: f64 = 3.0;
const MIXED_MEMBERS_MAX: f64 = 200.0;
const MIXED_EXPONENT: f64 = 1.2;
/// Size of a text's stamp: `T@`, the run, the conversation and the time in hex, and a space.
const STAMP_BYTES: usize = 2 + 8 + 8 + 16 + 1;
/// Number of places in the prose at which a text can begin.
const PROSE_STARTS: usize = 16_001;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Conversations {
    /// Half of the sends go to direct chats, half to groups of 3 to 200
    Mixed,
    /// Each user is in one group of --members
    Groups,
    /// Each user is in one direct chat
    Direct,
}

pub struct Conversation {
    pub id: Bytes,
    pub is_direct: bool,
    /// The indices of the users. The first `open_members` of them have the conversation open.
    pub members: Vec<usize>,
    pub open_members: usize,
}

pub struct Plan {
    pub users: Vec<String>,
    /// The groups, and after them the direct chats.
    pub conversations: Vec<Conversation>,
    groups: usize,
}

impl Plan {
    /// Needs at least two users. A user is in at most one group and one direct chat.
    pub fn new(kind: Conversations, users: usize, members: usize, open_share: f64) -> Self {
        let names: Vec<String> = (0..users).map(|user| format!("bench-d{user}")).collect();
        let mut conversations = Vec::new();
        let mut add = |id, is_direct, members| {
            conversations.push(Conversation {
                id,
                is_direct,
                members,
                open_members: 0,
            });
        };

        // A fixed seed gives each run the same groups.
        let mut rng = StdRng::seed_from_u64(0);
        let (mut groups, mut first) = (0, 0);
        while kind != Conversations::Direct && first + 2 <= users {
            let size = if kind == Conversations::Mixed {
                let factor = (1.0 - rng.random::<f64>()).powf(-1.0 / MIXED_EXPONENT);
                (MIXED_MEMBERS_MIN * factor).min(MIXED_MEMBERS_MAX) as usize
            } else {
                members
            };
            let end = users.min(first + size);
            // The id names the members, so that other options never reuse it for others.
            add(
                Bytes::from(format!("bench-d{first}-{end}")),
                false,
                (first..end).collect::<Vec<_>>(),
            );
            (groups, first) = (groups + 1, end);
        }

        if kind != Conversations::Groups {
            for one in (0..users - 1).step_by(2) {
                add(
                    direct(&names[one], &names[one + 1]),
                    true,
                    vec![one, one + 1],
                );
            }
        }

        // Neighbouring users connect to different nodes, and so do the watchers of a conversation.
        let (mut memberships, mut open) = (0, 0);
        for conversation in &mut conversations {
            memberships += conversation.members.len();
            conversation.open_members = (memberships as f64 * open_share).round() as usize - open;
            open += conversation.open_members;
        }
        Self {
            users: names,
            conversations,
            groups,
        }
    }

    /// Returns a random conversation, and a random member of it.
    pub fn pick(&self, rng: &mut StdRng) -> (usize, usize) {
        let all = self.conversations.len();
        let is_group = self.groups == all || (self.groups > 0 && rng.random_bool(0.5));
        let conversation = rng.random_range(if is_group {
            0..self.groups
        } else {
            self.groups..all
        });
        let members = &self.conversations[conversation].members;
        (conversation, members[rng.random_range(0..members.len())])
    }
}

/// Names a message of this run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stamp {
    pub conversation: usize,
    /// The scheduled time. No two messages have the same one.
    pub due: Nanos,
}

/// Writes and reads the texts of one run: a stamp, and prose.
pub struct Texts {
    prefix: String,
    prose: String,
    prose_bytes: usize,
}

impl Texts {
    pub fn new(run: u32, payload_bytes: usize) -> Self {
        let prose_bytes = payload_bytes.saturating_sub(STAMP_BYTES);
        let letters = include_str!("../prose.txt").chars();
        let letters = letters.map(|letter| {
            if letter.is_ascii_alphabetic() {
                letter
            } else {
                ' '
            }
        });
        Self {
            prefix: format!("T@{run:08x}"),
            prose: letters.cycle().take(PROSE_STARTS + prose_bytes).collect(),
            prose_bytes,
        }
    }

    /// Returns the id of a message, which is the same for each attempt.
    pub fn client_message_id(&self, stamp: Stamp) -> String {
        format!("{}-{:x}", self.prefix, stamp.due)
    }

    pub fn write(&self, Stamp { conversation, due }: Stamp) -> Bytes {
        let prose = &self.prose[due as usize % PROSE_STARTS..][..self.prose_bytes];
        Bytes::from(format!(
            "{}{conversation:08x}{due:016x} {prose}",
            self.prefix
        ))
    }

    /// Returns the stamp of a text, or `None` if the text is not of this run.
    pub fn read(&self, text: &[u8]) -> Option<Stamp> {
        let digits = text.strip_prefix(self.prefix.as_bytes())?.get(..8 + 16)?;
        let (conversation, due) = std::str::from_utf8(digits).ok()?.split_at_checked(8)?;
        Some(Stamp {
            conversation: usize::from_str_radix(conversation, 16).ok()?,
            due: u64::from_str_radix(due, 16).ok()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_disjoint_and_have_their_share_open() {
        let plan = Plan::new(Conversations::Groups, 4000, 10, 0.3);
        let members = plan
            .conversations
            .iter()
            .flat_map(|group| group.members.clone());
        assert!(members.eq(0..4000));
        assert!(
            plan.conversations
                .iter()
                .all(|group| group.open_members == 3)
        );
    }

    #[test]
    fn senders_are_members_in_each_plan() {
        let mut rng = StdRng::seed_from_u64(1);
        for kind in Conversations::value_variants() {
            for users in [2, 3, 501] {
                let plan = Plan::new(*kind, users, 10, 1.0);
                for _ in 0..50 {
                    let (conversation, sender) = plan.pick(&mut rng);
                    let conversation = &plan.conversations[conversation];
                    assert!(conversation.members.contains(&sender) && sender < users);
                    assert_eq!(conversation.open_members, conversation.members.len());
                }
            }
        }
    }

    #[test]
    fn text_has_its_size_and_its_stamp() {
        let stamp = Stamp {
            conversation: 17,
            due: 123_456_789,
        };
        let texts = Texts::new(7, 128);
        assert_eq!(texts.write(stamp).len(), 128);
        assert_eq!(texts.read(&texts.write(stamp)), Some(stamp));
        assert_eq!(Texts::new(8, 16).read(&texts.write(stamp)), None);
    }
}
