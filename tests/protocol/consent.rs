//! Consent: invitations, invite codes, first messages, and what blocked users see.

use anyhow::{Context as _, Result};
use carillon_client::{Api, Client, ClientError, Range, text};
use carillon_proto::v1::ephemeral_event::Kind;
use carillon_proto::v1::list_conversations_request::Which;
use carillon_proto::v1::system_message::Change;
use carillon_proto::v1::{self, Who};
use carillon_tests::rpc;

use crate::fixtures::{Cast, body, change, state};
use crate::frames::Watcher;

fn api(cast: &Cast, user: &str) -> Result<Api> {
    Ok(Client::builder(cast.cluster.client_addresses())
        .user(user)
        .api()?)
}

/// The reason of a rejected call; empty for any other outcome.
fn reason<T>(outcome: Result<T, ClientError>) -> String {
    let error = outcome.err();
    let rejection = error.as_ref().and_then(ClientError::api_error);
    rejection.map_or_else(String::new, |rejection| rejection.reason.clone())
}

async fn choose(user: &Api, can_message: Who, can_add: Who) -> Result<v1::UserSettings> {
    let update = v1::UserSettings {
        can_message: can_message.into(),
        can_add: can_add.into(),
        ..Default::default()
    };
    let request = v1::UpdateSettingsRequest {
        update: Some(update),
    };
    user.call(request).await?.settings.context("no settings")
}

async fn invitations(user: &Api) -> Result<Vec<v1::ConversationSummary>> {
    let which = Which::Filter(v1::ConversationFilter::Invitations.into());
    let request = v1::ListConversationsRequest {
        which: Some(which),
        ..Default::default()
    };
    Ok(user.call(request).await?.conversations)
}

/// Joins a group. Returns `None` if that needs an approval.
async fn join(
    user: &Api,
    group: &str,
    code: &str,
) -> Result<Option<v1::Conversation>, ClientError> {
    let request = v1::JoinConversationRequest {
        conversation_id: group.to_owned(),
        invite_code: code.to_owned(),
        ..Default::default()
    };
    Ok(user.call(request).await?.conversation)
}

async fn create_invite_code(user: &Api, group: &str) -> Result<String, ClientError> {
    let request = v1::CreateInviteCodeRequest {
        conversation_id: group.to_owned(),
    };
    Ok(user.call(request).await?.invite_code)
}

fn add_contact(user: &str) -> v1::AddContactRequest {
    v1::AddContactRequest {
        user_id: user.to_owned(),
        message: String::new(),
    }
}

#[tokio::test]
async fn user_is_invited_when_setting_does_not_allow_adding() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| cast.id(name));
    let (as_alice, as_bob) = (api(&cast, &alice)?, api(&cast, &bob)?);
    let settings = choose(&as_bob, Who::Unspecified, Who::Contacts).await?;
    assert_eq!(
        (settings.can_message(), settings.can_add()),
        (Who::Everyone, Who::Contacts)
    );

    let group = cast.id("club");
    let request = v1::CreateConversationRequest {
        conversation_id: group.clone(),
        name: "Club".to_owned(),
        member_ids: vec![bob.clone(), carol],
        request_id: "create".to_owned(),
        ..Default::default()
    };
    for _attempt in 0..2 {
        let request = rpc::as_user(&alice, request.clone());
        let created = cast
            .chat(1)?
            .create_conversation(request)
            .await?
            .into_inner();
        assert_eq!(created.invited_ids, [bob.as_str()]);
        assert_eq!(created.conversation.context("no group")?.member_count, 2);
    }
    let entry = cast.delivered(&bob, &group, 2).await?;
    assert!(matches!(change(&entry), Some(Change::MembersInvited(_))));
    cast.say(&alice, &group, "m", "before bob").await?;
    let [row] = &invitations(&as_bob).await?[..] else {
        anyhow::bail!("bob has one invitation");
    };
    assert!(state(row).invited && row.last_message.is_none());
    let inviter = row.inviter.as_ref().context("no inviter")?;
    assert_eq!((row.name.as_str(), &inviter.user_id), ("Club", &alice));
    assert_eq!(cast.rows(&bob).await?.conversations, []);
    let shown = as_bob.get_conversation(&group).await?;
    assert_eq!((shown.inviter_id, shown.last_seq), (alice.clone(), 0));
    assert_eq!(
        reason(as_bob.list_messages(&group, Range::newest(1)).await),
        "CONVERSATION_NOT_FOUND"
    );

    let joined = join(&as_bob, &group, "").await?.context("no member")?;
    cast.delivered(&bob, &group, joined.last_seq).await?;
    assert_eq!(invitations(&as_bob).await?, []);
    assert_eq!(state(&cast.row(&bob, &group).await?).unread, 0);

    as_bob.call(add_contact(&alice)).await?;
    as_alice.call(add_contact(&bob)).await?;
    let second = as_alice.create_group(None, "", &[&bob]).await?;
    assert_eq!(second.member_count, 2, "a contact adds");
    Ok(())
}

