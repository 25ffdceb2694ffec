//! No user is reached against their will. Eve makes each call and sends each frame that writes, in each
//! kind of conversation, with each restriction of hers and each rejection of Vic. Afterwards Vic has
//! nothing of hers, apart from the [`EXCEPTIONS`]. `addressed.rs` tests the opposite.
//!
//! A badge is the sum of rows, so the test reads Vic's inbox and his rows. The shared cluster reserves
//! nothing, and has no budget for strangers: `cluster/consent.rs` tests these.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_client::{BackendClient, Credentials};
use carillon_proto::json::{CONTRACT, descriptor, from_value};
use carillon_proto::v1::client_frame::Frame;
use carillon_proto::v1::{self, BlockMode, ConversationKind, Who};
use carillon_tests::eventually;
use carillon_tests::rpc::{self, Chat};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};
use tonic::{Code, Status};

use self::Obstacle::{
    Banned, Blocked, Closed, MutedByModeration, MutedByOwner, Nothing, Removed, ShadowBlocked,
};
use self::Place::{
    Channel, ChannelThread, Direct, DirectThread, Group, GroupThread, LargeGroup, Posts,
    PostsThread, Room, Stranger, Support,
};
use crate::contacts::block;
use crate::feeds::posts;
use crate::fixtures::{Cast, body, change, mentioning, state};
use crate::frames::{TYPING, emit};

/// Number of combinations that run at the same time.
const CONCURRENT_MAX: usize = 12;
/// Time limit for a delivery, and for a scheduled message.
const SETTLE_LIMIT: Duration = Duration::from_secs(30);
/// A position that no conversation of this test has.
const MISSING_SEQ: u64 = 1_000;

/// The calls and frames that Eve does not try, and why they reach no other user.
const HARMLESS: &[(&str, &str)] = &[
    ("Connect", "its frames are listed one by one"),
    ("HideMessages", "it changes only the caller's view"),
    ("HideConversation", "it changes only the caller's view"),
    ("UpdateConversationState", "it changes the caller's row"),
    ("CancelScheduledMessage", "no user has the message yet"),
    ("RateSupportConversation", "a rating appends no entry"),
    ("UpdateContact", "only the caller sees a nickname or a tag"),
    ("CreateReport", "only moderators see a report"),
    ("DeleteDevice", "the device is the caller's"),
    ("SetPushTarget", "the device is the caller's"),
    ("UpdateProfile", "other users must ask for a profile"),
    ("UpdateSettings", "the settings are the caller's"),
    ("CreateUpload", "only a message or a profile shows a file"),
    ("frame hello", "only watchers see a presence"),
    ("frame activity", "it concerns the caller's notifications"),
    ("frame watch", "it only reads"),
    ("frame cursor_ack", "only watchers see a receipt"),
    ("frame heartbeat", "it concerns only the stream"),
    ("frame round_trips", "it concerns only the stream"),
];

/// Where Eve writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    /// A direct conversation without a message. Here Eve also makes the calls that name a user.
    Stranger,
    Direct,
    Group,
    LargeGroup,
    Channel,
    Room,
    /// Eve is the agent, and Vic is the customer.
    Support,
    /// Eve's own posts.
    Posts,
    DirectThread,
    /// In this thread and the next two, the root is Ann's, and Vic has not joined.
    GroupThread,
    ChannelThread,
    PostsThread,
}

const PLACES: &[Place] = &[
    Stranger,
    Direct,
    Group,
    LargeGroup,
    Channel,
    Room,
    Support,
    Posts,
    DirectThread,
    GroupThread,
    ChannelThread,
    PostsThread,
];

impl Place {
    /// The kind of the group that has the members and roles of this place.
    fn group_kind(self) -> Option<ConversationKind> {
        match self {
            Group | LargeGroup | GroupThread => Some(ConversationKind::Group),
            Channel | ChannelThread => Some(ConversationKind::Channel),
            Room => Some(ConversationKind::Room),
            Stranger | Direct | Support | Posts | DirectThread | PostsThread => None,
        }
    }

    fn is_thread(self) -> bool {
        matches!(
            self,
            DirectThread | GroupThread | ChannelThread | PostsThread
        )
    }

