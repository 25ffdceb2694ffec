//! Checks schedules, expiries and dates against the clock of the test, which is always right.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use carillon_proto::v1;
use futures_util::future::try_join_all;

use crate::eventually;
use crate::harness::since_epoch;
use crate::load::{Load, is_transient};
use crate::rpc::{self, Chat};

/// The error that the cluster time may have: the default of `clock.offset_max`.
const ERROR_MS_MAX: i64 = 3_000;
/// Number of conversations of one check: enough to reach all shards of a small cluster.
const CONVERSATIONS: u32 = 16;
/// Time limit for a call with its retries, and for a due timer.
const DONE_LIMIT: Duration = Duration::from_secs(20);
const SCHEDULED: &str = "scheduled";
const EXPIRING: &str = "expiring";

/// Makes the users of each check unique.
static NEXT_USER: AtomicU32 = AtomicU32::new(0);

/// The clock of the test, since 1970.
fn now_ms() -> i64 {
    i64::try_from(since_epoch().as_millis()).unwrap_or(i64::MAX)
}

/// Repeats a call of a user while leaders change.
async fn call<Q: Clone, A>(
    chat: &Chat,
    (user, request): (&str, Q),
    method: impl AsyncFn(&mut Chat, tonic::Request<Q>) -> tonic::Result<tonic::Response<A>>,
) -> Result<A> {
    let answer = eventually(DONE_LIMIT, async || {
        match method(&mut chat.clone(), rpc::as_user(user, request.clone())).await {
            Err(status) if is_transient(status.code()) => Err(status.into()),
            answer => Ok(answer),
        }
    });
    Ok(answer.await??.into_inner())
}

async fn newest(chat: &Chat, user: &str, conversation: &str) -> Result<Vec<v1::Message>> {
    let request = (user, rpc::list_request(conversation, None));
    let page = call(chat, request, async |chat, one| {
        chat.list_messages(one).await
    });
    Ok(page.await?.messages)
}

/// A conversation with a scheduled message and one that expires.
#[derive(Debug)]
struct TimedConversation {
    user: String,
    conversation: String,
    send_at_ms: i64,
    expires_at_ms: i64,
}

impl TimedConversation {
    async fn create(chat: &Chat, after_s: u32) -> Result<Self> {
        let number = NEXT_USER.fetch_add(1, Ordering::Relaxed);
        let user = format!("timed-{number}");
        let conversation = rpc::direct_id(&user, &format!("reader-{number}"));
        let (before_ms, after_ms) = (now_ms(), i64::from(after_s) * 1_000);
        let send = v1::SendMessageRequest {
            expiry: Some(v1::Expiry {
                after_seconds: after_s,
                starts_on_read: false,
            }),
            first_attempt_ms: before_ms,
            ..rpc::send_request(&conversation, EXPIRING, rpc::text(EXPIRING))
        };
        let sent = call(chat, (&user, send), async |chat, one| {
            chat.send_message(one).await
        });
        let sent_at_ms = sent.await?.sent_at_ms;
        ensure!(
            (before_ms - ERROR_MS_MAX..=now_ms() + ERROR_MS_MAX).contains(&sent_at_ms),
            "a message of {conversation} is dated {} ms after its send",
            sent_at_ms - before_ms
        );
        let send_at_ms = now_ms() + after_ms;
        let schedule = v1::ScheduleMessageRequest {
            conversation_id: conversation.clone(),
            client_message_id: SCHEDULED.to_owned(),
            content: Some(rpc::text(SCHEDULED)),
            expiry: None,
            send_at_ms,
        };
        let request = (user.as_str(), schedule);
        call(chat, request, async |chat, one| {
            chat.schedule_message(one).await
        })
        .await?;
        Ok(Self {
            user,
            conversation,
            send_at_ms,
            expires_at_ms: sent_at_ms + after_ms,
        })
    }

    /// Whether both timers have run. An error if one ran before its time.
    async fn is_done(&self, chat: &Chat, skipped_ms: i64) -> Result<bool> {
        let messages = newest(chat, &self.user, &self.conversation).await?;
        let latest_ms = now_ms() + skipped_ms + ERROR_MS_MAX;
        let first = messages.iter().find(|message| message.seq == 1);
        let expired_ms = first.and_then(|first| Some(first.deletion()?.deleted_at_ms));
        ensure!(first.is_some(), "a message is missing: {self:?}");
        let mut scheduled = messages
            .iter()
            .filter(|message| message.client_message_id == SCHEDULED);
        let sent_ms = scheduled.next().map(|message| message.sent_at_ms);
        ensure!(scheduled.next().is_none(), "sent twice: {self:?}");
        for (what, done_ms, due_ms) in [
            ("expired", expired_ms, self.expires_at_ms),
            ("was sent", sent_ms, self.send_at_ms),
        ] {
            ensure!(
                done_ms.is_none_or(|ms| (due_ms - ERROR_MS_MAX..=latest_ms).contains(&ms)),
                "a message {what} at {done_ms:?}, but it is at most {latest_ms}: {self:?}"
            );
        }
        Ok(expired_ms.is_some() && sent_ms.is_some())
    }
}

/// Scheduled and disappearing messages in several conversations.
#[derive(Debug)]
pub struct TimedMessages(Vec<TimedConversation>);

impl TimedMessages {
    /// Creates messages that are due in `after_s`, and checks the dates that they get.
    pub async fn create(chat: &Chat, after_s: u32) -> Result<Self> {
        let all = (0..CONVERSATIONS).map(|_| TimedConversation::create(chat, after_s));
        Ok(Self(try_join_all(all).await?))
    }

    /// Checks that no timer has run before its time, and returns whether all have run. The cluster
    /// is `skipped_ms` ahead of the test, because its machines have slept.
    pub async fn check(&self, chat: &Chat, skipped_ms: i64) -> Result<bool> {
        let all = self.0.iter().map(|timers| timers.is_done(chat, skipped_ms));
        Ok(try_join_all(all).await?.into_iter().all(|is_done| is_done))
    }

    /// Waits until all timers have run, and checks them like [`TimedMessages::check`].
    pub async fn wait_done(&self, chat: &Chat, skipped_ms: i64) -> Result<()> {
        eventually(DONE_LIMIT, async || {
            match self.check(chat, skipped_ms).await {
                Ok(false) => bail!("due timers have not run"),
                checked => Ok(checked.map(drop)),
            }
        })
        .await?
    }
}

/// Checks that no conversation of the load has a date in the future. The newest messages suffice,
/// because the checker finds dates that decrease.
pub async fn check_dates(chat: &Chat, load: &Load) -> Result<()> {
    for (conversation, members) in load.conversations() {
        let member = members.first().context("no member")?;
        let messages = newest(chat, member.as_str(), conversation.as_str()).await?;
        let ahead_ms = messages
            .iter()
            .map(|message| message.sent_at_ms - now_ms())
            .max();
        ensure!(
            ahead_ms <= Some(ERROR_MS_MAX),
            "{conversation} has a message that is dated {ahead_ms:?} ms ahead"
        );
    }
    Ok(())
}
