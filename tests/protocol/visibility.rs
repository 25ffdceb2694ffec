//! Crosses each way to read a message with each way to lack access to it. Ann writes, and Eve reads.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_client::{BackendClient, Credentials};
use carillon_proto::admin::ListAuditRecordsRequest;
use carillon_proto::json::{descriptor, from_value};
use carillon_proto::methods::{CHAT, Method};
use carillon_proto::v1::{self, ConversationKind, client_frame, server_frame::Frame};
use carillon_tests::session::Session;
use carillon_tests::{eventually, rpc};
use futures_util::future::try_join_all;
use serde_json::json;
use tonic::Code;

use self::Lack::*;
use crate::feeds::{join_rule, posts};
use crate::fixtures::Cast;
use crate::frames::{queued, watch};
use crate::webhook_receiver::WebhookReceiver;

/// A word of the message, before and after its edit.
const SECRET: &str = "marzipan";
/// The text of the last message to each sleeping phone.
const LAST: &str = "goodnight";
/// Time limit until the search index has a message, or until a message has expired.
const INDEX_LIMIT: Duration = Duration::from_secs(30);

/// Why Eve may not see the message. The deletion of a group is no reason: its delivered messages
/// stay in the inboxes.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Lack {
    /// She may see it. This shows that each call would return it.
    Nothing,
    /// She may see it, but her phone disconnects. This shows that a delayed notification comes.
    Disconnected,
    Stranger,
    Left,
    Removed,
    RemovedBeforeEdit,
    JoinedLater,
    Returned,
    Blocked,
    Blocking,
    HidMessage,
    HidConversation,
    Deleted,
    Expired,
    Invited,
    AskedToJoin,
    RemovedFollower,
    AuthorBanned,
    /// Her account is banned. This applies in each place.
    Banned,
}

