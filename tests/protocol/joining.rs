//! Users who join groups, and channels with their feed.

use anyhow::{Context as _, Result};
use carillon_proto::v1;
use carillon_tests::rpc;
use tonic::Code;

use crate::fixtures::{Cast, body, change};

impl Cast {
    /// Returns the texts of a user's feed, and reads it in pages of `page_size`.
    pub async fn feed(&self, user: &str, page_size: u32, with_inbox: bool) -> Result<Vec<String>> {
        let (mut said, mut page_token) = (Vec::new(), String::new());
        loop {
            let request = v1::ListFeedRequest {
                page_size,
                page_token,
                with_inbox,
                ..Default::default()
            };
            let page = self.chat(3)?.list_feed(rpc::as_user(user, request)).await?;
            let page = page.into_inner();
            assert!(page.messages.len() <= page_size as usize);
            said.extend(page.messages.iter().map(|message| body(message).to_owned()));
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return Ok(said);
            }
        }
    }
}

#[tokio::test]
async fn join_requests_can_be_approved_or_rejected() -> Result<()> {
    let cast = Cast::new().await?;
    let [owner, bob, carol] = ["owner", "bob", "carol"].map(|name| cast.id(name));
    let group = cast.group("club", &owner, &[]).await?;
    let closed = cast
        .join(&bob, &group)
        .await
        .expect_err("the group is invite-only");
    assert_eq!(rpc::error_summary(&closed).reason, "CONVERSATION_NOT_FOUND");
    let request = v1::UpdateConversationRequest {
        conversation_id: group.clone(),
        update: Some(v1::ConversationUpdate {
            join_rule: v1::JoinRule::OnRequest.into(),
            ..Default::default()
        }),
    };
    let mut chat = cast.chat(1)?;
    chat.update_conversation(rpc::as_user(&owner, request))
        .await?;
    for user in [&bob, &carol] {
        assert!(
            cast.join(user, &group).await?.is_none(),
            "the join request waits"
        );
    }
    let request = |page_token| v1::ListJoinRequestsRequest {
        conversation_id: group.clone(),
        page_size: 1,
        page_token,
    };
    let first = chat.list_join_requests(rpc::as_user(&owner, request(String::new())));
    let first = first.await?.into_inner();
    let second = chat.list_join_requests(rpc::as_user(&owner, request(first.next_page_token)));
    let second = second.await?.into_inner();
    assert_eq!(second.next_page_token, "");
    let waiting = [&first.requests, &second.requests].map(|page| page[0].user_id.as_str());
    assert_eq!(waiting, [bob.as_str(), &carol]);
    assert_eq!(first.requests[0].message, "it is me");
    let outsider = chat.list_join_requests(rpc::as_user(&bob, request(String::new())));
    let outsider = outsider.await.expect_err("bob is not a member");
    assert_eq!(
        rpc::error_summary(&outsider).reason,
        "CONVERSATION_NOT_FOUND"
    );

    let request = v1::RejectJoinRequestsRequest {
        conversation_id: group.clone(),
        user_ids: vec![carol.clone()],
    };
    let rejected = chat.reject_join_requests(rpc::as_user(&owner, request));
    assert_eq!(rejected.await?.into_inner().rejected_ids, [carol.as_str()]);
    let rejected = cast
        .join(&carol, &group)
        .await
        .expect_err("the request was rejected today");
    assert_eq!(
        (
            rejected.code(),
            rpc::error_summary(&rejected).reason.as_str()
        ),
        (Code::PermissionDenied, "JOIN_REQUEST_REJECTED")
    );
    let request = v1::AddMembersRequest {
        conversation_id: group.clone(),
        member_ids: vec![bob.clone()],
    };
    chat.add_members(rpc::as_user(&owner, request)).await?;
    let joined = cast
        .join(&bob, &group)
        .await?
        .context("bob is a member already")?;
    assert_eq!((joined.member_count, joined.join_requests), (2, 0));
    let told = cast.history(&owner, &group).await?;
    let asks = told
        .iter()
        .filter_map(change)
        .filter_map(|change| match change {
            v1::system_message::Change::JoinRequested(asked) => Some(asked.actor_id.as_str()),
            _ => None,
        });
    assert_eq!(asks.collect::<Vec<_>>(), [bob.as_str(), &carol]);
    Ok(())
}

#[tokio::test]
async fn feed_lists_newest_messages_of_all_channels() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob, reader] = ["alice", "bob", "reader"].map(|name| cast.id(name));
    let news = cast
        .create("news", &alice, v1::ConversationKind::Channel)
        .await?;
    let sports = cast
        .create("sports", &bob, v1::ConversationKind::Channel)
        .await?;
    assert!(news.large && news.send_permission() == v1::GroupPermission::Admins);
    let [news, sports] = [news, sports].map(|channel| channel.conversation_id);
    for channel in [&news, &sports] {
        assert!(cast.join(&reader, channel).await?.is_some());
    }
    let rejected = cast.say(&reader, &news, "m1", "me too").await;
    assert!(rejected.is_err(), "readers cannot send to a channel");
    let group = cast.group("team", &reader, &[&alice]).await?;
    cast.say(&alice, &group, "m1", "not in the feed").await?;
    let mut expected = Vec::new();
    for number in 0..12 {
        let (owner, channel) = match number % 3 {
            0 => (&bob, &sports),
            _ => (&alice, &news),
        };
        let text = format!("number {number}");
        cast.say(owner, channel, &text.replace(' ', "-"), &text)
            .await?;
        expected.insert(0, text);
    }
    let deleted = v1::DeleteMessageRequest {
        conversation_id: news.clone(),
        seq: cast
            .history(&alice, &news)
            .await?
            .last()
            .context("one")?
            .seq,
    };
    let mut chat = cast.chat(1)?;
    chat.delete_message(rpc::as_user(&alice, deleted)).await?;
    expected.retain(|text| text != "number 11");
    // The reader's rows know that the channels are large once the system messages of joining are
    // delivered.
    cast.inbox(&reader, 2).await?;
    assert_eq!(cast.feed(&reader, 500, false).await?, expected);
    assert_eq!(cast.feed(&reader, 2, false).await?, expected);
    let nobody = cast.id("nobody");
    assert!(cast.feed(&nobody, 500, false).await?.is_empty());
    assert!(cast.feed(&nobody, 500, true).await?.is_empty());
    // The home timeline also has the messages of groups, in the same order.
    cast.say(&alice, &group, "m2", "for all").await?;
    // The creation of the group, two joins, and two messages.
    cast.inbox(&reader, 5).await?;
    expected.insert(0, "for all".to_owned());
    expected.push("not in the feed".to_owned());
    for page_size in [500, 2, 1] {
        let home = cast.feed(&reader, page_size, true).await?;
        assert_eq!(home, expected, "in pages of {page_size}");
    }
    Ok(())
}