#[tokio::test]
async fn user_who_left_is_only_invited_and_once_by_each_member() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| cast.id(name));
    let as_bob = api(&cast, &bob)?;
    let group = cast.group("club", &alice, &[&bob, &carol]).await?;
    cast.remove(&bob, &group, &bob).await?;
    for (inviter, decider) in [(&alice, &bob), (&carol, &carol)] {
        let as_inviter = api(&cast, inviter)?;
        let answer = as_inviter.add_members(&group, &[&bob]).await?;
        assert_eq!(
            (answer.added_ids, answer.invited_ids),
            (vec![], vec![bob.clone()])
        );
        let seq = answer.conversation.context("no group")?.last_seq;
        cast.delivered(&bob, &group, seq).await?;
        cast.remove(decider, &group, &bob).await?;
        let entry = cast.delivered(&bob, &group, seq + 1).await?;
        assert!(matches!(change(&entry), Some(Change::InvitationsEnded(_))));
        assert_eq!(invitations(&as_bob).await?, []);
        assert_eq!(
            reason(join(&as_bob, &group, "").await),
            "CONVERSATION_NOT_FOUND"
        );
        assert_eq!(
            reason(as_inviter.add_members(&group, &[&bob]).await),
            "QUOTA_REACHED"
        );
    }
    Ok(())
}

#[tokio::test]
async fn block_declines_earlier_invitations_of_blocked_user() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| cast.id(name));
    let as_bob = api(&cast, &bob)?;
    choose(&as_bob, Who::Unspecified, Who::Nobody).await?;
    let unwanted = cast.group("spam", &alice, &[&bob]).await?;
    let wanted = cast.group("club", &carol, &[&bob]).await?;
    for group in [&unwanted, &wanted] {
        cast.delivered(&bob, group, 2).await?;
    }
    cast.shadow_block(&bob, &alice).await?;
    cast.delivered(&bob, &unwanted, 3).await?;
    let left = invitations(&as_bob).await?;
    let left: Vec<_> = left.iter().map(|row| &row.conversation_id).collect();
    assert_eq!(left, [&wanted]);
    Ok(())
}

#[tokio::test]
async fn invited_users_do_not_see_each_other() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| cast.id(name));
    for user in [&bob, &carol] {
        choose(&api(&cast, user)?, Who::Unspecified, Who::Nobody).await?;
    }
    let named = |message: &v1::Message| match change(message) {
        Some(Change::MembersInvited(invited)) => invited.user_ids.clone(),
        Some(Change::InvitationsEnded(ended)) => ended.user_ids.clone(),
        _ => Vec::new(),
    };
    let (mut phone, _) = cast.open(3, &bob, "phone").await?;
    let group = cast.group("club", &alice, &[&bob, &carol]).await?;
    let both = [bob.as_str(), carol.as_str()];
    for seq in [2, 3] {
        if seq == 3 {
            api(&cast, &alice)?.remove_members(&group, &both).await?;
        }
        let pushed = phone.delivery().await?.message.context("no message")?;
        assert_eq!(named(&pushed), [bob.as_str()]);
        assert_eq!(
            named(&cast.delivered(&bob, &group, seq).await?),
            [bob.as_str()]
        );
        assert_eq!(named(&cast.delivered(&alice, &group, seq).await?), both);
    }
    Ok(())
}

