//! What the users do. Each action also tells the ledger what it has created, and for how long.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_client::{Api, BackendClient, Credentials, text};
use carillon_proto::v1;
use carillon_tests::harness::Cluster;
use carillon_tests::push::{Answer, FakeDevice, FakeProviders, Provider};
use carillon_tests::rpc::{CALL_LIMIT, direct_id, thread_id};
use carillon_tests::session::Session;
use carillon_tests::{eventually, load};
use futures_util::future::try_join_all;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::ledger::{
    DELETED_GROUP_DAYS, FOREVER, GRACE_DAYS, HOT_DAYS, Item, Ledger, THREAD_ROW_DAYS,
};
use super::{DAY_MS, MONTH_DAYS, Scale};
use crate::archive::now_ms;
use crate::erasure::markers::MARKER;

/// The owner of all lasting groups.
pub const ANN: &str = "ann";
const BOB: &str = "bob";
/// A member of the first busy group only, who returns after each [`ABSENCE_DAYS`].
const SLEEPER: &str = "sleeper";
const ABSENCE_DAYS: u64 = 100;
const BUSY: [&str; 2] = ["busy-0", "busy-1"];
/// A group with one message a day.
pub const DIARY: &str = "diary";
/// A small and a large group with a retention of [`BRIEF_DAYS`].
const BRIEF: &str = "brief";
pub const LARGE: &str = "large";
const BRIEF_DAYS: u64 = 10;
pub const POSTS: &str = "posts:ann";
/// The slow conversations that get a message on one day.
const SLOW_MESSAGES: u64 = 3;
/// The rarer actions repeat after this many days.
const CYCLE_DAYS: u64 = 5;
const FILE: &[u8] = b"a picture";
/// Time limit of a delivery. A new leader first reads its outbox, which takes long on a slow disk.
const DELIVERY_LIMIT: Duration = Duration::from_secs(60);

pub struct Users {
    pub ledger: Ledger,
    pub providers: FakeProviders,
    /// The guests who are not erased, oldest first.
    pub guests: Vec<String>,
    /// Whether the texts of guests end with [`MARKER`].
    pub marks_guests: bool,
    pub rng: StdRng,
    scale: Scale,
    api: Api,
    backend: BackendClient,
    address: String,
    /// The present push target of Bob.
    phone: Option<FakeDevice>,
    sleeper_read_seq: u64,
}

fn resident(number: u64) -> String {
    format!("resident-{number}")
}

impl Users {
    /// Creates the lasting conversations.
    pub async fn start(cluster: &Cluster, providers: FakeProviders, scale: Scale) -> Result<Self> {
        let (seed, addresses) = (load::seed(), cluster.client_addresses());
        println!("seed {seed}");
        let mut users = Self {
            ledger: Ledger::default(),
            providers,
            guests: Vec::new(),
            marks_guests: false,
            rng: StdRng::seed_from_u64(seed),
            scale,
            api: crate::tiers::api(cluster, ANN)?,
            backend: BackendClient::new(&addresses, Credentials::default())?,
            address: addresses[0].clone(),
            phone: None,
            sleeper_read_seq: 0,
        };
        let public = json!({"join_rule": "JOIN_RULE_PUBLIC"});
        let brief = json!({"retention_days": BRIEF_DAYS, "join_rule": "JOIN_RULE_ON_REQUEST"});
        let large = json!({"retention_days": BRIEF_DAYS, "large_group_threshold": 2});
        for (id, third, update) in [
            (BUSY[0], SLEEPER, json!({})),
            (BUSY[1], "cem", public),
            (DIARY, "cem", json!({})),
            (BRIEF, "cem", brief),
            (LARGE, "cem", large),
        ] {
            users.create(id, &[ANN, BOB, third], update).await?;
        }
        users.ledger.open(POSTS, &[ANN, BOB], FOREVER);
        users.say(&[(ANN, POSTS)]).await?;
        call!(users.api(BOB)?, FollowRequest, {"user_id": ANN});
        for number in 1..scale.residents {
            let (user, mut sends) = (resident(number), Vec::new());
            for other in (0..number).map(resident) {
                let id = direct_id(&user, &other);
                users.ledger.open(&id, &[&user, &other], FOREVER);
                sends.push((user.clone(), id));
            }
            users.say(&sends).await?;
        }
        Ok(users)
    }

