//! What users are promised of threads. It has no deliveries and no timers: all happens at once.

use std::collections::{BTreeMap, BTreeSet};

use carillon_core::contacts::BlockMode;
use carillon_core::records::ThreadSummary;
use carillon_core::{ConversationId, Seq, TimestampMs};

use crate::model::USERS;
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

impl Message {
    pub fn mentions(&self, who: u8) -> bool {
        self.sender != who && self.mentioned.contains(&who)
    }
}

pub struct Thread {
    pub id: ConversationId,
    pub parent: Parent,
    pub root: Message,
    pub hidden_by: BTreeSet<u8>,
    /// The users who have left before the first reply.
    pub declined: BTreeSet<u8>,
    pub replies: Vec<Message>,
    /// Each member, with the number of replies before their joining.
    pub members: BTreeMap<u8, usize>,
    /// The same for the users who have come as guests, with the time of their last mention.
    pub guests: BTreeMap<u8, (usize, TimestampMs)>,
    pub read: BTreeMap<u8, Seq>,
}

impl Thread {
    pub fn new(parent: Parent, root: Message) -> Thread {
        Thread {
            id: ConversationId::thread(&parent.id(), root.seq).expect("a thread"),
            parent,
            hidden_by: root.is_withheld.then_some(PAIR[1]).into_iter().collect(),
            root,
            declined: BTreeSet::new(),
            replies: Vec::new(),
            members: BTreeMap::new(),
            guests: BTreeMap::new(),
            read: BTreeMap::new(),
        }
    }

    pub fn has_replies(&self) -> bool {
        self.replies.iter().any(|reply| !reply.is_withheld)
    }

    /// The replies that belong into a user's inbox.
    pub fn replies_for(&self, of: u8) -> impl Iterator<Item = &Message> {
        let replies = self.replies.iter().enumerate().filter(move |(at, reply)| {
            let is_member = self.members.get(&of).is_some_and(|first| first <= at);
            let is_guest = self.guests.get(&of).is_some_and(|(first, _)| first <= at);
            is_member || (is_guest && reply.mentions(of))
        });
        let replies = replies.map(|(_, reply)| reply);
        replies.filter(move |reply| !reply.is_withheld || reply.sender == of)
    }

    /// Whether a user is a member or a guest.
    pub fn has(&self, who: u8) -> bool {
        self.members.contains_key(&who) || self.guests.contains_key(&who)
    }

    pub fn remove(&mut self, who: u8) {
        self.members.remove(&who);
        self.guests.remove(&who);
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
    /// The entry through which each user has hidden the direct conversation.
    pub direct_hidden_through: BTreeMap<u8, Seq>,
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

    /// Makes a user who is no member a guest, if they may read the thread.
    pub fn admit_guest(&mut self, index: usize, who: u8, at: TimestampMs) {
        if self.may_read(index, who) && !self.threads[index].members.contains_key(&who) {
            let thread = &mut self.threads[index];
            let first = thread.replies.len();
            thread.guests.entry(who).or_insert((first, at)).1 = at;
        }
    }

    /// Hides a root, or the history through it.
    pub fn hide(&mut self, (parent, root): (Parent, Seq), who: u8, is_through: bool) {
        let before = self.direct_hidden_through.get(&who).copied();
        let before = before
            .filter(|_| parent == Parent::Direct)
            .unwrap_or_default();
        let hides_more = is_through && root > before;
        if hides_more && parent == Parent::Direct {
            self.direct_hidden_through.insert(who, root);
        }
        for thread in self.threads.iter_mut().filter(|one| one.parent == parent) {
            // A thread whose root was hidden before may be open again.
            let seq = thread.root.seq;
            if (seq == root && root > before) || (hides_more && seq <= root) {
                thread.hidden_by.insert(who);
            }
        }
    }

    /// A reply reaches the other user of a direct conversation, although they have hidden its history.
    fn reopen(&mut self, index: usize, reply: &Message) -> Option<u8> {
        let other = PAIR.into_iter().find(|who| *who != reply.sender)?;
        let thread = &mut self.threads[index];
        let is_reopened = thread.parent == Parent::Direct
            && !reply.is_withheld
            && !thread.declined.contains(&other)
            && *self.direct_hidden_through.get(&other)? >= thread.root.seq
            && thread.hidden_by.remove(&other);
        is_reopened.then_some(other)
    }

    pub fn reply(&mut self, index: usize, reply: Message) {
        let mut joining = Vec::from_iter(self.reopen(index, &reply));
        joining.push(reply.sender);
        let thread = &self.threads[index];
        let mut guests = Vec::new();
        if !reply.is_withheld {
            match thread.parent {
                Parent::Posts => guests.extend(&reply.mentioned),
                Parent::Group | Parent::Direct => joining.extend(&reply.mentioned),
            }
            let addressed = match thread.parent {
                _ if thread.has_replies() => Vec::new(),
                Parent::Direct => PAIR.to_vec(),
                Parent::Group | Parent::Posts => vec![thread.root.sender],
            };
            joining.extend(
                addressed
                    .iter()
                    .filter(|who| !thread.declined.contains(who)),
            );
        }
        joining.into_iter().for_each(|who| self.admit(index, who));
        for who in guests {
            self.admit_guest(index, who, reply.at);
        }
        self.threads[index].replies.push(reply);
    }

    pub fn remove_members_without_access(&mut self) {
        for (index, who) in
            (0..self.threads.len()).flat_map(|at| (0..USERS).map(move |who| (at, who)))
        {
            if !self.may_read(index, who) {
                self.threads[index].remove(who);
            }
        }
    }

    /// Removes the guests whose last mention is before this time.
    pub fn remove_guests(&mut self, before: TimestampMs) {
        for Thread {
            guests, members, ..
        } in &mut self.threads
        {
            guests.retain(|who, (_, at)| *at >= before || members.contains_key(who));
        }
    }
}