#[tokio::test]
async fn blocked_inviter_sees_an_invitation_that_is_never_made() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| cast.id(name));
    let (as_alice, as_bob) = (api(&cast, &alice)?, api(&cast, &bob)?);
    cast.shadow_block(&bob, &alice).await?;
    let group = cast.group("club", &alice, &[&carol]).await?;
    let answer = as_alice.add_members(&group, &[&bob]).await?;
    assert_eq!(
        (answer.added_ids, answer.invited_ids),
        (vec![], vec![bob.clone()])
    );
    let request = v1::ListInvitationsRequest {
        conversation_id: group.clone(),
        ..Default::default()
    };
    let listed = as_alice.call(request).await?.invitations;
    assert_eq!(
        listed
            .iter()
            .map(|invitation| &invitation.user_id)
            .collect::<Vec<_>>(),
        [&bob]
    );
    assert_eq!(
        reason(join(&as_bob, &group, "").await),
        "CONVERSATION_NOT_FOUND"
    );

    // Entries arrive in order, so the invitation would precede this one.
    cast.add(&carol, &group, &bob).await?;
    let inbox = cast.inbox(&bob, 1).await?;
    let seqs = inbox
        .iter()
        .filter_map(|entry| Some(entry.message.as_ref()?.seq));
    assert_eq!(seqs.collect::<Vec<_>>(), [3]);
    Ok(())
}

#[tokio::test]
async fn invite_code_lets_users_in_until_it_is_replaced() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| cast.id(name));
    let (as_alice, as_bob, as_carol) =
        (api(&cast, &alice)?, api(&cast, &bob)?, api(&cast, &carol)?);
    let group = cast.group("club", &alice, &[]).await?;
    let code = create_invite_code(&as_alice, &group).await?;
    assert!(join(&as_bob, &group, &code).await?.is_some());
    assert_eq!(as_bob.get_conversation(&group).await?.invite_code, code);
    assert_eq!(
        reason(create_invite_code(&as_bob, &group).await),
        "INSUFFICIENT_ROLE"
    );
    let admins_add = v1::ConversationUpdate {
        add_members_permission: v1::GroupPermission::Admins.into(),
        ..Default::default()
    };
    cast.update(&alice, &group, admins_add).await?;
    assert_eq!(as_bob.get_conversation(&group).await?.invite_code, "");

    let not_found = "CONVERSATION_NOT_FOUND";
    cast.remove(&alice, &group, &bob).await?;
    assert_eq!(reason(join(&as_bob, &group, &code).await), not_found);
    let second = create_invite_code(&as_alice, &group).await?;
    assert_eq!(reason(join(&as_carol, &group, &code).await), not_found);
    let request = v1::DeleteInviteCodeRequest {
        conversation_id: group.clone(),
    };
    as_alice.call(request).await?;
    assert_eq!(reason(join(&as_carol, &group, &second).await), not_found);
    Ok(())
}

#[tokio::test]
async fn first_message_needs_consent_of_recipient() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let (as_alice, as_bob) = (api(&cast, &alice)?, api(&cast, &bob)?);
    choose(&as_bob, Who::Contacts, Who::Unspecified).await?;
    assert_eq!(
        reason(as_alice.send(&direct, text("x")).await),
        "NOT_A_CONTACT"
    );
    let (mut phone, _) = cast.open(1, &alice, "phone").await?;
    let mut requests = Vec::new();
    for id in ["1", "2", "3"] {
        requests.push(phone.send(&direct, id, rpc::text(id)).await?);
    }
    for request in requests {
        assert_eq!(phone.rejected(request).await?.reason, "NOT_A_CONTACT");
    }
    as_bob.call(add_contact(&alice)).await?;
    phone.say(&direct, "4", "hello").await?;
    choose(&as_bob, Who::Nobody, Who::Unspecified).await?;
    as_alice
        .send(&direct, text("conversations continue"))
        .await?;
    Ok(())
}