    /// Lets [`Self::api`] use another cluster.
    pub fn connect(&mut self, cluster: &Cluster) -> Result<()> {
        self.api = crate::tiers::api(cluster, ANN)?;
        Ok(())
    }

    pub fn api(&self, user: &str) -> Result<Api> {
        Ok(self.api.as_user(user)?)
    }

    async fn create(&mut self, id: &str, members: &[&str], update: Value) -> Result<()> {
        let retention_days = update["retention_days"].as_u64().unwrap_or(FOREVER);
        self.ledger.open(id, members, retention_days);
        call!(self.api(members[0])?, CreateConversationRequest, {
            "conversation_id": id, "name": "Group", "request_id": "r", "member_ids": members[1..],
            "update": update,
        });
        Ok(())
    }

    /// Sends a text for each sender and conversation, all at once. Its first word is unique.
    async fn say<S: AsRef<str>>(&mut self, sends: &[(S, S)]) -> Result<()> {
        let mut calls = Vec::new();
        for (sender, id) in sends {
            let (sender, id) = (sender.as_ref(), id.as_ref());
            let words: [u64; 5] = self.rng.random();
            let mut said = words.map(|word| word.to_string()).join(" ");
            if self.marks_guests && sender.starts_with("guest-") {
                said = format!("{said} {MARKER}");
            }
            let api = self.api(sender)?;
            calls.push(async move {
                let sent = api.send(id, text(said.clone())).await;
                let seq = sent.with_context(|| format!("a send to {id}"))?.seq;
                anyhow::Ok((id, seq, (sender.to_owned(), Some(said))))
            });
        }
        for (id, seq, message) in try_join_all(calls).await? {
            self.ledger.sent(id, seq);
            self.ledger.timeline(id).texts.insert(seq, message);
        }
        Ok(())
    }

    /// Sends a message of Ann that will not stay as it is.
    async fn send(&mut self, id: &str, content: Value, expiry: Value) -> Result<u64> {
        let sent = call!(self.api, SendMessageRequest, {
            "conversation_id": id, "client_message_id": format!("m{}", self.ledger.sends),
            "content": content, "expiry": expiry,
        });
        self.ledger.sent(id, sent.seq);
        Ok(sent.seq)
    }

    /// Marks a conversation as read, once its first entry is delivered.
    async fn read(&mut self, user: &str, id: &str) -> Result<u64> {
        let (api, seq) = (self.api(user)?, self.ledger.timeline(id).days.len() as u64);
        eventually(DELIVERY_LIMIT, async || Ok(api.mark_read(id, seq).await?)).await?;
        Ok(seq)
    }

    pub async fn pass_day(&mut self) -> Result<()> {
        let today = self.ledger.today;
        if today % ABSENCE_DAYS == ABSENCE_DAYS - 1 {
            self.return_after_months().await?;
        }
        match today % CYCLE_DAYS {
            0 => self.visit().await?,
            1 => self.use_group_for_a_day().await?,
            2 => self.change_messages(BRIEF, BRIEF_DAYS).await?,
            3 => self.change_messages(LARGE, BRIEF_DAYS).await?,
            _ => {
                self.set_timers().await?;
                self.discuss_old_message().await?;
            }
        }
        let daily = [DIARY, BRIEF, LARGE, POSTS];
        let mut sends = daily.map(|id| (ANN.to_owned(), id.to_owned())).to_vec();
        for id in BUSY.repeat(self.scale.busy_messages as usize) {
            let sender = if self.rng.random() { ANN } else { BOB };
            sends.push((sender.to_owned(), id.to_owned()));
        }
        for _ in 0..SLOW_MESSAGES {
            let number = self.rng.random_range(1..self.scale.residents);
            let (user, other) = (resident(number), resident(self.rng.random_range(0..number)));
            sends.push((other.clone(), direct_id(&user, &other)));
        }
        self.say(&sends).await?;
        let id = [BUSY[0], BUSY[1], DIARY, LARGE][self.rng.random_range(0..4)];
        self.read(BOB, id).await.map(drop)
    }

