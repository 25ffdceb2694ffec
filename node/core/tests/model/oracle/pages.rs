//! What a reader sees of a timeline: pages, and the messages that changed after a revision.

use bytes::Bytes;
use carillon_core::records::Expires;
use carillon_core::timeline::annotations::Reaction;
use carillon_core::{Seq, UserId};

use super::Conversation;

/// Where the first page starts.
#[derive(Clone, Copy, Debug)]
pub enum Start {
    Newest,
    Before(Seq),
    After(Seq),
    Around(Seq),
}

/// The options of a page.
#[derive(Clone, Copy, Debug)]
pub struct PageOptions {
    pub size: usize,
    pub min_seq: Seq,
    pub without_deleted: bool,
}

/// The parts of a message that can change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shown {
    pub seq: Seq,
    /// The content and its expiry; none if the message is deleted.
    pub content: Option<(Bytes, Option<Expires>)>,
    pub revision: u64,
    pub is_pinned: bool,
    pub reactions: Vec<(Reaction, u32)>,
}

impl Conversation {
    pub fn shown(&self, seq: Seq) -> Shown {
        let entry = self.entry(seq);
        let counts = entry.reactions.iter();
        let counts = counts.map(|(reaction, users)| (reaction.clone(), users.len() as u32));
        Shown {
            seq,
            content: entry
                .content
                .clone()
                .map(|content| (content, entry.expires)),
            revision: entry.revision,
            is_pinned: entry.is_pinned,
            reactions: counts.collect(),
        }
    }

    /// Gives the next revision to a message that the last entry reports as edited or deleted.
    pub fn report_change(&mut self, seq: Seq) {
        self.revise(seq);
        let sees_history = self.direct || self.history_from_start;
        let report = self.last_mut();
        report.is_unlisted = true;
        report.needs = (!sees_history && report.to.is_none()).then_some(seq);
    }

    /// Gives the next revision to a changed message.
    pub fn revise(&mut self, seq: Seq) {
        self.revision += 1;
        self.entry_mut(seq).revision = self.revision;
    }

    /// Returns whether the user has hidden the entry, or it is withheld from the user.
    pub fn hides(&self, user: &UserId, seq: Seq) -> bool {
        let (entry, hidden) = (self.entry(seq), self.hidden.get(user));
        let is_withheld = entry.is_withheld && entry.sender != *user && self.is_member(user);
        is_withheld || hidden.is_some_and(|hidden| hidden.contains(&seq))
    }

    /// Returns the entries that a member sees, oldest first.
    pub fn listed(&self, user: &UserId) -> Vec<Seq> {
        let seqs = (1..=self.end().0).map(Seq);
        seqs.filter(|seq| self.shows(user, *seq) && !self.entry(*seq).is_unlisted)
            .filter(|seq| !self.hides(user, *seq))
            .collect()
    }

    /// Returns the entries of the first page, and those of all further pages together.
    pub fn pages(&self, user: &UserId, start: Start, options: PageOptions) -> (Vec<Seq>, Vec<Seq>) {
        let mut all = self.listed(user);
        all.retain(|seq| {
            let is_deleted = self.entry(*seq).content.is_none();
            *seq >= options.min_seq && !(options.without_deleted && is_deleted)
        });
        match start {
            Start::Newest => {}
            Start::Before(before) => all.retain(|seq| *seq < before),
            Start::After(after) => all.retain(|seq| *seq > after),
            Start::Around(around) => {
                let older = all.partition_point(|seq| *seq <= around);
                all.truncate(older + options.size / 2);
            }
        }
        if !matches!(start, Start::After(_)) {
            all.reverse();
        }
        let further = all.split_off(options.size.min(all.len()));
        (all, further)
    }

    /// Returns the messages of a member that changed after a revision, in the order of their last
    /// change.
    pub fn changed_after(&self, user: &UserId, revision: u64, min_seq: Seq) -> Vec<Seq> {
        let mut changed = self.listed(user);
        changed.retain(|seq| *seq >= min_seq && self.entry(*seq).revision > revision);
        changed.sort_by_key(|seq| self.entry(*seq).revision);
        changed
    }
}