impl Lack {
    /// Whether Eve first gets the message by right.
    fn follows_delivery(self) -> bool {
        matches!(
            self,
            HidMessage | HidConversation | Deleted | Expired | Disconnected
        )
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Place {
    Direct,
    Group,
    LargeGroup,
    Room,
    Support,
    Posts,
}

const IN_GROUPS: &[Lack] = &[
    Stranger,
    Left,
    Removed,
    RemovedBeforeEdit,
    JoinedLater,
    Returned,
    HidMessage,
    HidConversation,
    Deleted,
    Expired,
    Invited,
    AskedToJoin,
];
const CASES: [(Place, &[Lack]); 6] = [
    (
        Place::Direct,
        &[
            Stranger,
            Blocking,
            HidMessage,
            HidConversation,
            Deleted,
            Expired,
        ],
    ),
    (Place::Group, IN_GROUPS),
    (Place::LargeGroup, IN_GROUPS),
    (Place::Room, &[Removed, RemovedBeforeEdit, Deleted]),
    (
        Place::Support,
        &[Stranger, Left, Removed, RemovedBeforeEdit, Deleted],
    ),
    (
        Place::Posts,
        &[
            Stranger,
            Blocked,
            Blocking,
            Deleted,
            RemovedFollower,
            AuthorBanned,
        ],
    ),
];

/// The ways that the test does not try.
const EXEMPT: [&str; 16] = [
    // Their `Conversation` has no `root`.
    "AddMembers",
    "CreateConversation",
    "JoinConversation",
    "RemoveMembers",
    "SearchConversations",
    "SearchPublicGroups",
    "UpdateConversation",
    "UpdateMember",
    // It returns only the caller's own messages.
    "ListScheduledMessages",
    // The test tries each of its frames.
    "Connect",
    // These events are for the application backend, which reads everything.
    "message_created",
    "message_read",
    "message_annotated",
    "presence_changed",
    "report_created",
    "test",
];

/// The calls of `Chat` and the frames that may have a content, and all webhook events.
fn ways_to_read() -> BTreeSet<String> {
    let calls = Method::all().filter(|method| method.is_of(CHAT));
    let mut roots: Vec<_> = calls
        .map(|method| (method.name().to_owned(), method.descriptor().output()))
        .collect();
    for field in descriptor("ServerFrame").fields() {
        let frame = field.kind().as_message().cloned();
        roots.extend(frame.map(|frame| (field.name().to_owned(), frame)));
    }
    let mut ways = BTreeSet::new();
    for (name, root) in roots {
        let (mut next, mut seen) = (vec![root], BTreeSet::new());
        while let Some(message) = next.pop() {
            if seen.insert(message.name().to_owned()) {
                next.extend(
                    message
                        .fields()
                        .filter_map(|field| field.kind().as_message().cloned()),
                );
            }
        }
        let has_text = seen.contains("Content") || seen.contains("PartialMessage");
        ways.extend(has_text.then_some(name));
    }
    for field in descriptor("WebhookEvent").fields() {
        ways.extend(field.containing_oneof().map(|_| field.name().to_owned()));
    }
    ways
}

/// Returns the kinds of the frames that have shown the secret to a stream.
async fn showing_frames(session: &mut Session) -> Result<Vec<&'static str>> {
    let mut frames = queued(session).await?;
    frames.retain(|frame| format!("{frame:?}").contains(SECRET));
    let name = |frame: &Frame| match frame {
        Frame::InboxEntry(_) => "inbox_entry",
        Frame::TimelineMessage(_) => "timeline_message",
        Frame::MessagesUpdated(_) => "messages_updated",
        Frame::LiveMessage(_) => "live_message",
        Frame::EphemeralEvent(_) => "ephemeral_event",
        _ => "a frame that showing_frames lacks",
    };
    Ok(frames.iter().map(name).collect())
}

/// Returns the unary calls that show the secret to a user.
async fn showing_calls(
    cast: &Cast,
    user: &str,
    id: &str,
    seq: u64,
    denial: Code,
) -> Result<BTreeSet<&'static str>> {
    let (mut chat, mut showing) = (cast.chat(2)?, BTreeSet::new());
    macro_rules! read {
        ($name:literal, $method:ident, $request:tt) => {
            let answer = chat
                .$method(rpc::as_user(user, from_value(json!($request))?))
                .await;
            let code = answer.as_ref().err().map(tonic::Status::code);
            ensure!(
                code.is_none_or(|code| code == denial),
                "{}: {answer:?}",
                $name
            );
            showing.extend(format!("{answer:?}").contains(SECRET).then_some($name));
        };
    }
    read!("ListMessages", list_messages, {"conversation_id": id});
    read!("ListMessages", list_messages, {"conversation_id": id, "after_seq": 0});
    read!("ListMessages", list_messages, {"conversation_id": id, "around_seq": seq});
    read!("ListMessages", list_messages, {"conversation_id": id, "seqs": {"seqs": [seq, seq + 1, seq + 2]}});
    read!("ListMessages", list_messages, {"conversation_id": id, "changed_after_revision": 0});
    read!("ListEdits", list_edits, {"conversation_id": id, "seq": seq});
    read!("ListPins", list_pins, {"conversation_id": id});
    read!("Search", search, {"query": SECRET});
    read!("Search", search, {"query": SECRET, "conversation_id": id});
    read!("Sync", sync, {"large_groups": true});
    read!("ListConversations", list_conversations, {"filter": "CONVERSATION_FILTER_ALL"});
    read!("ListFeed", list_feed, {});
    if !id.starts_with("support:") {
        read!("GetConversation", get_conversation, {"conversation_id": rpc::thread_id(id, seq)});
    }
    read!("ListFeed", list_feed, {"with_inbox": true});
    Ok(showing)
}

async fn ban(cast: &Cast, user: &str) -> Result<()> {
    let backend = BackendClient::new(&[cast.address(1).to_owned()], Credentials::default())?;
    backend.ban_user(user, None, "spam").await?;
    Ok(())
}

/// Returns what shows the secret to Eve after her ban, which has ended the stream of her phone.
async fn showing_to_banned(
    cast: &Cast,
    mut phone: Session,
    (id, seq): (&str, u64),
    file: &str,
) -> Result<BTreeSet<&'static str>> {
    let eve = cast.id("eve");
    let mut showing = showing_calls(cast, &eve, id, seq, Code::PermissionDenied).await?;
    while let Ok(frame) = phone.next().await {
        showing.extend(
            format!("{frame:?}")
                .contains(SECRET)
                .then_some("her open stream"),
        );
    }
    let tablet = Session::open(cast.address(1), &eve, "tablet", Some(0)).await;
    let notes = rpc::direct_id(&eve, &eve);
    let forward = cast.send_file(&eve, &notes, "forward", file).await;
    let download = cast.downloads(&eve, file).await;
    for outcome in [tablet.map(drop), forward.map(drop), download.map(drop)] {
        let outcome = format!("{:#}", outcome.err().context("the call succeeded")?);
        ensure!(outcome.to_lowercase().contains("banned"), "{outcome}");
    }
    Ok(showing)
}

