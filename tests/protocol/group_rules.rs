//! Grants and sanctions, slow mode, the rules of groups, and `ModerateGroup`.

use anyhow::{Context as _, Result};
use carillon_client::{BackendClient, Credentials};
use carillon_proto::v1::ephemeral_event::Kind;
use carillon_proto::v1::moderate_group_request::Action;
use carillon_proto::v1::server_frame::Frame;
use carillon_proto::v1::system_message::Change;
use carillon_proto::v1::{self, GroupPermission};
use carillon_tests::rpc;
use tonic::{Code, Status};

use crate::fixtures::{Cast, change};
use crate::frames::{Watcher, emit};

fn backend(cast: &Cast) -> Result<BackendClient> {
    let endpoints = [cast.address(1).to_owned()];
    Ok(BackendClient::new(&endpoints, Credentials::default())?)
}

fn assert_forbidden<T: std::fmt::Debug>(outcome: Result<T, Status>) {
    rpc::assert_rejected(outcome, Code::PermissionDenied, "INSUFFICIENT_ROLE");
}

fn assert_not_found<T: std::fmt::Debug>(outcome: Result<T, Status>) {
    rpc::assert_rejected(outcome, Code::NotFound, "CONVERSATION_NOT_FOUND");
}

/// Whether anything in a value names the user.
fn names(value: &impl std::fmt::Debug, user: &str) -> bool {
    format!("{value:?}").contains(user)
}

fn hidden_members() -> v1::ConversationUpdate {
    v1::ConversationUpdate {
        list_members_permission: GroupPermission::Admins.into(),
        ..Default::default()
    }
}

impl Cast {
    /// Invites a user, who does not let others add them.
    async fn invite_stranger(&self, actor: &str, group: &str, user: &str) -> Result<(), Status> {
        let update = v1::UserSettings {
            can_add: v1::Who::Nobody.into(),
            ..Default::default()
        };
        let request = v1::UpdateSettingsRequest {
            update: Some(update),
        };
        self.client(1)
            .update_settings(rpc::as_user(user, request))
            .await?;
        self.add(actor, group, user).await
    }

    async fn add_admin(&self, owner: &str, group: &str, user: &str) -> Result<()> {
        self.add(owner, group, user).await?;
        let role = v1::MemberRole::Admin.into();
        let request = v1::UpdateMemberRequest {
            conversation_id: group.to_owned(),
            member_id: user.to_owned(),
            change: Some(v1::update_member_request::Change::Role(role)),
        };
        self.client(1)
            .update_member(rpc::as_user(owner, request))
            .await?;
        Ok(())
    }
}

#[tokio::test]
async fn second_account_of_removed_or_banned_agent_cannot_join_support_team() -> Result<()> {
    let cast = Cast::new().await?;
    let [lead, agent, eve, mallory] = ["lead", "agent", "eve", "mallory"].map(|name| cast.id(name));
    let [second, third] = ["second", "third"].map(|name| cast.id(name));
    let team = cast.create("desk", &lead, v1::ConversationKind::SupportTeam);
    let team = team.await?.conversation_id;
    cast.add(&lead, &team, &agent).await?;
    assert_forbidden(cast.invite_stranger(&agent, &team, &second).await);
    for (admin, account) in [(&eve, &second), (&mallory, &third)] {
        cast.add_admin(&lead, &team, admin).await?;
        cast.invite_stranger(admin, &team, account).await?;
    }
    let request = v1::CreateInviteCodeRequest {
        conversation_id: team.clone(),
    };
    let mut chat = cast.client(1);
    let created = chat
        .create_invite_code(rpc::as_user(&mallory, request))
        .await?;
    let invite_code = created.into_inner().invite_code;
    let request = v1::GetConversationRequest {
        conversation_id: team.clone(),
        preview: false,
    };
    let shown = chat.get_conversation(rpc::as_user(&eve, request)).await?;
    assert!(!names(shown.get_ref(), &invite_code), "{shown:?}");

    cast.remove(&lead, &team, &eve).await?;
    assert_not_found(cast.join(&second, &team).await);

    let ban = v1::BanUserRequest {
        user_id: mallory,
        ..Default::default()
    };
    backend(&cast)?.call(ban).await?;
    let request = v1::JoinConversationRequest {
        conversation_id: team.clone(),
        invite_code,
        ..Default::default()
    };
    assert_not_found(chat.join_conversation(rpc::as_user(&second, request)).await);
    assert_not_found(cast.join(&third, &team).await);
    Ok(())
}