    /// The old entries of the inbox have expired, but the unread count is exact.
    async fn return_after_months(&mut self) -> Result<()> {
        let (api, timeline) = (self.api(SLEEPER)?, &self.ledger.timelines[BUSY[0]]);
        let inbox = call!(api, SyncRequest, {"page_size": 1});
        let kept = inbox.inbox_head - inbox.expired_through;
        let max = self.ledger.recent(timeline, HOT_DAYS) + 256;
        ensure!(
            kept <= max,
            "an inbox has {kept} entries, not at most {max}"
        );
        let expected = timeline.texts.range(self.sleeper_read_seq + 1..).count();
        let rows = api.list_conversations(0, "").await?.conversations;
        let unread = rows
            .first()
            .and_then(|row| Some(row.state.as_ref()?.unread));
        ensure!(
            unread == Some(expected as u32),
            "{unread:?} unread, not {expected}"
        );
        self.sleeper_read_seq = self.read(SLEEPER, BUSY[0]).await?;
        Ok(())
    }

    /// A new user tries many features, and never returns.
    async fn visit(&mut self) -> Result<()> {
        let guest = format!("guest-{}", self.ledger.today);
        let (api, guest) = (self.api(&guest)?, guest.as_str());
        self.guests.push(guest.to_owned());
        self.ledger.add(Item::Guest, FOREVER);
        call!(api, UpdateProfileRequest, {"update": {"name": "Guest"}});
        call!(api, UpdateSettingsRequest, {"update": {"searchable": true}});
        let target = self.providers.device(Provider::WebPush)?;
        api.call(target.request("phone")).await?;
        call!(api, FollowRequest, {"user_id": ANN});
        call!(api, UnfollowRequest, {"user_id": ANN});
        self.ledger.timeline(POSTS).outsiders += 1;

        call!(api, JoinConversationRequest, {"conversation_id": BRIEF});
        call!(self.api, RejectJoinRequestsRequest, {"conversation_id": BRIEF, "user_ids": [guest]});
        self.ledger.timeline(BRIEF).outsiders += 1;
        self.ledger.add(Item::RejectedJoin, 1);
        call!(api, JoinConversationRequest, {"conversation_id": BUSY[1]});
        let direct = direct_id(ANN, guest);
        self.ledger.open(&direct, &[ANN, guest], FOREVER);
        call!(api, AddContactRequest, {"user_id": ANN});
        self.say(&[(guest, BUSY[1]), (guest, &direct)]).await?;
        self.read(guest, BUSY[1]).await?;
        self.read(guest, &direct).await?;
        call!(api, UpdateConversationStateRequest, {"conversation_id": direct, "draft": {"text": "Hm"}});
        api.remove_members(BUSY[1], &[guest]).await?;
        self.ledger.timeline(BUSY[1]).outsiders += 1;
        self.ledger.add(Item::RejectedJoin, 1);
        self.say(&[(ANN, &direct)]).await?;
        self.replace_phone().await
    }

    /// Bob gets a new push token, and deletes a browser while it is connected.
    async fn replace_phone(&mut self) -> Result<()> {
        let (bob, phone) = (self.api(BOB)?, self.providers.device(Provider::WebPush)?);
        bob.call(phone.request("phone")).await?;
        if let Some(old) = self.phone.replace(phone) {
            old.answer(Answer::Unregistered);
        }
        let browser = format!("browser-{}", self.ledger.today);
        let (mut session, _) = Session::open(&self.address, BOB, &browser, None).await?;
        let cursor = v1::CursorAck { inbox_seq: 1 };
        session
            .push(v1::client_frame::Frame::CursorAck(cursor))
            .await?;
        session.heartbeat(1).await?;
        call!(bob, DeleteDeviceRequest, {"device_id": browser});
        Ok(())
    }

    async fn use_group_for_a_day(&mut self) -> Result<()> {
        let id = &format!("event-{}", self.ledger.today);
        let threshold = if self.rng.random() { 2 } else { 100 };
        let update = json!({"large_group_threshold": threshold});
        self.create(id, &[ANN, BOB, "cem"], update).await?;
        call!(self.api, CreateInviteCodeRequest, {"conversation_id": id});
        self.change_messages(id, DELETED_GROUP_DAYS).await?;
        self.say(&[(BOB, id.as_str()); 3]).await?;
        call!(self.api, DeleteConversationRequest, {"conversation_id": id});
        self.ledger.timeline(id).deleted_on = Some(self.ledger.today);
        Ok(())
    }