async fn watching(cast: &Cast, user: &str, id: &str) -> Result<Session> {
    let (mut phone, _) = cast.open(3, user, "phone").await?;
    let watch = from_value(json!({"conversation_ids": [id], "live_messages": true}))?;
    phone.request(client_frame::Frame::Watch(watch)).await?;
    let is_ack = |frame: &_| matches!(frame, Frame::WatchAck(_)).then_some(());
    phone.expect("a WatchAck", is_ack).await?;
    Ok(phone)
}

async fn wait_until_indexed(cast: &Cast, id: &str) -> Result<()> {
    let backend = BackendClient::new(&[cast.address(1).to_owned()], Credentials::default())?;
    let search: v1::SearchRequest = from_value(json!({"query": format!("{SECRET} in:{id}")}))?;
    eventually(INDEX_LIMIT, async || {
        ensure!(
            !backend.call(search.clone()).await?.hits.is_empty(),
            "no hit in {id}"
        );
        Ok(())
    })
    .await
}

/// Creates a conversation of Ann that `reader` may read. Also returns the group that gives the access.
async fn create(cast: &Cast, place: Place, ann: &str, reader: &str) -> Result<(String, String)> {
    let [bob, cy, di] = ["bob", "cy", "di"].map(|name| cast.id(name));
    let id = match place {
        Place::Direct => rpc::direct_id(ann, reader),
        Place::Group => cast.group("team", ann, &[reader]).await?,
        Place::LargeGroup => cast.large_group(ann, &[reader, &bob, &cy, &di]).await?,
        Place::Room => {
            cast.create("room", ann, ConversationKind::Room)
                .await?
                .conversation_id
        }
        Place::Support => {
            let team = cast
                .create("help", ann, ConversationKind::SupportTeam)
                .await?
                .conversation_id;
            cast.add(ann, &team, reader).await?;
            let id = format!("support:{team},{bob}");
            cast.say(&bob, &id, "question", "hello?").await?;
            return Ok((id, team));
        }
        Place::Posts => {
            cast.follow(reader, ann).await?;
            cast.update(ann, &posts(ann), join_rule(v1::JoinRule::OnRequest))
                .await?;
            posts(ann)
        }
    };
    cast.say(ann, &id, "first", "hello").await?;
    Ok((id.clone(), id))
}