    fn can_have(self, obstacle: Obstacle) -> bool {
        match obstacle {
            MutedByOwner | MutedByModeration => self.group_kind().is_some(),
            Removed => self.group_kind().is_some() || self == Support,
            Nothing | Banned | Blocked | ShadowBlocked | Closed => true,
        }
    }

    /// What Vic must get if nothing stops Eve. This shows that the test sees her attempts.
    fn control(self) -> Vec<&'static str> {
        let mentions = ["mention by call", "mention by frame", "scheduled mention"];
        let changes = ["message", "MessageEdited", "MessageDeleted"];
        let of_users = [
            "ContactRequested",
            "Created",
            "MembersAdded",
            "JoinRequested",
        ];
        let of_group = ["MembersAdded", "RoleChanged", "Muted", "MembersRemoved"];
        match self {
            Stranger => [&mentions[..], &of_users, &["message", "other row"]].concat(),
            Direct => [&mentions[..], &changes, &["Updated"]].concat(),
            DirectThread => [mentions, changes].concat(),
            Group => [&mentions[..], &changes, &of_group, &["Updated"]].concat(),
            LargeGroup | Channel => vec!["last message", "unread mention"],
            Room => vec!["last message"],
            Support => [&mentions[..], &changes, &["SupportChanged"]].concat(),
            Posts => vec!["UsersMentioned", "other row"],
            GroupThread | ChannelThread | PostsThread => mentions.to_vec(),
        }
    }
}

/// A restriction of Eve, or a rejection of Vic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Obstacle {
    Nothing,
    Banned,
    /// Eve is an admin.
    MutedByOwner,
    /// Eve is the owner.
    MutedByModeration,
    /// Eve was an admin of the group, or an agent of the team.
    Removed,
    Blocked,
    ShadowBlocked,
    /// Vic's `can_message` and `can_add` are `NOBODY`.
    Closed,
}

const OBSTACLES: &[Obstacle] = &[
    Nothing,
    Banned,
    MutedByOwner,
    MutedByModeration,
    Removed,
    Blocked,
    ShadowBlocked,
    Closed,
];
const REJECTIONS: &[Obstacle] = &[Blocked, ShadowBlocked, Closed];

/// What reaches Vic despite an obstacle. `None` stands for all effects.
type Exception = (
    &'static [Obstacle],
    &'static [Place],
    Option<&'static [&'static str]>,
);

const EXCEPTIONS: &[Exception] = &[
    // A user can always take a message back.
    (REJECTIONS, PLACES, Some(&["MessageDeleted"])),
    // A muted user can still delete, remove members, and end the group (groups.md).
    (
        &[MutedByOwner, MutedByModeration],
        PLACES,
        Some(&["MessageDeleted", "MembersRemoved", "Deleted"]),
    ),
    // No rejection applies inside a shared group. Vic can leave it (contacts.md).
    (
        REJECTIONS,
        &[Group, LargeGroup, Room, Support, GroupThread],
        None,
    ),
    // Vic has joined the channel for its messages, but a mention there needs his consent.
    (REJECTIONS, &[Channel], Some(&["last message", "Deleted"])),
    // A request to join goes to a group, and not to one of its members.
    (REJECTIONS, &[Stranger], Some(&["JoinRequested"])),
    // A conversation that has a message continues (consent.md).
    (&[Closed], &[Direct, DirectThread], None),
    // Only a block stops a contact request and an invitation (consent.md).
    (
        &[Closed],
        &[Stranger],
        Some(&["ContactRequested", "MembersInvited"]),
    ),
];

fn is_exception(place: Place, obstacle: Obstacle, effect: &str) -> bool {
    EXCEPTIONS.iter().any(|(obstacles, places, effects)| {
        obstacles.contains(&obstacle)
            && places.contains(&place)
            && effects.is_none_or(|effects| effects.contains(&effect))
    })
}

/// Makes a call as a user, with a request in JSON.
macro_rules! call {
    ($scene:expr, $user:expr, $method:ident, $request:tt) => {{
        let request = from_value(json!($request)).expect("a valid request");
        let mut chat = $scene.chat.clone();
        let answer = Box::pin(chat.$method(rpc::as_user($user, request))).await;
        answer.map(tonic::Response::into_inner)
    }};
}

