//! A conversation that the caller may not see answers as if it did not exist.

use anyhow::Result;
use carillon_proto::v1;
use carillon_tests::rpc;
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use crate::fixtures::{Cast, newest};
use crate::frames::watch;

/// Makes each call that names a conversation, and returns its name and outcome.
async fn outcomes(
    cast: &Cast,
    user: &str,
    id: &str,
) -> Result<Vec<(&'static str, Result<(), Status>)>> {
    let other = cast.id("other");
    let renamed = v1::ConversationUpdate {
        name: Some("Mine".to_owned()),
        ..Default::default()
    };
    let mut all = vec![
        (
            "send",
            cast.post(user, id, "m", rpc::text("x")).await.map(drop),
        ),
        ("list", cast.page(user, newest(id)).await.map(drop)),
        ("edit", cast.edit(user, id, 2, "x").await.map(drop)),
        ("delete", cast.delete(user, id, 2).await.map(drop)),
        ("react", cast.react(user, id, 2, "👍").await.map(drop)),
        ("unreact", cast.unreact(user, id, 2, "👍").await.map(drop)),
        ("pin", cast.pin(user, id, 2).await.map(drop)),
        ("hide", cast.hide(user, id, &[2]).await),
        ("hide conversation", cast.hide_conversation(user, id).await),
        ("read", cast.read(user, id, 2, false).await),
        ("update", cast.update(user, id, renamed).await.map(drop)),
        ("add", cast.add(user, id, &other).await),
        ("remove", cast.remove(user, id, &other).await),
    ];
    let mut chat = cast.chat(2)?;
    macro_rules! call {
        ($method:ident, $request:ident $(, $field:ident: $value:expr)*) => {
            let mut request = v1::$request::default();
            id.clone_into(&mut request.conversation_id);
            $(request.$field = $value;)*
            let outcome = chat.$method(rpc::as_user(user, request)).await;
            all.push((stringify!($method), outcome.map(drop)));
        };
    }
    call!(get_conversation, GetConversationRequest);
    call!(delete_conversation, DeleteConversationRequest);
    call!(update_conversation_state, UpdateConversationStateRequest, pinned: Some(true));
    call!(list_members, ListMembersRequest);
    call!(list_receipts, ListReceiptsRequest);
    call!(list_pins, ListPinsRequest);
    call!(list_edits, ListEditsRequest, seq: 2);
    call!(list_reactions, ListReactionsRequest, seq: 2, reaction: "👍".to_owned());
    call!(list_join_requests, ListJoinRequestsRequest);
    call!(reject_join_requests, RejectJoinRequestsRequest, user_ids: vec![other.clone()]);
    call!(search, SearchRequest, query: "hello".to_owned());
    let mute = v1::update_member_request::Change::MuteSeconds(60);
    call!(update_member, UpdateMemberRequest, member_id: other, change: Some(mute));
    Ok(all)
}

/// Returns all that a caller can read in the errors, without the conversation's id.
async fn errors(cast: &Cast, user: &str, id: &str) -> Result<Vec<String>> {
    let outcomes = outcomes(cast, user, id).await?.into_iter();
    let shown = outcomes.map(|(call, outcome)| {
        let status = outcome.expect_err(call);
        let info = status.get_details_error_info().expect(call);
        let found = (status.code(), info.reason.as_str());
        assert_eq!(
            found,
            (Code::NotFound, "CONVERSATION_NOT_FOUND"),
            "{call} in {id}"
        );
        let mut metadata: Vec<_> = info.metadata.into_iter().collect();
        metadata.sort();
        format!("{call}: {} {metadata:?}", status.message()).replace(id, "ID")
    });
    Ok(shown.collect())
}

#[tokio::test]
async fn forbidden_conversation_has_same_errors_as_missing_one() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let [carol, stranger] = ["carol", "stranger"].map(|name| cast.id(name));
    let small = cast.group("team", &alice, &[&bob]).await?;
    let large = cast.large_group(&alice, &[&bob, &carol]).await?;
    let (missing, missing_direct) = (cast.id("missing"), rpc::direct_id(&alice, &carol));
    for (forbidden, missing) in [
        (&small, &missing),
        (&large, &missing),
        (&direct, &missing_direct),
    ] {
        cast.say_many(&alice, forbidden, 2).await?;
        let expected = errors(&cast, &stranger, missing).await?;
        let found = errors(&cast, &stranger, forbidden).await?;
        for (found, expected) in found.iter().zip(&expected) {
            assert_eq!(found, expected, "in {forbidden}");
        }
    }
    let (mut phone, _) = cast.open(1, &stranger, "phone").await?;
    let all = [&small, &missing, &large, &direct, &missing_direct].map(String::as_str);
    let ack = watch(&mut phone, &all, &[]).await?;
    assert_eq!(ack.conversations, []);
    assert_eq!(ack.not_found_ids, all);
    Ok(())
}