/// Returns the calls and frames that show the message to Eve. If she sleeps, she reads nothing.
async fn run(
    cast: Cast,
    place: Place,
    lack: Lack,
    is_asleep: bool,
) -> Result<BTreeSet<&'static str>> {
    let [ann, eve, other] = ["ann", "eve", "other"].map(|name| cast.id(name));
    let first_reader = if matches!(lack, Stranger | JoinedLater | AskedToJoin) {
        &other
    } else {
        &eve
    };
    let (id, group) = create(&cast, place, &ann, first_reader).await?;
    // A silent stream delays her notifications until it ends, which is after her loss of access.
    let is_delayed = is_asleep && lack.follows_delivery();
    let phone = if is_asleep && !is_delayed {
        None
    } else {
        Some(watching(&cast, &eve, &id).await?)
    };
    match lack {
        Left | Returned => cast.remove(&eve, &group, &eve).await?,
        Removed => cast.remove(&ann, &group, &eve).await?,
        Invited => {
            cast.remove(&eve, &group, &eve).await?;
            cast.add(&ann, &group, &eve).await?;
        }
        AskedToJoin => {
            cast.update(&ann, &group, join_rule(v1::JoinRule::OnRequest))
                .await?;
            cast.join(&eve, &group).await?;
        }
        RemovedFollower => {
            let request = rpc::as_user(&ann, from_value(json!({"user_ids": [eve]}))?);
            cast.chat(1)?.remove_followers(request).await?;
        }
        Banned => ban(&cast, &eve).await?,
        Blocked => cast.shadow_block(&ann, &eve).await?,
        Blocking => cast.shadow_block(&eve, &ann).await?,
        _ => {}
    }
    let author = if place == Place::Support {
        cast.id("bob")
    } else {
        ann.clone()
    };
    let text = if lack == RemovedBeforeEdit {
        "soon"
    } else {
        SECRET
    };
    let file = cast.upload(&author).await?;
    cast.piece(&author, &id, "secret", text).await?;
    let mut content = rpc::text(text);
    content.attributes.insert("file".to_owned(), file.clone());
    if place == Place::LargeGroup {
        // Other messages of a large group notify only once a minute.
        content.mentioned_user_ids.push(eve.clone());
    }
    let mut request = rpc::send_request(&id, "secret", content);
    if lack == Expired {
        request.expiry = Some(from_value(
            json!({"after_seconds": 1, "starts_on_read": !is_asleep}),
        )?);
    }
    let sent = cast
        .chat(1)?
        .send_message(rpc::as_user(&author, request))
        .await?;
    let seq = sent.into_inner().seq;
    match lack {
        RemovedBeforeEdit => cast.remove(&ann, &group, &eve).await?,
        JoinedLater | Returned => {
            cast.add(&ann, &group, &eve).await?;
            // A user who has left is only invited.
            cast.join(&eve, &group).await?.context("Eve is no member")?;
        }
        _ => {}
    }
    if !is_delayed {
        cast.edit(&author, &id, seq, &format!("more {SECRET}"))
            .await?;
    }
    let Some(mut phone) = phone else {
        return Ok(BTreeSet::new());
    };
    if place != Place::Support && !is_delayed {
        cast.pin(&ann, &id, seq).await?;
    }
    let thread = (!matches!(place, Place::Support | Place::Room)).then(|| rpc::thread_id(&id, seq));
    if let Some(thread) = thread.as_ref().filter(|_| !is_delayed) {
        // If Eve may read the message, she gets a row that has it as its root.
        let mut reply = rpc::text("reply");
        reply.mentioned_user_ids.push(eve.clone());
        cast.post(&author, thread, "reply", reply).await?;
    }
    if !is_delayed {
        wait_until_indexed(&cast, &id).await?;
        if matches!(place, Place::Direct | Place::Group) {
            let has_access = lack == Nothing || lack.follows_delivery();
            cast.delivered(if has_access { &eve } else { &ann }, &id, seq + 1)
                .await?;
        }
    } else if matches!(place, Place::Direct | Place::Group) {
        cast.delivered(&eve, &id, seq).await?;
    }
    match lack {
        HidMessage => cast.hide(&eve, &id, &[seq]).await?,
        HidConversation => cast.hide_conversation(&eve, &id).await?,
        Expired => {
            eventually(INDEX_LIMIT, async || {
                if !is_asleep {
                    cast.read(&eve, &id, seq, false).await?;
                }
                let history = cast.history(&ann, &id).await?;
                ensure!(!format!("{history:?}").contains(SECRET), "not expired");
                Ok(())
            })
            .await?;
        }
        AuthorBanned => ban(&cast, &ann).await?,
        Banned => return showing_to_banned(&cast, phone, (&id, seq), &file).await,
        Deleted => drop(cast.delete(&author, &id, seq).await?),
        _ => {}
    }
    if is_asleep {
        return Ok(BTreeSet::new());
    }
    let mut showing = showing_calls(&cast, &eve, &id, seq, Code::NotFound).await?;
    if !lack.follows_delivery() && lack != AuthorBanned {
        showing.extend(showing_frames(&mut phone).await?);
    }
    // A new device gets her inbox from its start.
    let (mut tablet, _) = Session::open(cast.address(1), &eve, "tablet", Some(0)).await?;
    showing.extend(showing_frames(&mut tablet).await?);
    if let Some(thread) = &thread {
        let ack = watch(&mut tablet, &[thread], &[]).await?;
        showing.extend(format!("{ack:?}").contains(SECRET).then_some("watch_ack"));
    }
    // These calls return no content, so they are checked here. The file is in the former content.
    let downloads = cast.downloads(&eve, &file).await?;
    ensure!(downloads == (lack == Nothing), "download: {downloads}");
    let notes = rpc::direct_id(&eve, &eve);
    let forward = cast.send_file(&eve, &notes, "forward", &file).await;
    ensure!(forward.is_ok() == downloads, "forward: {forward:?}");
    Ok(showing)
}