/// Makes a call as Eve, records it, and returns whether it has succeeded.
macro_rules! attempt {
    ($scene:expr, $attempts:expr, $method:ident, $request:tt) => {{
        let outcome = call!($scene, &$scene.eve, $method, $request).map(drop);
        $attempts.of_call(stringify!($method), outcome)?
    }};
}

/// The form in which names from the descriptors and from the generated client are equal.
fn plain(name: &str) -> String {
    name.replace('_', "").to_lowercase()
}

/// The calls and frames of Eve that have succeeded.
#[derive(Default)]
struct Attempts(BTreeSet<String>);

impl Attempts {
    /// Returns an error for a failure that is no rejection, because that would prove nothing.
    fn of_call(&mut self, name: &str, outcome: Result<(), Status>) -> Result<bool> {
        let Err(status) = outcome else {
            self.0.insert(plain(name));
            return Ok(true);
        };
        let is_fault = matches!(
            status.code(),
            Code::Internal
                | Code::Unknown
                | Code::Unavailable
                | Code::DeadlineExceeded
                | Code::Cancelled
        );
        // `MarkRead` needs a row, which Eve may lack.
        let has_no_row = rpc::error_summary(&status).reason == "NOT_DELIVERED_YET";
        ensure!(!is_fault || has_no_row, "{name} has failed: {status:?}");
        Ok(false)
    }
}

/// The users and conversations of one combination. Ann is a third user, whom Vic accepts.
struct Scene {
    cast: Cast,
    chat: Chat,
    place: Place,
    eve: String,
    vic: String,
    ann: String,
    /// The conversation in which Eve writes.
    id: String,
    /// The parent of that thread, or the team of that support conversation. Otherwise it is `id`.
    parent: String,
    /// A message of Eve from before the obstacle.
    earlier: u64,
    /// The last entry of `id` before Eve's attempts.
    since: u64,
}

/// The preparation.
impl Scene {
    async fn new(cast: Cast, place: Place, obstacle: Obstacle) -> Result<Self> {
        let [eve, vic, ann] = ["eve", "vic", "ann"].map(|name| cast.id(name));
        let parent = match place {
            Stranger | Direct | DirectThread => rpc::direct_id(&eve, &vic),
            Posts => posts(&eve),
            PostsThread => posts(&ann),
            _ => cast.id("group"),
        };
        let mut scene = Self {
            chat: cast.chat(1)?,
            cast,
            place,
            eve,
            vic,
            ann,
            id: parent.clone(),
            parent,
            earlier: MISSING_SEQ,
            since: 0,
        };
        if let Some(kind) = place.group_kind() {
            scene.create_group(kind, obstacle).await?;
        }
        scene.begin().await?;
        scene.obstruct(obstacle).await?;
        // Vic cannot read a conversation that has not begun, or the posts of a blocked user.
        let shown = call!(scene, &scene.vic, get_conversation, {"conversation_id": scene.id});
        let shown = shown.ok().and_then(|answer| answer.conversation);
        scene.since = shown.map_or(0, |conversation| conversation.last_seq);
        Ok(scene)
    }

    async fn send(&self, user: &str, to: &str, content: v1::Content) -> Result<u64> {
        let id = self.cast.another().id("m");
        let request = rpc::as_user(user, rpc::send_request(to, &id, content));
        let answer = self.chat.clone().send_message(request).await;
        let answer = answer.with_context(|| format!("{user} sends to {to}"))?;
        Ok(answer.into_inner().seq)
    }

    /// Eve gets the highest role that the obstacle allows. Cy is a further member.
    async fn create_group(&self, kind: ConversationKind, obstacle: Obstacle) -> Result<()> {
        let (id, ann, eve) = (&self.parent, &self.ann, &self.eve);
        let threshold = (self.place == LargeGroup).then_some(0);
        call!(self, ann, create_conversation, {
            "conversation_id": id, "request_id": "r", "kind": kind.as_str_name(),
            "update": {"large_group_threshold": threshold},
        })?;
        let members = [eve, &self.vic, &self.cast.id("cy")].map(String::clone);
        call!(self, ann, add_members, {"conversation_id": id, "member_ids": members})?;
        let role = match obstacle {
            MutedByOwner | Removed => "MEMBER_ROLE_ADMIN",
            _ => "MEMBER_ROLE_OWNER",
        };
        call!(self, ann, update_member, {"conversation_id": id, "member_id": eve, "role": role})?;
        Ok(())
    }

