//! What users are promised of threads. It has no deliveries and no timers: all happens at once.

use std::collections::{BTreeMap, BTreeSet};

use carillon_core::contacts::BlockMode;
use carillon_core::records::ThreadSummary;
use carillon_core::{ConversationId, Seq, TimestampMs};

use crate::model::driver::user;

/// The owner of the group, and the author of the posts.
pub const OWNER: u8 = 0;
/// The users of the direct conversation. The second one may block the first.
pub const PAIR: [u8; 2] = [1, 2];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Parent {
    Group,
    Direct,
    Posts,
}

impl Parent {
    pub const ALL: [Parent; 3] = [Parent::Group, Parent::Direct, Parent::Posts];

    pub fn id(self) -> ConversationId {
        match self {
            Parent::Group => ConversationId::copied("team").expect("an id"),
            Parent::Direct => ConversationId::direct(&user(PAIR[0]), &user(PAIR[1])),
            Parent::Posts => ConversationId::posts(&user(OWNER)),
        }
    }
}

pub struct Message {
    pub seq: Seq,
    pub at: TimestampMs,
    pub sender: u8,
    pub mentioned: Vec<u8>,
    pub is_withheld: bool,
    pub is_deleted: bool,
    pub reactors: BTreeSet<u8>,
}

pub struct Thread {
    pub id: ConversationId,
    pub parent: Parent,
    pub root: Message,
    pub hidden_by: BTreeSet<u8>,
    /// The root's sender has left before the first reply.
    pub is_declined: bool,
    pub replies: Vec<Message>,
    /// Each member, with the number of replies before their joining.
    pub members: BTreeMap<u8, usize>,
    pub read: BTreeMap<u8, Seq>,
}

impl Thread {
    pub fn new(parent: Parent, root: Message) -> Thread {
        Thread {
            id: ConversationId::thread(&parent.id(), root.seq).expect("a thread"),
            parent,
            hidden_by: root.is_withheld.then_some(PAIR[1]).into_iter().collect(),
            root,
            is_declined: false,
            replies: Vec::new(),
            members: BTreeMap::new(),
            read: BTreeMap::new(),
        }
    }

    pub fn has_replies(&self) -> bool {
        self.replies.iter().any(|reply| !reply.is_withheld)
    }

    /// The replies that belong into a user's inbox.
    pub fn replies_for(&self, of: u8) -> impl Iterator<Item = &Message> {
        let first = self.members.get(&of).copied();
        let replies = self.replies[first.unwrap_or(self.replies.len())..].iter();
        replies.filter(move |reply| !reply.is_withheld || reply.sender == of)
    }

    /// The numbers of a user's unread replies and mentions.
    pub fn unread(&self, of: u8) -> (u32, u32) {
        let read = self.read.get(&of).copied().unwrap_or_default();
        let unread = self.replies_for(of);
        let unread = unread.filter(|one| one.seq > read && one.sender != of && !one.is_deleted);
        unread.fold((0, 0), |(all, mentions), one| {
            (all + 1, mentions + u32::from(one.mentioned.contains(&of)))
        })
    }

    pub fn summary(&self) -> Option<ThreadSummary> {
        let mut summary = ThreadSummary::default();
        let newest_first = self.replies.iter().rev();
        for reply in newest_first.filter(|one| !one.is_deleted && !one.is_withheld) {
            summary.reply_count += 1;
            summary.last_reply_at = summary.last_reply_at.max(reply.at);
            if !summary.repliers.contains(&user(reply.sender)) {
                summary.repliers.push(user(reply.sender));
            }
        }
        self.has_replies().then_some(summary)
    }
}

#[derive(Default)]
pub struct Oracle {
    pub threads: Vec<Thread>,
    /// The members of the group, each with the entry that added them.
    pub joined: BTreeMap<u8, Seq>,
    pub shows_history: bool,
    pub direct_block: Option<BlockMode>,
    pub followers: BTreeSet<u8>,
    pub is_private: bool,
    pub is_banned: bool,
    /// Each user in a block with the author, with whether the author is the blocker.
    pub blocks: BTreeSet<(u8, bool)>,
}

impl Oracle {
    pub fn may_read(&self, index: usize, who: u8) -> bool {
        let thread = &self.threads[index];
        let sees_root = match thread.parent {
            Parent::Group => {
                let joined = self.joined.get(&who);
                joined.is_some_and(|joined| self.shows_history || *joined < thread.root.seq)
            }
            Parent::Direct => PAIR.contains(&who),
            Parent::Posts if who == OWNER => true,
            Parent::Posts => {
                let is_barred = self.is_banned || self.blocks.iter().any(|(one, _)| *one == who);
                !is_barred && (!self.is_private || self.followers.contains(&who))
            }
        };
        let exists = !thread.replies.is_empty() || !thread.root.is_deleted;
        sees_root && exists && !thread.hidden_by.contains(&who)
    }

    /// Whether blocks withhold a user's message; none if they reject it.
    pub fn withholds(&self, parent: Parent, sender: u8) -> Option<bool> {
        match self.direct_block.filter(|_| parent == Parent::Direct) {
            None => Some(false),
            Some(BlockMode::Shadow) if sender == PAIR[0] => Some(true),
            Some(_) => None,
        }
    }

    /// Makes a user a member, if they may read the thread.
    pub fn admit(&mut self, index: usize, who: u8) {
        if self.may_read(index, who) {
            let thread = &mut self.threads[index];
            thread.members.entry(who).or_insert(thread.replies.len());
        }
    }

    pub fn reply(&mut self, index: usize, reply: Message) {
        let (thread, mut joining) = (&self.threads[index], vec![reply.sender]);
        if !reply.is_withheld {
            joining.extend(&reply.mentioned);
            if !thread.has_replies() && !thread.is_declined {
                joining.push(thread.root.sender);
            }
        }
        joining.into_iter().for_each(|who| self.admit(index, who));
        self.threads[index].replies.push(reply);
    }

    pub fn remove_members_without_access(&mut self) {
        for index in 0..self.threads.len() {
            let mut members = std::mem::take(&mut self.threads[index].members);
            members.retain(|who, _| self.may_read(index, *who));
            self.threads[index].members = members;
        }
    }
}