/// Runs the cases in which Eve has only a push target. Returns them by her id.
async fn run_asleep(
    cast: &Cast,
    receiver: &WebhookReceiver,
) -> Result<BTreeMap<String, (Place, Lack)>> {
    let mut sleepers = BTreeMap::new();
    for (place, lacks) in CASES {
        let mut lacks = [lacks, &[Banned, Nothing][..]].concat();
        lacks.retain(|lack| *lack != AuthorBanned);
        lacks.extend((place == Place::LargeGroup).then_some(Disconnected));
        // She may read a blocked sender in a group, but nothing notifies her.
        lacks.extend(matches!(place, Place::Group | Place::LargeGroup).then_some(Blocking));
        let case = async |lack: Lack| {
            let cast = cast.another();
            let eve = cast.id("eve");
            receiver.register(&cast, &eve).await?;
            let outcome = Box::pin(run(cast, place, lack, true)).await;
            outcome.with_context(|| format!("{place:?}, {lack:?}, asleep"))?;
            anyhow::Ok((eve, (place, lack)))
        };
        sleepers.extend(try_join_all(lacks.into_iter().map(case)).await?);
    }
    Ok(sleepers)
}

/// Returns the users and the kinds of the events that have shown the secret. A last message to each
/// user ends the wait, together with the delayed notification of the user `disconnected`.
async fn showing_events(
    cast: &Cast,
    receiver: &mut WebhookReceiver,
    users: Vec<&String>,
    disconnected: &str,
) -> Result<Vec<(String, &'static str)>> {
    let (mut awaited, mut showing) = (BTreeSet::new(), Vec::new());
    awaited.insert((disconnected.to_owned(), SECRET));
    for user in users {
        let friend = cast.another().id("friend");
        cast.say(&friend, &rpc::direct_id(&friend, user), "last", LAST)
            .await?;
        awaited.insert((user.clone(), "message_missed"));
        awaited.insert((user.clone(), "notification_created"));
    }
    while !awaited.is_empty() {
        let batch = receiver.next_batch().await;
        for told in batch.with_context(|| format!("waiting for {awaited:?}"))? {
            if told.text.contains(SECRET) {
                awaited.remove(&(told.user.clone(), SECRET));
                showing.push((told.user, told.kind));
            } else if told.text.contains(LAST) {
                awaited.remove(&(told.user, told.kind));
            }
        }
    }
    Ok(showing)
}

#[tokio::test]
async fn no_call_shows_a_message_without_access() -> Result<()> {
    let (mut receiver, cast) = WebhookReceiver::start().await?;
    let sleepers = run_asleep(&cast, &receiver).await?;
    let mut tried = BTreeSet::from(EXEMPT);
    let mut leaks = Vec::new();
    for (place, lacks) in CASES {
        let case = async |&lack: &Lack| {
            let showing = Box::pin(run(cast.another(), place, lack, false)).await;
            anyhow::Ok((
                lack,
                showing.with_context(|| format!("{place:?}, {lack:?}"))?,
            ))
        };
        for (lack, showing) in
            try_join_all(lacks.iter().chain([&Banned, &Nothing]).map(case)).await?
        {
            if lack == Nothing {
                ensure!(
                    showing.contains("ListMessages"),
                    "Eve has no access in {place:?}"
                );
                tried.extend(showing);
            } else if !showing.is_empty() {
                leaks.push((place, lack, showing));
            }
        }
    }
    // A banned user gets no last message. Lifting the ban would give her the secret by right.
    let mut notified = Vec::from_iter(sleepers.keys());
    notified.retain(|user| sleepers[*user].1 != Banned);
    let disconnected = sleepers.iter().find(|(_, case)| case.1 == Disconnected);
    let (disconnected, _) = disconnected.context("no phone has disconnected")?;
    for (user, kind) in showing_events(&cast, &mut receiver, notified, disconnected).await? {
        match sleepers.get(&user) {
            Some((_, Nothing | Disconnected)) => _ = tried.insert(kind),
            Some(&(place, lack)) => leaks.push((place, lack, BTreeSet::from([kind]))),
            None => {}
        }
    }
    assert_eq!(leaks, []);
    assert_eq!(
        BTreeSet::from_iter(tried.into_iter().map(str::to_owned)),
        ways_to_read(),
        "add a new way to showing_calls, showing_frames or showing_events"
    );
    Ok(())
}