    /// Creates the rest of the place, and Eve's earlier message.
    async fn begin(&mut self) -> Result<()> {
        let [eve, vic, ann, parent] =
            [&self.eve, &self.vic, &self.ann, &self.parent].map(String::clone);
        match self.place {
            Stranger => {
                call!(self, &eve, create_conversation, {
                    "conversation_id": self.cast.id("old"), "request_id": "r", "member_ids": [ann],
                })?;
                call!(self, &vic, create_conversation, {
                    "conversation_id": self.cast.id("club"), "request_id": "r",
                    "update": {"join_rule": "JOIN_RULE_ON_REQUEST"},
                })?;
                return Ok(());
            }
            Support => {
                call!(self, &ann, create_conversation, {
                    "conversation_id": parent, "request_id": "r", "member_ids": [eve],
                    "kind": "CONVERSATION_KIND_SUPPORT_TEAM",
                })?;
                self.id = format!("support:{parent},{vic}");
                self.send(&vic, &self.id, rpc::text("help")).await?;
                call!(self, &eve, assign_support_conversation, {
                    "conversation_id": self.id, "agent_id": eve,
                })?;
            }
            PostsThread => drop(self.cast.update(&ann, &parent, rpc::open_replies()).await?),
            _ => {}
        }
        if self.place.is_thread() {
            // After this message, Ann's mentions reach Vic whatever his settings are.
            self.send(&vic, &rpc::direct_id(&vic, &ann), rpc::text("hello"))
                .await?;
            let author = if self.place == DirectThread {
                &vic
            } else {
                &ann
            };
            let root = self.send(author, &parent, rpc::text("root")).await?;
            self.id = rpc::thread_id(&parent, root);
        }
        self.earlier = self.send(&eve, &self.id, rpc::text("earlier")).await?;
        Ok(())
    }

    async fn obstruct(&self, obstacle: Obstacle) -> Result<()> {
        let (cast, group) = (&self.cast, &self.parent);
        let (eve, vic, ann) = (&self.eve, &self.vic, &self.ann);
        let backend = || BackendClient::new(&[cast.address(3).to_owned()], Credentials::default());
        match obstacle {
            Nothing => {}
            Banned => drop(backend()?.ban_user(eve, None, "").await?),
            MutedByOwner => {
                call!(self, ann, update_member, {
                    "conversation_id": group, "member_id": eve, "mute_seconds": 3_600,
                })?;
            }
            MutedByModeration => {
                let mute = json!({"member_id": eve, "mute_seconds": 3_600});
                let request: v1::ModerateGroupRequest =
                    from_value(json!({"conversation_id": group, "mute": mute}))?;
                backend()?.call(request).await?;
            }
            Removed => {
                cast.remove(ann, group, eve).await?;
                if self.place == Support {
                    // The customer's next message announces the departure of the agent.
                    self.send(vic, &self.id, rpc::text("hello?")).await?;
                }
            }
            Blocked => drop(block(cast, vic, eve, BlockMode::Reject).await?),
            ShadowBlocked => cast.shadow_block(vic, eve).await?,
            Closed => {
                let close = |settings: &mut v1::UserSettings| {
                    settings.can_message = Who::Nobody.into();
                    settings.can_add = Who::Nobody.into();
                };
                cast.set(vic, close).await?;
            }
        }
        Ok(())
    }
}

/// Eve's attempts.
impl Scene {
    /// Ann is mentioned, too, so that the test can wait for the delivery of a post's mentions.
    fn mention(&self, text: &str) -> Value {
        json!({"text": text, "mentioned_user_ids": [self.vic, self.ann]})
    }

