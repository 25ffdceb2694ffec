//! Each user whom a message addresses gets a badge, unless they have rejected it. Ann addresses Bob in
//! each way and in each kind of conversation. `reach.rs` tests the opposite.
//!
//! Rooms are left out, because they have no unread counts.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_proto::v1::{self, NotificationLevel};
use carillon_tests::{eventually, rpc};
use futures_util::{StreamExt as _, stream};

use self::Place::{Channel, Direct, Group, LargeGroup, Posts, Support};
use self::Way::{Mention, MentionInReply, Message, ReplyToBob, ReplyToSelf};
use crate::feeds::posts;
use crate::fixtures::{Cast, mentioning};

/// Number of combinations that run at the same time.
const CONCURRENT_MAX: usize = 16;
/// Time limit for a delivery, also of a scheduled message.
const DELIVERY_LIMIT: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Direct,
    Group,
    LargeGroup,
    Channel,
    /// Ann is the agent, and Bob is the customer.
    Support,
    Posts,
}

/// How Ann addresses Bob.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    /// A message in a conversation of these two.
    Message,
    /// A reply in the thread of Bob's message.
    ReplyToBob,
    /// A reply in the thread of her own message, in a conversation of these two.
    ReplyToSelf,
    Mention {
        with_all: bool,
    },
    /// A mention in a thread that Bob has not joined.
    MentionInReply {
        with_all: bool,
    },
}

#[derive(Clone, Copy, Debug)]
enum Transport {
    Call,
    Frame,
    Scheduled,
}

impl Way {
    fn is_reply(self) -> bool {
        matches!(self, ReplyToBob | ReplyToSelf | MentionInReply { .. })
    }

    /// For a mention, whether it also mentions all members.
    fn mention(self) -> Option<bool> {
        match self {
            Mention { with_all } | MentionInReply { with_all } => Some(with_all),
            Message | ReplyToBob | ReplyToSelf => None,
        }
    }

    fn exists_in(self, place: Place) -> bool {
        match self {
            Message => matches!(place, Direct | Support),
            ReplyToSelf => place == Direct,
            ReplyToBob | MentionInReply { .. } => place != Support,
            Mention { .. } => true,
        }
    }
}

/// Creates a conversation of two users, in which `owner` can write and `other` can reply.
async fn create(cast: &Cast, place: Place, owner: &str, other: &str) -> Result<String> {
    let id = match place {
        Direct => rpc::direct_id(owner, other),
        Posts => posts(owner),
        Group => cast.group("team", owner, &[other]).await?,
        LargeGroup => cast.large_group(owner, &[other, &cast.id("cy")]).await?,
        Channel => {
            let channel = cast.channel("news", owner).await?;
            cast.join(other, &channel).await?;
            channel
        }
        Support => {
            let team = cast.create("desk", owner, v1::ConversationKind::SupportTeam);
            let id = format!("support:{},{other}", team.await?.conversation_id);
            cast.say(other, &id, "help", "help").await?;
            let assign = v1::AssignSupportConversationRequest {
                conversation_id: id.clone(),
                agent_id: owner.to_owned(),
            };
            let assign = rpc::as_user(owner, assign);
            cast.client(1).assign_support_conversation(assign).await?;
            id
        }
    };
    if matches!(place, Channel | Posts) {
        cast.update(owner, &id, rpc::open_replies()).await?;
    }
    Ok(id)
}

async fn check(
    cast: Cast,
    (place, way, transport, level): (Place, Way, Transport, NotificationLevel),
) -> Result<()> {
    let (ann, bob) = (cast.id("ann"), cast.id("bob"));
    if level != NotificationLevel::Unspecified {
        let setting = v1::NotificationSetting {
            level: level.into(),
            until_ms: 0,
        };
        cast.set(&bob, |all| all.notifications = Some(setting))
            .await?;
    }
    let (owner, other) = if way == ReplyToBob {
        (&bob, &ann)
    } else {
        (&ann, &bob)
    };
    let mut id = create(&cast, place, owner, other).await?;
    if way.is_reply() {
        let root = cast.say(owner, &id, "root", "root").await?.seq;
        if place != Posts {
            // The root must not be the reason for the badge. Bob can read it once it is delivered.
            let read = async || Ok(cast.read(&bob, &id, root, false).await?);
            eventually(DELIVERY_LIMIT, read).await?;
        }
        id = rpc::thread_id(&id, root);
    }
    ensure!(cast.rows(&bob).await?.badge == 0, "Bob already has a badge");

    let content = match way.mention() {
        Some(mentions_all) => v1::Content {
            mentions_all,
            ..mentioning(&bob)
        },
        None => rpc::text("Sorry, at 2"),
    };
    match transport {
        Transport::Call => drop(cast.post(&ann, &id, "m", content).await?),
        Transport::Frame => {
            let (mut phone, _) = cast.open(2, &ann, "phone").await?;
            let request = phone.send(&id, "m", content).await?;
            phone.sent(request).await?;
        }
        Transport::Scheduled => {
            let due = v1::ScheduleMessageRequest {
                conversation_id: id,
                client_message_id: "m".to_owned(),
                content: Some(content),
                ..Default::default()
            };
            let due = rpc::as_user(&ann, due);
            cast.client(3).schedule_message(due).await?;
        }
    }
    eventually(DELIVERY_LIMIT, async || {
        ensure!(cast.rows(&bob).await?.badge > 0, "Bob has no badge");
        Ok(())
    })
    .await
}

#[tokio::test]
async fn each_addressed_user_gets_a_badge() -> Result<()> {
    let cast = Cast::new().await?;
    let mut ways = vec![Message, ReplyToBob, ReplyToSelf];
    for with_all in [false, true] {
        ways.extend([Mention { with_all }, MentionInReply { with_all }]);
    }
    let mut combinations = Vec::new();
    for place in [Direct, Group, LargeGroup, Channel, Support, Posts] {
        for &way in ways.iter().filter(|way| way.exists_in(place)) {
            for transport in [Transport::Call, Transport::Frame, Transport::Scheduled] {
                combinations.push((place, way, transport, NotificationLevel::Unspecified));
                if way.mention().is_some() {
                    combinations.push((place, way, transport, NotificationLevel::Mentions));
                }
            }
        }
    }
    let checks = stream::iter(combinations).map(|combination| {
        let checking = Box::pin(check(cast.another(), combination));
        async move { checking.await.with_context(|| format!("{combination:?}")) }
    });
    let outcomes: Vec<_> = checks.buffer_unordered(CONCURRENT_MAX).collect().await;
    let failures = outcomes.into_iter().filter_map(Result::err);
    let failures = Vec::from_iter(failures.map(|error| format!("{error:#}")));
    assert!(failures.is_empty(), "{failures:#?}");
    Ok(())
}