    /// Sends a file, and a message with all records that it can have. They live for `days`.
    async fn change_messages(&mut self, id: &str, days: u64) -> Result<()> {
        // A directory dates its files by the real clock, so a sweep may delete a new upload.
        let root = eventually(CALL_LIMIT, async || {
            let content =
                json!({"attachments": [{"file": {"media": {"url": self.upload(days).await?}}}]});
            self.send(id, content, Value::Null).await
        })
        .await?;
        // Ann never reads this thread. It ends with its root.
        let thread = self.reply(id, root, days).await?;
        self.ledger.timeline(&thread).deleted_on = Some(self.ledger.today + days + GRACE_DAYS);
        let content = json!({"text": "Look", "mentioned_user_ids": [BOB, "cem"]});
        let (seq, bob) = (self.send(id, content, Value::Null).await?, self.api(BOB)?);
        self.api.edit_message(id, seq, text("See")).await?;
        self.api.pin_message(id, seq).await?;
        bob.add_reaction(id, seq, "👍").await?;
        self.read(BOB, id).await?;
        call!(bob, HideMessagesRequest, {"conversation_id": id, "seqs": [seq]});
        self.ledger.add(Item::ChangedMessage, days);
        Ok(())
    }

    /// Bob replies to a message of Ann. Returns the thread, whose replies live for `days`.
    async fn reply(&mut self, parent: &str, root: u64, days: u64) -> Result<String> {
        let thread = thread_id(parent, root);
        self.ledger.open(&thread, &[ANN, BOB], days);
        self.say(&[(BOB, thread.as_str())]).await?;
        let row_days = if days == FOREVER { 0 } else { days } + THREAD_ROW_DAYS + GRACE_DAYS;
        self.ledger.add(Item::ThreadRow, row_days);
        self.ledger.add(Item::ThreadRow, row_days);
        Ok(thread)
    }

    /// A thread that lasts, while its read rows expire. After some months its root is cold.
    async fn discuss_old_message(&mut self) -> Result<()> {
        let root = 2 + self.ledger.today / CYCLE_DAYS;
        let thread = self.reply(DIARY, root, FOREVER).await?;
        // Before the row exists, a read mark would succeed and store nothing.
        eventually(DELIVERY_LIMIT, async || {
            let rows = self.api.list_conversations(0, "").await?.conversations;
            let has_row = rows.iter().any(|row| row.conversation_id == thread);
            ensure!(has_row, "Ann has no row of {thread}");
            Ok(())
        })
        .await?;
        self.read(ANN, &thread).await.map(drop)
    }

    async fn upload(&mut self, days: u64) -> Result<String> {
        // A file outlasts its last use by `media.orphan_ttl`.
        self.ledger.add(Item::File, days + 2);
        let upload = self
            .api
            .upload("a.png", "image/png", FILE.len() as u64, FILE);
        Ok(upload.await?.url)
    }

    /// Creates things that end automatically.
    async fn set_timers(&mut self) -> Result<()> {
        self.upload(0).await?;
        let expiry = json!({"after_seconds": 3_600, "starts_on_read": self.rng.random::<bool>()});
        let seq = self.send(BRIEF, json!({"text": "Psst"}), expiry).await?;
        self.ledger.add(Item::ChangedMessage, BRIEF_DAYS);
        let id = format!("day-{}", self.ledger.today);
        call!(self.api, ScheduleMessageRequest, {
            "conversation_id": BRIEF, "client_message_id": id, "content": {"text": "Later"},
            "send_at_ms": now_ms() + 2 * DAY_MS,
        });
        self.ledger.add(Item::ScheduledMessage, 2);

        // The list of reports seeks in each slot. On the slow disks, whose cache is much smaller than
        // the state, that may take longer than a call.
        if self.scale.has_restarts {
            return Ok(());
        }
        call!(self.api(BOB)?, CreateReportRequest, {
            "request_id": id, "conversation_id": BRIEF, "user_id": ANN, "seqs": [seq],
            "reason": "REPORT_REASON_SPAM",
        });
        for report in call!(self.backend, ListReportsRequest, {}).reports {
            call!(self.backend, ResolveReportRequest, {
                "report_id": report.report_id, "decision": 1, "moderator": "mo",
            });
        }
        self.ledger.add(Item::Report, MONTH_DAYS);
        Ok(())
    }
}