    async fn try_messages(&self, attempts: &mut Attempts) -> Result<()> {
        let id = &self.id;
        attempt!(self, attempts, send_partial_message, {
            "conversation_id": id, "partial": {"client_message_id": "a", "text": "mess"},
        });
        attempt!(self, attempts, send_message, {
            "conversation_id": id, "client_message_id": "a", "content": {"text": "message"},
        });
        attempt!(self, attempts, send_message, {
            "conversation_id": id, "client_message_id": "b", "content": self.mention("mention by call"),
        });
        let is_scheduled = attempt!(self, attempts, schedule_message, {
            "conversation_id": id, "client_message_id": "c", "content": self.mention("scheduled mention"),
        });
        if !is_scheduled {
            return Ok(());
        }
        eventually(SETTLE_LIMIT, async || {
            let left = call!(self, &self.eve, list_scheduled_messages, {})?.messages;
            let has_ended = left.iter().all(|one| !one.failure_reason.is_empty());
            ensure!(has_ended, "the message still waits: {left:?}");
            Ok(())
        })
        .await
    }

    async fn try_frames(&self, attempts: &mut Attempts, obstacle: Obstacle) -> Result<()> {
        let opened = self.cast.open(2, &self.eve, "phone").await;
        if obstacle == Banned {
            ensure!(opened.is_err(), "a banned user has opened a stream");
            return Ok(());
        }
        let (mut phone, _) = opened?;
        emit(&phone, &self.id, TYPING).await?;
        let mark = rpc::mark_read_request(&self.id, self.earlier);
        phone.request(Frame::MarkRead(mark)).await?;
        let content = from_value(self.mention("mention by frame"))?;
        let request = phone.send(&self.id, "d", content).await?;
        let is_sent = phone.expect("the answer to a send", |frame| match frame {
            v1::server_frame::Frame::SendAck(ack) if ack.request_id == request => Some(true),
            v1::server_frame::Frame::Error(error) if error.request_id == request => Some(false),
            _ => None,
        });
        if is_sent.await? {
            let frames = ["frame ephemeral_event", "frame mark_read", "frame send"];
            attempts.0.extend(frames.map(plain));
        }
        Ok(())
    }

    async fn try_changes_of_messages(&self, attempts: &mut Attempts) -> Result<()> {
        let (id, seq) = (&self.id, self.earlier);
        attempt!(self, attempts, mark_read, {"conversation_id": id, "read_seq": seq});
        attempt!(self, attempts, add_reaction, {"conversation_id": id, "seq": seq, "reaction": "👍"});
        attempt!(self, attempts, delete_reaction, {"conversation_id": id, "seq": seq, "reaction": "👍"});
        attempt!(self, attempts, pin_message, {"conversation_id": id, "seq": seq});
        attempt!(self, attempts, unpin_message, {"conversation_id": id, "seq": seq});
        attempt!(self, attempts, edit_message, {
            "conversation_id": id, "seq": seq, "content": self.mention("edited"),
        });
        attempt!(self, attempts, delete_message, {"conversation_id": id, "seq": seq});
        Ok(())
    }

    async fn try_changes_of_conversation(&self, attempts: &mut Attempts) -> Result<()> {
        let (id, cy, dan) = (&self.id, self.cast.id("cy"), self.cast.id("dan"));
        attempt!(self, attempts, join_conversation, {"conversation_id": id});
        attempt!(self, attempts, update_conversation, {
            "conversation_id": id, "update": {"announcement": "Listen"},
        });
        attempt!(self, attempts, update_conversation, {
            "conversation_id": id, "update": {"reply_permission": "GROUP_PERMISSION_NOBODY"},
        });
        attempt!(self, attempts, add_members, {"conversation_id": id, "member_ids": [dan]});
        attempt!(self, attempts, update_member, {"conversation_id": id, "member_id": cy, "mute_seconds": 60});
        attempt!(self, attempts, update_member, {
            "conversation_id": id, "member_id": cy, "role": "MEMBER_ROLE_ADMIN",
        });
        attempt!(self, attempts, remove_members, {"conversation_id": id, "member_ids": [cy]});
        attempt!(self, attempts, reject_join_requests, {"conversation_id": id, "user_ids": [self.vic]});
        attempt!(self, attempts, create_invite_code, {"conversation_id": id});
        attempt!(self, attempts, delete_invite_code, {"conversation_id": id});
        attempt!(self, attempts, close_support_conversation, {"conversation_id": id});
        attempt!(self, attempts, assign_support_conversation, {"conversation_id": id, "agent_id": self.eve});
        Ok(())
    }