#[tokio::test]
async fn only_moderator_lifts_ban_from_group() -> Result<()> {
    const BAN_SECONDS: u32 = 30 * 24 * 60 * 60;
    let cast = Cast::new().await?;
    let [alice, bob, eve] = ["alice", "bob", "eve"].map(|name| cast.id(name));
    let group = cast.group("club", &alice, &[&bob, &eve]).await?;
    let public = v1::ConversationUpdate {
        join_rule: v1::JoinRule::Public.into(),
        ..Default::default()
    };
    let created_at_ms = cast.update(&alice, &group, public).await?.created_at_ms;
    let request = v1::RemoveMembersRequest {
        conversation_id: group.clone(),
        member_ids: vec![eve.clone()],
        ban_seconds: BAN_SECONDS,
    };
    cast.client(1)
        .remove_members(rpc::as_user(&alice, request))
        .await?;
    let joined = cast.join(&eve, &group).await;
    let status = rpc::assert_rejected(joined, Code::PermissionDenied, "JOIN_REQUEST_REJECTED");
    let until_ms: i64 = rpc::error_metadata(&status, "until_ms").parse()?;
    let off_ms = until_ms - created_at_ms - i64::from(BAN_SECONDS) * 1_000;
    assert!(off_ms.abs() < 600_000, "{status:?}");
    assert_forbidden(cast.add(&bob, &group, &eve).await);
    cast.add(&alice, &group, &eve).await?;
    cast.say(&eve, &group, "m", "back again").await?;
    Ok(())
}

#[tokio::test]
async fn slow_mode_stores_one_of_two_messages_through_two_nodes() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, eve] = ["alice", "eve"].map(|name| cast.id(name));
    let group = cast.group("club", &alice, &[&eve]).await?;
    let rules = v1::ConversationUpdate {
        slow_mode_s: Some(3_600),
        mention_all_permission: GroupPermission::Admins.into(),
        ..Default::default()
    };
    assert_eq!(
        cast.update(&alice, &group, rules.clone())
            .await?
            .slow_mode_s,
        3_600
    );
    let entry = cast.delivered(&eve, &group, 2).await?;
    let Some(Change::Updated(updated)) = change(&entry) else {
        anyhow::bail!("the entry reports no new rules: {entry:?}");
    };
    assert_eq!(updated.update, Some(rules));

    let (mut phone, _) = cast.open(1, &eve, "phone").await?;
    let (mut laptop, _) = cast.open(2, &eve, "laptop").await?;
    phone.send(&group, "phone", rpc::text("spam")).await?;
    laptop.send(&group, "laptop", rpc::text("spam")).await?;
    let (mut stored, mut errors) = (Vec::new(), Vec::new());
    for (id, session) in [("phone", &mut phone), ("laptop", &mut laptop)] {
        let answer = session.expect("the answer to a send", |frame| match frame {
            Frame::SendAck(ack) => Some(Ok(ack.seq)),
            Frame::Error(error) => Some(Err(error.clone())),
            _ => None,
        });
        match answer.await? {
            Ok(seq) => stored.push((id, seq)),
            Err(error) => errors.push(error),
        }
    }
    let ([(id, seq)], [error]) = (&stored[..], &errors[..]) else {
        anyhow::bail!("stored {stored:?}, rejected {errors:?}");
    };
    assert_eq!(
        (error.reason.as_str(), error.retry_delay_ms),
        ("SLOW_MODE", None)
    );
    assert!(error.metadata.contains_key("until_ms"), "{error:?}");
    assert_eq!(cast.post(&eve, &group, id, rpc::text("spam")).await?, *seq);
    cast.edit(&eve, &group, *seq, "edits are exempt").await?;

    let to_all = v1::Content {
        mentions_all: true,
        ..rpc::text("look")
    };
    let edit = v1::EditMessageRequest {
        conversation_id: group.clone(),
        seq: *seq,
        content: Some(to_all.clone()),
    };
    assert_forbidden(cast.client(1).edit_message(rpc::as_user(&eve, edit)).await);
    for id in ["1", "2"] {
        cast.post(&alice, &group, id, to_all.clone()).await?;
    }
    Ok(())
}

