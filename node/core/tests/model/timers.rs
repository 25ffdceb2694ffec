//! Timers, in the core and in the model: disappearing messages, retention and inbox expiry.

use carillon_core::command::RunTimer;
use carillon_core::groups::settings::{GroupChange, Retention, SettingsChange};
use carillon_core::jobs::timers::Timer;
use carillon_core::records::Expires;
use carillon_core::timeline::system_message;
use carillon_core::{
    CommandError, ConversationId, Effects, InboxSeq, Reply, Seq, TimestampMs, UserId, read,
};

use crate::due::all_due_timers;
use crate::model::driver::Driver;
use crate::model::oracle::DAY_MS;

impl Driver {
    /// Runs timers until none is due.
    pub fn run_timers(&mut self) {
        loop {
            let due = all_due_timers(&self.view, self.now, 3);
            for (at, timer) in &due.timers {
                let command = RunTimer {
                    at: *at,
                    timer: timer.clone(),
                };
                match timer {
                    Timer::Expire(of, seq) => self.expire(command, of, *seq, *at),
                    Timer::Trim(of) => self.trim(command, of),
                    Timer::PruneDedups(..) => assert_eq!(self.apply(command).side_effect, None),
                    Timer::ExpireAuditRecord(..) => panic!("the model has no audit log"),
                    Timer::ExpireJoinRecord(..) => _ = self.apply(command),
                    Timer::DeleteReport(_)
                    | Timer::PurgeGroup(_)
                    | Timer::Send(..)
                    | Timer::ExpireInbox(..)
                    | Timer::PurgeReactions(..)
                    | Timer::CheckThreads(..)
                    | Timer::CheckGuests(..)
                    | Timer::AddMentioned(_)
                    | Timer::ExpireRow(..)
                    | Timer::ExpireSteps(_)
                    | Timer::File(_) => {
                        panic!("no operation sets this timer: {command:?}")
                    }
                }
            }
            if due.timers.is_empty() {
                assert!(due.next.is_none_or(|next| next > self.now));
                return;
            }
        }
    }

    /// Expires all inbox entries before `before`. Unread counts do not change.
    pub fn expire_inbox(&mut self, of: UserId, before: InboxSeq) {
        let effects = self.apply(RunTimer {
            at: self.now,
            timer: Timer::ExpireInbox(of.clone(), before),
        });
        let reply = Reply::Scheduled(None);
        assert_eq!((effects.reply, effects.side_effect), (reply, None));
        if let Some(inbox) = self.chat.inboxes.get_mut(&of) {
            let gone = (before.0 as usize).min(inbox.entries.len() + 1);
            inbox.expired = inbox.expired.max(gone.saturating_sub(1));
        }
    }

    fn expire(&mut self, command: RunTimer, of: &ConversationId, seq: Seq, at: TimestampMs) {
        let effects = self.apply(command);
        assert_eq!(effects.reply, Reply::Scheduled(None));
        let timeline = &self.chat.conversations[of];
        if seq > timeline.trimmed && timeline.entry(seq).content.is_some() {
            assert_eq!(timeline.entry(seq).expires, Some(Expires::At(at)));
        }
        self.expect_content_removed(&effects, of, seq);
    }

    /// Checks that the core deleted a message automatically, and deletes it in the model.
    pub fn expect_content_removed(&mut self, effects: &Effects, of: &ConversationId, seq: Seq) {
        let timeline = self.chat.conversation_mut(of);
        let is_left = !timeline.members().is_empty();
        let is_there = seq > timeline.trimmed;
        let is_over = is_there && timeline.entry(seq).content.is_some();
        if is_over {
            timeline.entry_mut(seq).delete();
        }
        if !is_over || !is_left {
            if is_over {
                timeline.revise(seq);
            }
            assert_eq!(effects.side_effect, None);
            return;
        }
        let effects = self.take_agent(of, effects.clone());
        let system_message = self.stored(of, &effects);
        let timeline = self.chat.conversation_mut(of);
        timeline.report_change(seq);
        let (entry, system_message) = (timeline.entry(seq), timeline.entry(system_message));
        assert_eq!(
            system_message.deletes,
            (!entry.is_timeline_only()).then_some(seq)
        );
        assert_eq!(system_message.is_withheld, entry.is_withheld);
    }

    fn trim(&mut self, command: RunTimer, of: &ConversationId) {
        // With offloaded messages, trimming would take several commands.
        self.read_all_back(of);
        let delivered = read::outbox_marker(&self.view, of);
        let effects = self.apply(command);
        assert_eq!(effects.reply, Reply::Scheduled(None));
        let timeline = self.chat.conversation_mut(of);
        let (end, retention) = (timeline.end(), timeline.retention);
        let is_trimming = |seq: &u64| {
            let content = timeline.entry(Seq(*seq)).content.as_ref();
            content.is_some_and(|content| system_message::is_trimming(content))
        };
        let counted_end = (1..=end.0).rfind(|seq| !is_trimming(seq)).unwrap_or(0);
        let goes = |seq: &Seq| {
            let age_ms = self.now.0 - timeline.entry(*seq).at.0;
            let is_too_old = retention.days > 0 && age_ms >= i64::from(retention.days) * DAY_MS;
            let is_one_too_many =
                retention.entries > 0 && seq.0 + u64::from(retention.entries) <= counted_end;
            age_ms >= DAY_MS && (is_too_old || is_one_too_many)
        };
        let last = delivered.unwrap_or(end);
        let gone = (timeline.trimmed.0 + 1..=last.0).map(Seq).take_while(goes);
        let gone: Vec<Seq> = gone.collect();
        let is_message = |seq: &Seq| timeline.entry(*seq).client_message_id.is_some();
        let is_told = gone.iter().any(is_message) && !timeline.members().is_empty();
        timeline.trimmed = gone.last().copied().unwrap_or(timeline.trimmed);
        for seq in gone {
            let entry = timeline.entry_mut(seq);
            (entry.reactions, entry.is_pinned) = (Vec::new(), false);
        }
        if is_told {
            self.stored(of, &effects);
            self.chat.conversation_mut(of).last_mut().is_unlisted = true;
        } else {
            assert_eq!(effects.side_effect, None)
        }
    }

    pub fn retain(&mut self, actor: UserId, to: ConversationId, days: u32, entries: u32) {
        let group = self.chat.conversation(&to);
        let error = (!group.is_admin(&actor)).then_some(CommandError::InsufficientRole);
        let change = GroupChange::Settings(SettingsChange {
            retention_days: Some(days),
            retention_entries: Some(entries),
            ..SettingsChange::default()
        });
        let retention = Retention { days, entries };
        if self.change(&actor, &to, change, error, group.retention == retention) {
            let group = self.chat.conversation_mut(&to);
            group.retention = retention;
            group.had_retention |= retention != Retention::default();
            self.set_affected_members(&to, &[]);
        }
    }
}