#[tokio::test]
async fn report_confirms_no_hidden_member() -> Result<()> {
    let cast = Cast::new().await?;
    let [ann, bob, cy, eve] = ["ann", "bob", "cy", "eve"].map(|name| cast.id(name));
    let group = cast.group("club", &ann, &[&eve]).await?;
    let rules = json!({"join_rule": "JOIN_RULE_PUBLIC", "list_members_permission": "GROUP_PERMISSION_ADMINS"});
    cast.update(&ann, &group, from_value(rules)?).await?;
    let joined = cast
        .join(&bob, &group)
        .await?
        .context("Bob must wait")?
        .last_seq;
    let report = async |reporter: &str, user: &str, seq: u64| {
        let request = from_value(json!({
            "request_id": format!("r{seq}"), "conversation_id": group, "user_id": user, "seqs": [seq],
            "reason": "REPORT_REASON_SPAM",
        }))?;
        let answer = cast
            .chat(1)?
            .create_report(rpc::as_user(reporter, request))
            .await;
        anyhow::Ok(answer.err().map(|status| status.message().to_owned()))
    };
    assert_eq!(
        report(&eve, &bob, joined).await?,
        report(&eve, &cy, joined).await?
    );
    // The owner sees the members, and a user sees who has added them.
    assert_eq!(report(&ann, &bob, joined).await?, None);
    assert_eq!(report(&eve, &ann, 1).await?, None);
    cast.add(&ann, &group, &cy).await?;
    assert_eq!(report(&cy, &ann, joined + 1).await?, None);
    Ok(())
}

#[tokio::test]
async fn deletion_tells_a_blocked_follower_no_number_of_posts() -> Result<()> {
    let cast = Cast::new().await?;
    let [ann, eve] = ["ann", "eve"].map(|name| cast.id(name));
    let (id, _) = create(&cast, Place::Posts, &ann, &eve).await?;
    cast.shadow_block(&ann, &eve).await?;
    let seq = cast.say(&ann, &id, "later", SECRET).await?.seq;
    let error = async |seq| {
        cast.delete(&eve, &id, seq)
            .await
            .map_err(|status| status.message().to_owned())
    };
    assert_eq!(error(seq).await, error(1_000).await);
    Ok(())
}

#[tokio::test]
async fn audit_log_names_the_conversations_of_search_hits() -> Result<()> {
    let cast = Cast::new().await?;
    let (ann, _, direct) = cast.pair();
    cast.say(&ann, &direct, "secret", SECRET).await?;
    wait_until_indexed(&cast, &direct).await?;
    let request = ListAuditRecordsRequest {
        target: format!("conversation/{direct}"),
        ..Default::default()
    };
    let page = rpc::admin(cast.address(2))?
        .list_audit_records(request)
        .await?
        .into_inner();
    let methods = BTreeSet::from_iter(page.records.iter().map(|record| record.method.as_str()));
    assert!(methods.contains("Backend.SearchMessages"), "{methods:?}");
    Ok(())
}

#[tokio::test]
async fn search_counts_no_hidden_message() -> Result<()> {
    let cast = Cast::new().await?;
    let (ann, bob, direct) = cast.pair();
    let seq = cast.say(&ann, &direct, "one", SECRET).await?.seq;
    cast.say(&ann, &direct, "two", SECRET).await?;
    cast.hide(&bob, &direct, &[seq]).await?;
    let request: v1::SearchRequest =
        from_value(json!({"query": SECRET, "conversation_id": direct}))?;
    eventually(INDEX_LIMIT, async || {
        for (user, count) in [(&ann, 2), (&bob, 1)] {
            let request = rpc::as_user(user, request.clone());
            let page = cast.chat(1)?.search(request).await?.into_inner();
            ensure!(
                page.total == count && page.hits.len() as u64 == count,
                "{user}: {page:?}"
            );
        }
        Ok(())
    })
    .await
}

#[tokio::test]
async fn only_admins_list_the_bans_of_a_group() -> Result<()> {
    let cast = Cast::new().await?;
    let [ann, bob, cy, eve] = ["ann", "bob", "cy", "eve"].map(|name| cast.id(name));
    let group = cast.group("club", &ann, &[&bob, &cy, &eve]).await?;
    cast.remove(&cy, &group, &cy).await?;
    let room = cast.create("room", &ann, ConversationKind::Room).await?;
    let mut chat = cast.chat(1)?;
    for id in [group, room.conversation_id] {
        cast.remove(&ann, &id, &eve).await?;
        let request: v1::ListBansRequest = from_value(json!({"conversation_id": id}))?;
        let page = chat.list_bans(rpc::as_user(&ann, request.clone())).await?;
        let bans = page.into_inner().bans;
        assert_eq!(
            (bans.len(), &bans[0].user_id, bans[0].removed),
            (1, &eve, true)
        );
        let denied = chat.list_bans(rpc::as_user(&bob, request)).await;
        rpc::assert_rejected(denied, Code::PermissionDenied, "INSUFFICIENT_ROLE");
    }
    Ok(())
}
