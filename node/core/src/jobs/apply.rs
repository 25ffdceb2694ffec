//! Runs a due timer: passes each kind to the module that has set it.
//!
//! A timer is a key in the state. The shard's leader proposes [`RunTimer`] when its time has come.
//!
//! The command may be in the log twice. So each handler must do no harm if its timer has run
//! already. Only the timer of a scheduled message has a reply: the message that the leader must now
//! send.

use crate::apply::{Apply, ApplyContext};
use crate::command::RunTimer;
use crate::error::CommandError;
use crate::files::apply::lifecycle as files;
use crate::groups::apply::{ended_groups, joining};
use crate::inbox::apply::expiry;
use crate::jobs::timers::Timer;
use crate::moderation::apply::{audit, reports};
use crate::records::ScheduledRecord;
use crate::retries::apply::idempotency;
use crate::schedule::apply as schedule;
use crate::threads::apply::{rows as thread_rows, timers as thread_timers};
use crate::timeline::apply::{annotations, changes as messages, dedup, trimming};
use crate::view::View;

impl Apply for RunTimer {
    /// Does nothing when the timer was run before, or the proposing leader's clock was ahead.
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<Option<Box<ScheduledRecord>>, CommandError> {
        let RunTimer { at, timer } = self;
        if at > cx.at {
            return Ok(None);
        }
        match timer {
            Timer::ExpireAuditRecord(slot, id) => audit::expire(view, slot, id, at),
            Timer::ExpireSteps(slot) => idempotency::expire(view, cx, slot, at),
            Timer::Expire(conversation, seq) => messages::expire(view, cx, conversation, seq, at),
            Timer::PurgeGroup(group) => ended_groups::purge(view, cx, &group, at),
            Timer::ExpireJoinRecord(of, user) => joining::expire(view, cx, &of, user, at),
            Timer::Trim(conversation) => trimming::trim(view, cx, conversation, at)?,
            Timer::PurgeReactions(conversation, seq) => {
                annotations::continue_purge(view, cx, &conversation, seq, at)
            }
            Timer::PruneDedups(of, through) => dedup::prune(view, cx, &of, through, at),
            Timer::CheckThreads(of, first, user) => {
                thread_timers::check(view, cx, (of, first, user), at)
            }
            Timer::CheckGuests(of, from) => thread_timers::check_guests(view, cx, (of, from), at),
            Timer::AddMentioned(thread) => thread_timers::add_mentioned(view, cx, &thread, at),
            Timer::ExpireRow(user, of) => thread_rows::expire_row(view, cx, (user, of), at),
            Timer::DeleteReport(report) => reports::delete(view, cx, report, at),
            Timer::File(timer) => files::run_timer(view, cx, at, timer),
            Timer::Send(user, id) => return Ok(schedule::begin(view, cx, &user, &id, at)),
            Timer::ExpireInbox(user, before) => expiry::expire(view, cx, &user, at, before),
        }
        Ok(None)
    }
}