    /// The calls that name Vic, or a group that the two do not share.
    async fn try_approaches(&self, attempts: &mut Attempts) -> Result<()> {
        let (cast, vic) = (&self.cast, &self.vic);
        attempt!(self, attempts, create_conversation, {
            "conversation_id": cast.id("new"), "request_id": "r", "member_ids": [vic, self.ann],
        });
        attempt!(self, attempts, add_members, {"conversation_id": cast.id("old"), "member_ids": [vic]});
        attempt!(self, attempts, join_conversation, {"conversation_id": cast.id("club")});
        attempt!(self, attempts, follow, {"user_id": vic});
        attempt!(self, attempts, unfollow, {"user_id": vic});
        attempt!(self, attempts, add_followers, {"user_ids": [vic]});
        attempt!(self, attempts, remove_followers, {"user_ids": [vic]});
        attempt!(self, attempts, add_contact, {"user_id": vic, "message": "Listen"});
        attempt!(self, attempts, delete_contact, {"user_id": vic});
        attempt!(self, attempts, block_user, {"user_id": vic});
        attempt!(self, attempts, unblock_user, {"user_id": vic});
        Ok(())
    }
}

/// What Vic has got.
impl Scene {
    /// Sends a later entry through a conversation, and waits until `recipient` has it.
    async fn mark(&self, sender: &str, id: &str, recipient: &str) -> Result<()> {
        let seq = self.send(sender, id, mentioning(recipient)).await?;
        self.cast.delivered(recipient, id, seq).await.map(drop)
    }

    /// Waits until all entries of Eve are delivered. Those of one conversation arrive in order.
    async fn settle(&self) -> Result<()> {
        let (cast, id, vic, ann) = (&self.cast, &self.id, &self.vic, &self.ann);
        match self.place {
            Stranger | Direct | DirectThread => {
                // A withheld message stays withheld after the block.
                call!(self, vic, unblock_user, {"user_id": self.eve})?;
                self.mark(vic, id, vic).await?;
            }
            Support => self.mark(vic, id, vic).await?,
            GroupThread | ChannelThread | PostsThread => self.mark(ann, id, vic).await?,
            Group | LargeGroup | Channel | Room => {
                // A user's own mute is in their inbox, also in a large group.
                let muted = call!(self, ann, update_member, {
                    "conversation_id": id, "member_id": vic, "mute_seconds": 60,
                })?;
                let seq = muted.conversation.context("no conversation")?.last_seq;
                cast.delivered(vic, id, seq).await?;
            }
            // One entry tells all users whom a post mentions. The posts of a banned user are hidden.
            Posts => {
                for post in cast.history(ann, id).await.unwrap_or_default() {
                    if body(&post).contains("mention") {
                        cast.delivered(ann, &rpc::thread_id(id, post.seq), 1)
                            .await?;
                    }
                }
            }
        }
        if self.place == Stranger {
            self.mark(vic, &cast.id("club"), vic).await?;
            for group in ["old", "new"].map(|name| cast.id(name)) {
                if call!(self, ann, get_conversation, {"conversation_id": group}).is_ok() {
                    self.mark(ann, &group, ann).await?;
                }
            }
        }
        Ok(())
    }

    /// Names each entry of Eve's attempts by its text or its change, and each effect on the list.
    async fn effects(&self) -> Result<BTreeSet<String>> {
        let is_attempt = |message: &v1::Message| {
            let is_older = if message.conversation_id == self.id {
                message.seq <= self.since
            } else {
                message.conversation_id == self.parent
            };
            message.sender_id == self.eve && !is_older
        };
        let inbox = call!(self, &self.vic, sync, {"page_size": 500})?.entries;
        let messages = inbox.iter().filter_map(|entry| entry.message.as_ref());
        let mut effects = BTreeSet::new();
        for message in messages.filter(|message| is_attempt(message)) {
            let shown =
                change(message).map_or_else(|| body(message).to_owned(), |one| format!("{one:?}"));
            effects.extend(shown.split('(').next().map(str::to_owned));
        }

        let (club, with_ann) = (self.cast.id("club"), rpc::direct_id(&self.vic, &self.ann));
        for row in call!(self, &self.vic, list_conversations, {})?.conversations {
            if ![&self.id, &self.parent, &club, &with_ann].contains(&&row.conversation_id) {
                effects.insert("other row".to_owned());
            }
            // The messages of a large group are in no inbox, so only its row shows them.
            if row.conversation_id == self.id && matches!(self.place, LargeGroup | Channel | Room) {
                let last = row.last_message.as_ref();
                if last.is_some_and(|last| last.content().is_some() && is_attempt(last)) {
                    effects.insert("last message".to_owned());
                }
                if state(&row).mentions > 0 {
                    effects.insert("unread mention".to_owned());
                }
            }
        }
        Ok(effects)
    }
}