#[tokio::test]
async fn member_learns_no_silent_member_when_group_hides_them() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, eve, first, later] = ["alice", "eve", "first", "later"].map(|name| cast.id(name));
    let group = cast.group("club", &alice, &[&eve, &first]).await?;
    cast.update(&alice, &group, hidden_members()).await?;
    let seq = cast.post(&alice, &group, "m", rpc::text("hello")).await?;
    for user in [&eve, &first] {
        cast.delivered(user, &group, seq).await?;
    }
    cast.react(&first, &group, seq, "👍").await?;

    let mut chat = cast.client(1);
    let members = v1::ListMembersRequest {
        conversation_id: group.clone(),
        ..Default::default()
    };
    assert_forbidden(chat.list_members(rpc::as_user(&eve, members.clone())).await);
    let listed = chat.list_members(rpc::as_user(&alice, members)).await?;
    assert!(names(listed.get_ref(), &first));
    let receipts = v1::ListReceiptsRequest {
        conversation_id: group.clone(),
        ..Default::default()
    };
    assert_forbidden(chat.list_receipts(rpc::as_user(&eve, receipts)).await);
    let reactions = v1::ListReactionsRequest {
        conversation_id: group.clone(),
        seq,
        reaction: "👍".to_owned(),
        ..Default::default()
    };
    assert_forbidden(chat.list_reactions(rpc::as_user(&eve, reactions)).await);
    assert_forbidden(cast.add(&eve, &group, &first).await);

    // The owner's typing follows the receipt.
    let mut of_eve = Watcher::open(&cast, 1, &eve, &group).await?;
    let mut of_alice = Watcher::open(&cast, 2, &alice, &group).await?;
    cast.read(&first, &group, seq, false).await?;
    assert_eq!(of_alice.event().await?, (first.clone(), Kind::ReadSeq(seq)));
    emit(
        &of_alice.session,
        &group,
        Kind::Typing(v1::Typing::default()),
    )
    .await?;
    assert_eq!(of_eve.event().await?.0, alice);

    let (mut phone, _) = cast.open(3, &eve, "phone").await?;
    cast.add(&alice, &group, &later).await?;
    let pushed = phone.delivery().await?.message.context("no message")?;
    assert!(
        pushed.seq == seq + 1 && !names(&pushed, &later),
        "{pushed:?}"
    );
    for user in [&alice, &later] {
        assert!(names(&cast.delivered(user, &group, seq + 1).await?, &later));
    }
    let seen = (
        cast.inbox(&eve, seq + 1).await?,
        cast.history(&eve, &group).await?,
    );
    assert!(!names(&seen, &first) && !names(&seen, &later), "{seen:?}");
    Ok(())
}

#[tokio::test]
async fn member_learns_no_new_member_of_channel_that_hides_them() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, eve, later] = ["alice", "eve", "later"].map(|name| cast.id(name));
    let channel = cast.channel("news", &alice).await?;
    cast.update(&alice, &channel, hidden_members()).await?;
    let end = cast
        .join(&eve, &channel)
        .await?
        .context("no member")?
        .last_seq;
    cast.delivered(&eve, &channel, end).await?;
    let (mut phone, _) = cast.open(1, &eve, "phone").await?;
    let head = phone.expect("the head of the timeline", |frame| match frame {
        Frame::TimelineHead(head) if head.conversation_id == channel => Some(()),
        _ => None,
    });
    head.await?;
    cast.join(&later, &channel).await?;
    let pushed = phone.expect("the entry about the new member", |frame| match frame {
        Frame::TimelineMessage(message) if message.seq > end => Some(message.clone()),
        _ => None,
    });
    let pushed = pushed.await?;
    assert!(matches!(change(&pushed), Some(Change::MembersAdded(_))));
    assert!(!names(&pushed, &later), "{pushed:?}");
    Ok(())
}

#[tokio::test]
async fn moderator_changes_group_without_being_a_member() -> Result<()> {
    let cast = Cast::new().await?;
    let [eve, bob] = ["eve", "bob"].map(|name| cast.id(name));
    let group = cast.group("club", &eve, &[&bob]).await?;
    let moderator = backend(&cast)?;
    let request = |action| v1::ModerateGroupRequest {
        conversation_id: group.clone(),
        action: Some(action),
    };
    let mute = v1::MemberMute {
        member_id: eve.clone(),
        mute_seconds: 600,
    };
    moderator.call(request(Action::Mute(mute))).await?;
    let sent = cast.post(&eve, &group, "m", rpc::text("spam")).await;
    rpc::assert_rejected(sent, Code::PermissionDenied, "MUTED");
    moderator
        .call(request(Action::NewOwnerId(bob.clone())))
        .await?;
    moderator.call(request(Action::SlowModeS(30))).await?;
    let removal = v1::MemberRemoval {
        member_id: eve.clone(),
        ban_seconds: 0,
    };
    moderator.call(request(Action::Remove(removal))).await?;
    assert_not_found(cast.post(&eve, &group, "m", rpc::text("spam")).await);
    moderator.call(request(Action::DeleteGroup(true))).await?;

    // The mute, two new roles, slow mode, the removal and the deletion.
    for seq in 2..=7 {
        let entry = cast.delivered(&bob, &group, seq).await?;
        assert!(
            change(&entry).is_some() && entry.sender_id.is_empty(),
            "{entry:?}"
        );
    }
    assert_not_found(cast.post(&bob, &group, "m", rpc::text("hello?")).await);
    Ok(())
}