#[tokio::test]
async fn sends_of_a_stream_keep_their_order_when_both_users_begin_at_once() -> Result<()> {
    const SENDS: usize = 100;
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let mut streams = [
        cast.open(1, &alice, "phone").await?.0,
        cast.open(2, &bob, "phone").await?.0,
    ];
    let texts: Vec<String> = (0..SENDS).map(|number| number.to_string()).collect();
    let mut last = [0; 2];
    for text in &texts {
        for (stream, last) in streams.iter_mut().zip(&mut last) {
            *last = stream.send(&direct, text, rpc::text(text)).await?;
        }
    }
    for (stream, last) in streams.iter_mut().zip(last) {
        stream.sent(last).await?;
    }
    let history = cast.history(&alice, &direct).await?;
    for sender in [&alice, &bob] {
        let sent = history
            .iter()
            .filter(|message| message.sender_id == *sender);
        assert_eq!(sent.map(body).collect::<Vec<_>>(), texts);
    }
    Ok(())
}

#[tokio::test]
async fn blocked_user_sees_no_status_and_no_read_position() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let carol = cast.id("carol");
    let (as_alice, as_bob, as_carol) =
        (api(&cast, &alice)?, api(&cast, &bob)?, api(&cast, &carol)?);
    let update = v1::ProfileUpdate {
        status: Some(v1::UserStatus {
            text: "Secret".to_owned(),
            until_ms: 0,
        }),
        ..Default::default()
    };
    let request = v1::UpdateProfileRequest {
        update: Some(update),
    };
    as_bob.call(request).await?;
    let group = cast.group("club", &alice, &[&bob, &carol]).await?;
    for conversation in [&direct, &group] {
        let seq = cast.say(&bob, conversation, "m", "hello").await?.seq;
        for user in [&alice, &bob, &carol]
            .into_iter()
            .take(if conversation == &direct { 2 } else { 3 })
        {
            cast.delivered(user, conversation, seq).await?;
        }
    }
    cast.read(&bob, &direct, 1, false).await?;
    cast.shadow_block(&bob, &alice).await?;

    let presence = v1::GetPresenceRequest {
        user_ids: vec![bob.clone()],
    };
    let search = v1::SearchConversationsRequest {
        query: "bob".to_owned(),
        ..Default::default()
    };
    let answers = [
        format!("{:?}", as_alice.get_profiles(&[&bob]).await?),
        format!("{:?}", as_alice.call(presence).await?),
        format!(
            "{:?}",
            as_alice.list_messages(&group, Range::newest(9)).await?
        ),
        format!("{:?}", as_alice.call(search).await?),
        format!("{:?}", cast.rows(&alice).await?),
    ];
    for answer in answers {
        assert!(
            answer.contains(&bob) && !answer.contains("Secret"),
            "{answer}"
        );
    }
    assert!(format!("{:?}", as_carol.get_profiles(&[&bob]).await?).contains("Secret"));

    let mut blocked = Watcher::open(&cast, 1, &alice, &group).await?;
    let mut other = Watcher::open(&cast, 1, &carol, &group).await?;
    cast.read(&bob, &group, 2, false).await?;
    assert_eq!(other.event().await?, (bob.clone(), Kind::ReadSeq(2)));
    cast.read(&carol, &group, 1, false).await?;
    assert_eq!(blocked.event().await?, (carol.clone(), Kind::ReadSeq(1)));

    let seen = async |reader: &str, conversation: &str| {
        let request = v1::ListReceiptsRequest {
            conversation_id: conversation.to_owned(),
            ..Default::default()
        };
        let page = cast
            .chat(1)?
            .list_receipts(rpc::as_user(reader, request))
            .await?
            .into_inner();
        let of_bob = page
            .receipts
            .iter()
            .find(|receipt| receipt.user_id == bob)
            .context("no bob")?;
        anyhow::Ok((of_bob.read_seq.max(of_bob.delivered_seq), page.read_count))
    };
    assert_eq!(seen(&alice, &direct).await?, (0, 0));
    assert_eq!(seen(&alice, &group).await?, (0, 0));
    assert_eq!(seen(&carol, &group).await?, (2, 1));
    let unblock = v1::UnblockUserRequest {
        user_id: alice.clone(),
    };
    as_bob.call(unblock).await?;
    assert_eq!(seen(&alice, &group).await?, (2, 1));
    Ok(())
}