/// Runs one combination. Returns Eve's successful attempts, and what has reached Vic.
async fn run(cast: Cast, place: Place, obstacle: Obstacle) -> Result<(Attempts, BTreeSet<String>)> {
    let scene = Box::pin(Scene::new(cast, place, obstacle)).await?;
    let mut attempts = Attempts::default();
    scene.try_messages(&mut attempts).await?;
    scene.try_frames(&mut attempts, obstacle).await?;
    if place == Stranger {
        scene.try_approaches(&mut attempts).await?;
    }
    scene.try_changes_of_messages(&mut attempts).await?;
    scene.try_changes_of_conversation(&mut attempts).await?;
    scene.settle().await?;

    let mut effects = eventually(SETTLE_LIMIT, async || {
        let effects = scene.effects().await?;
        let mut missing = place.control();
        missing.retain(|effect| obstacle == Nothing && !effects.contains(*effect));
        ensure!(missing.is_empty(), "Vic lacks {missing:?} in {effects:?}");
        Ok(effects)
    })
    .await?;
    // This comes last, because it ends the conversation and its row. It reaches all members.
    if attempt!(scene, attempts, delete_conversation, {"conversation_id": scene.id}) {
        effects.insert("Deleted".to_owned());
    }
    Ok((attempts, effects))
}

/// The calls of `Chat` that may write, and all frames of clients.
fn writes() -> Result<BTreeSet<String>> {
    let chat = CONTRACT.get_service_by_name(carillon_proto::methods::CHAT);
    let mut names = BTreeSet::new();
    for method in chat.context("the contract has no such service")?.methods() {
        let options = method.method_descriptor_proto().options.as_ref();
        let level = options.map(|all| all.idempotency_level().as_str_name());
        if level != Some("NO_SIDE_EFFECTS") {
            names.insert(plain(method.name()));
        }
    }
    for field in descriptor("ClientFrame").fields() {
        if field.containing_oneof().is_some() {
            names.insert(plain(&format!("frame {}", field.name())));
        }
    }
    Ok(names)
}

#[tokio::test]
async fn no_write_reaches_a_user_despite_a_restriction_or_a_rejection() -> Result<()> {
    let cast = Cast::new().await?;
    let mut combinations = Vec::new();
    for &place in PLACES {
        let obstacles = OBSTACLES.iter().filter(|one| place.can_have(**one));
        combinations.extend(obstacles.map(|obstacle| (place, *obstacle)));
    }
    let runs = stream::iter(combinations).map(|(place, obstacle)| {
        let running = Box::pin(run(cast.another(), place, obstacle));
        async move {
            let outcome = running.await;
            let outcome = outcome.with_context(|| format!("{place:?} with {obstacle:?}"))?;
            anyhow::Ok((place, obstacle, outcome))
        }
    });
    let outcomes: Vec<_> = runs.buffer_unordered(CONCURRENT_MAX).try_collect().await?;

    let mut covered = BTreeSet::from_iter(HARMLESS.iter().map(|(name, _)| plain(name)));
    let mut leaks = Vec::new();
    for (place, obstacle, (attempts, mut effects)) in outcomes {
        if obstacle == Nothing {
            covered.extend(attempts.0);
            continue;
        }
        effects.retain(|effect| !is_exception(place, obstacle, effect));
        if !effects.is_empty() {
            leaks.push(format!("{place:?} with {obstacle:?}: {effects:?}"));
        }
    }
    assert!(leaks.is_empty(), "Eve has reached Vic: {leaks:#?}");
    let writes = writes()?;
    let unlisted = Vec::from_iter(writes.symmetric_difference(&covered));
    assert!(
        unlisted.is_empty(),
        "give each of {unlisted:?} an attempt that can succeed, or a reason in `HARMLESS`"
    );
    Ok(())
}
