//! The parts of the SDK that the scenarios of `clients/conformance` do not reach.

use std::time::Duration;

use carillon_sdk::proto::attachment::Kind;
use carillon_sdk::{
    Chat, Delivery, Keyed, ListFilter, NewFile, NewMessage, NewReport, Options, PushStatus,
    PushTarget, PushTransport, SendDenied, Status, Timeline, Updates, proto,
};
use tempfile::TempDir;
use tokio::time::timeout;

/// Time limit for an event, on a busy machine.
const SOON: Duration = Duration::from_secs(60);

fn options(user: &str, directory: &TempDir) -> Options {
    let endpoint = std::env::var("CARILLON_ENDPOINT").expect("run clients/sdk/test.sh");
    Options::new([endpoint], user, directory.path())
}

async fn online(user: &str) -> (Chat, TempDir) {
    let directory = tempfile::tempdir().expect("a directory");
    let chat = Chat::open(options(user, &directory)).await.expect("opened");
    let mut statuses = chat.status_updates();
    let connected = async { while statuses.next().await.expect("open") != Status::Online {} };
    timeout(SOON, connected).await.expect("online in time");
    (chat, directory)
}

async fn until<T: Keyed, S: Clone + PartialEq>(
    mut updates: Updates<T, S>,
    holds: impl Fn(&[T], &S) -> bool,
) -> Vec<T> {
    let mut values = Vec::new();
    loop {
        let update = timeout(SOON, updates.next())
            .await
            .expect("in time")
            .expect("open");
        update
            .diffs
            .into_iter()
            .for_each(|diff| diff.apply(&mut values));
        if holds(&values, &update.state) {
            return values;
        }
    }
}

async fn until_sent(timeline: &Timeline, count: usize) {
    until(timeline.updates(), |items, _| {
        items.iter().filter_map(|item| item.seq).count() == count
    })
    .await;
}

#[tokio::test]
#[ignore = "needs a node: clients/sdk/test.sh"]
async fn file_is_downloaded_once_and_then_read_from_cache() {
    let ((ann, directory), (ben, _directory)) = tokio::join!(online("ann"), online("ben"));
    let (source, bytes) = (directory.path().join("data.bin"), vec![7; 300_000]);
    std::fs::write(&source, &bytes).expect("written");
    let file = NewFile::new(source, "application/pdf");
    ann.timeline("@ben")
        .await
        .expect("opened")
        .send_file(file, "")
        .await
        .expect("queued");
    let timeline = ben.timeline("@ann").await.expect("opened");
    until_sent(&timeline, 1).await;
    let content = timeline.items()[0]
        .message
        .content()
        .cloned()
        .expect("a content");
    let Some(Kind::File(file)) = &content.attachments[0].kind else {
        panic!("no file: {content:?}");
    };
    let url = &file.media.as_ref().expect("a file").url;
    let path = ben.download(url).await.expect("downloaded");
    assert_eq!(std::fs::read(&path).expect("read"), bytes);
    std::fs::write(&path, "cached").expect("written");
    assert_eq!(
        std::fs::read(ben.download(url).await.expect("cached")).expect("read"),
        b"cached"
    );
    let missing = ben.download(&format!("media:{:032x}", 1)).await;
    assert_eq!(missing.expect_err("missing").reason, "MEDIA_NOT_FOUND");
    let invalid = ben.call(proto::GetConversationRequest::default()).await;
    assert!(invalid.expect_err("no id").request_id.is_some());
}

#[tokio::test]
#[ignore = "needs a node: clients/sdk/test.sh"]
async fn views_show_names_receipts_and_presence() {
    let ((cat, _first), (dan, _second)) = tokio::join!(online("cat"), online("dan"));
    let named = cat
        .call_json("UpdateProfile", r#"{"update": {"name": "Cat"}}"#)
        .await;
    assert!(named.expect("named").contains(r#""name":"Cat""#));
    let (written, read) =
        tokio::try_join!(cat.timeline("@dan"), dan.timeline("@cat")).expect("opened");
    written.send("hello").await.expect("queued");
    until(read.updates(), |items, _| {
        items.iter().any(|item| item.sender.name == "Cat")
    })
    .await;
    read.mark_read().await.expect("queued");
    until(written.updates(), |_, state| {
        state.receipts.iter().any(|receipt| receipt.read_seq == 1)
    })
    .await;
    let presence = cat.presence(vec!["dan".to_owned()]).await.expect("opened");
    until(presence.updates(), |users, ()| {
        users.iter().any(|user| user.online)
    })
    .await;
    dan.suspend().await.expect("suspended");
    until(presence.updates(), |users, ()| {
        users.iter().any(|user| !user.online)
    })
    .await;
}

#[tokio::test]
#[ignore = "needs a node: clients/sdk/test.sh"]
async fn rejected_edit_is_undone_and_reported() {
    let ((eve, _first), (fay, _second)) = tokio::join!(online("eve"), online("fay"));
    eve.timeline("@fay")
        .await
        .expect("opened")
        .send("original")
        .await
        .expect("queued");
    let timeline = fay.timeline("@eve").await.expect("opened");
    until_sent(&timeline, 1).await;
    timeline.edit(1, "forged").await.expect("queued");
    let items = until(timeline.updates(), |_, state| state.error.is_some()).await;
    assert_eq!(items[0].text, "original");
    assert_eq!(
        timeline.state().error.expect("reported").reason,
        "NOT_SENDER"
    );
    let found = async {
        while fay
            .search("original", "")
            .await
            .expect("searched")
            .hits
            .is_empty()
        {}
    };
    timeout(SOON, found).await.expect("found in time");
}

#[tokio::test]
#[ignore = "needs a node: clients/sdk/test.sh"]
async fn store_ahead_of_cluster_starts_over_and_keeps_its_outbox() {
    let (gil, directory) = online("gil").await;
    let content = Some(proto::Content::plain("before"));
    let (conversation_id, client_message_id) = ("@hal".to_owned(), "m-1".to_owned());
    let request = proto::SendMessageRequest {
        conversation_id,
        client_message_id,
        content,
        ..Default::default()
    };
    gil.call(request).await.expect("sent");
    gil.suspend().await.expect("suspended");
    gil.timeline("@hal")
        .await
        .expect("opened")
        .send("unsent")
        .await
        .expect("queued");
    gil.close().await;
    let database =
        rusqlite::Connection::open(directory.path().join("chat.sqlite")).expect("opened");
    database
        .execute("UPDATE account SET inbox_cursor = 1000", [])
        .expect("changed");
    drop(database);

    let gil = Chat::open(options("gil", &directory))
        .await
        .expect("opened");
    until_sent(&gil.timeline("@hal").await.expect("opened"), 2).await;
    let list = gil.conversations().await.expect("opened");
    until(list.updates(), |rows, _| {
        rows.iter().any(|row| row.preview == "unsent")
    })
    .await;
}

#[tokio::test]
#[ignore = "needs a node: clients/sdk/test.sh"]
async fn item_shows_progress_of_its_upload() {
    // The SDK reports progress every 100 ms, and no node stores this much in that time.
    const SIZE_BYTES: u64 = 100 << 20;
    let (chat, directory) = online("uploader").await;
    let source = directory.path().join("large.bin");
    let file = std::fs::File::create(&source).expect("created");
    file.set_len(SIZE_BYTES).expect("extended");
    let timeline = chat.timeline("@receiver").await.expect("opened");
    let file = NewFile::new(source, "application/zip");
    timeline.send_file(file, "").await.expect("queued");
    until(timeline.updates(), |items, _| {
        let delivery = items.first().map(|item| &item.delivery);
        matches!(
            delivery,
            Some(Delivery::Preparing {
                uploaded_bytes: 1..,
                total_bytes: SIZE_BYTES
            })
        )
    })
    .await;
    until_sent(&timeline, 1).await;
}

#[tokio::test]
#[ignore = "needs a node: clients/sdk/test.sh"]
async fn full_database_keeps_only_the_newest_messages() {
    let (writer, directory) = online("diarist").await;
    let timeline = writer.timeline("@reader").await.expect("opened");
    for number in 1..=12 {
        timeline.send(format!("{number}")).await.expect("queued");
    }
    until_sent(&timeline, 12).await;
    writer.close().await;

    // Without a node, the timeline shows only what the database has.
    let mut small = Options::new(["http://127.0.0.1:1"], "diarist", directory.path());
    small.limits.database_bytes_max = 1;
    small.limits.kept_messages_min = 3;
    let chat = Chat::open(small).await.expect("opened");
    // The chat prunes in its first turn, which has ended when this call returns.
    chat.conversations().await.expect("opened");
    let timeline = chat.timeline("@reader").await.expect("opened");
    let seqs: Vec<_> = timeline.items().iter().map(|item| item.seq).collect();
    assert_eq!(seqs, [10, 11, 12].map(Some));
    assert!(timeline.state().has_older);
}

#[tokio::test]
#[ignore = "needs a node: clients/sdk/test.sh"]
async fn target_that_was_set_offline_is_registered_after_a_restart_and_deleted_by_sign_out() {
    let (desktop, _desktop) = online("pia").await;
    let targets = async || {
        let listed = desktop.call(proto::ListDevicesRequest {}).await;
        let devices = listed.expect("listed").devices.into_iter();
        devices.filter_map(|device| device.push_target).count()
    };
    let directory = tempfile::tempdir().expect("a directory");
    let unreachable = Options::new(["http://127.0.0.1:1"], "pia", directory.path());
    let phone = Chat::open(unreachable).await.expect("opened");
    let target = PushTarget {
        transport: PushTransport::WebPush,
        address: "https://push.example.com/pia".to_owned(),
        app_id: String::new(),
        unencrypted: false,
    };
    phone.set_push_target(target).await.expect("stored");
    phone.close().await;

    let phone = Chat::open(options("pia", &directory))
        .await
        .expect("opened");
    // The status has no event.
    let registered = async {
        while phone.push_status() == PushStatus::Pending {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(SOON, registered).await.expect("registered in time");
    assert_eq!(phone.push_status(), PushStatus::Registered);
    assert_eq!(targets().await, 1);
    assert!(phone.sign_out().await.expect("signed out"));
    assert_eq!(targets().await, 0);
}

#[tokio::test]
#[ignore = "needs a node: clients/sdk/test.sh"]
async fn incoming_message_comes_again_until_it_is_acknowledged() {
    let (writer, _writer) = online("quin").await;
    let timeline = writer.timeline("@robot").await.expect("opened");
    for text in ["one", "two"] {
        timeline.send(text).await.expect("queued");
    }
    writer.flush(SOON).await.expect("sent");
    let directory = tempfile::tempdir().expect("a directory");
    for (expected, acks) in [("one", false), ("one", true), ("two", true)] {
        let bot = Chat::open(options("robot", &directory))
            .await
            .expect("opened");
        let mut incoming = bot.incoming();
        let next = timeout(SOON, incoming.next()).await.expect("in time");
        let next = next.expect("read").expect("open");
        assert_eq!(next.conversation_id, timeline.id());
        assert_eq!(next.message.text, expected);
        if acks {
            next.ack().await.expect("stored");
        }
        bot.close().await;
        assert!(incoming.next().await.expect("read").is_none());
    }
}

#[tokio::test]
#[ignore = "needs a node: clients/sdk/test.sh"]
async fn wrong_scheme_and_web_port_are_named() {
    let plain = std::env::var("CARILLON_ENDPOINT").expect("run clients/sdk/test.sh");
    let web = std::env::var("CARILLON_WEB_ENDPOINT").expect("run clients/sdk/test.sh");
    let encrypted = plain.replace("http://", "https://");
    for (endpoint, cause) in [(encrypted, "does not use TLS"), (web, "web port")] {
        let directory = tempfile::tempdir().expect("a directory");
        let chat = Chat::open(Options::new([endpoint], "lost", directory.path())).await;
        let chat = chat.expect("opened");
        let mut statuses = chat.status_updates();
        let named = async {
            while !matches!(
                statuses.next().await.expect("open"),
                Status::Offline { error } if error.message.contains(cause)
            ) {}
        };
        let named = timeout(SOON, named).await;
        assert!(named.is_ok(), "{cause}: {:?}", chat.status());
    }
}

#[tokio::test]
#[ignore = "needs a node: clients/sdk/test.sh"]
async fn slow_mode_rejects_with_its_end_and_message_can_be_reported() {
    let ((owner, _owner), (member, directory)) = tokio::join!(online("olga"), online("milo"));
    let group = r#"{"request_id": "slow", "conversation_id": "slow", "member_ids": ["milo"],
        "update": {"slow_mode_s": 3600}}"#;
    let created = owner.call_json("CreateConversation", group).await;
    created.expect("created");
    let timeline = member.timeline("slow").await.expect("opened");
    for text in ["one", "two"] {
        timeline.send(text).await.expect("queued");
    }
    assert_eq!(member.flush(SOON).await.expect("answered").rejected, 1);
    member.close().await;

    let member = Chat::open(options("milo", &directory))
        .await
        .expect("opened");
    let timeline = member.timeline("slow").await.expect("opened");
    let items = until(timeline.updates(), |items, _| {
        items
            .iter()
            .any(|item| item.text == "one" && item.seq.is_some())
    })
    .await;
    let [.., one, two] = items.as_slice() else {
        panic!("too few items: {items:?}");
    };
    let Delivery::Rejected { error } = &two.delivery else {
        panic!("not rejected: {two:?}");
    };
    assert_eq!(error.reason, "SLOW_MODE");
    assert!(
        error.until_ms > Some(one.sent_at_ms + 3_000_000),
        "{error:?}"
    );

    // The text is beyond the limit of unverified texts.
    let report = NewReport {
        reason: proto::ReportReason::Spam,
        user_id: "milo".to_owned(),
        conversation_id: "slow".to_owned(),
        messages: [(one.seq.expect("sent"), "€".repeat(6_000))].into(),
        ..NewReport::default()
    };
    owner.report(report).await.expect("reported");
}

#[tokio::test]
#[ignore = "needs a node: clients/sdk/test.sh"]
async fn user_who_left_accepts_an_invitation_and_permissions_follow()
-> Result<(), carillon_sdk::Error> {
    let ((uma, _first), (vic, _second)) = tokio::join!(online("uma"), online("vic"));
    let only_vic = || vec!["vic".to_owned()];
    let id = uma.create_conversation("Team", only_vic()).await?;
    vic.leave_conversation(&id).await?;
    let timeline = vic.timeline(&id).await?;
    let denied = async || vic.permissions(&id).await.expect("read").send_denied;
    assert_eq!(denied().await, Some(SendDenied::NotMember));
    assert_eq!(uma.add_members(&id, only_vic()).await?, ["vic"]);
    assert_eq!(uma.sent_invitations(&id, "").await?.items[0].0.id, "vic");
    assert_eq!(denied().await, Some(SendDenied::Invited));
    vic.accept_invitation(&id).await?;
    assert_eq!(denied().await, None);
    timeline.send("back").await?;
    until(timeline.updates(), |items, _| {
        items
            .iter()
            .any(|item| item.text == "back" && item.seq.is_some())
    })
    .await;
    uma.mute_member(&id, "vic", 3_600).await?;
    assert_eq!(denied().await, Some(SendDenied::Muted));
    uma.block_user("vic", false).await?;
    assert_eq!(
        uma.permissions("@vic").await?.send_denied,
        Some(SendDenied::Blocked)
    );
    let code = uma.create_invite_code(&id).await?;
    let link = carillon_sdk::invite_link("https://example.com/#old", &id, &code);
    assert_eq!(
        carillon_sdk::parse_invite_link(&link),
        Some((id.clone(), code))
    );
    Ok(())
}

#[tokio::test]
#[ignore = "needs a node: clients/sdk/test.sh"]
async fn several_files_are_one_message_that_is_forwarded_and_events_arrive()
-> Result<(), carillon_sdk::Error> {
    let ((wes, directory), (xia, _second)) = tokio::join!(online("wes"), online("xia"));
    let files = [("a.mp4", "video/mp4"), ("b.pdf", "application/pdf")].map(|(name, mime_type)| {
        std::fs::write(directory.path().join(name), name).expect("written");
        NewFile::new(directory.path().join(name), mime_type)
    });
    let (written, read) = tokio::try_join!(wes.timeline("@xia"), xia.timeline("@wes"))?;
    written.send_files(files.to_vec(), "both", false).await?;
    until_sent(&read, 1).await;
    let message = read.items()[0].message.clone();
    let attachments = &message.content().expect("a content").attachments;
    let (Some(Kind::Video(_)), Some(Kind::File(file))) =
        (&attachments[0].kind, &attachments[1].kind)
    else {
        panic!("other kinds: {attachments:?}");
    };
    let path = xia
        .download(&file.media.as_ref().expect("a file").url)
        .await?;
    assert_eq!(std::fs::read(path).expect("read"), b"b.pdf");
    read.forward_messages(vec![message], "").await?;
    until_sent(&written, 2).await;
    let forward = written.items()[1].message.clone();
    let kind = &forward.content().expect("a content").attachments[0].kind;
    assert!(
        matches!(kind, Some(Kind::Forwarded(all)) if all.messages[0].verified),
        "{kind:?}"
    );

    // An event is lost until both watches have reached the node.
    let (mut events, data) = (read.events().await?, serde_json::json!({"x": 1}));
    let received = async {
        loop {
            written.send_event("cursor", &data).await.expect("sent");
            if let Ok(event) = timeout(Duration::from_millis(250), events.next()).await {
                break event.expect("open");
            }
        }
    };
    let event = timeout(SOON, received).await.expect("in time");
    assert_eq!((event.sender.as_str(), &event.data), ("wes", &data));
    Ok(())
}

#[tokio::test]
#[ignore = "needs a node: clients/sdk/test.sh"]
async fn lists_tell_threads_and_mentions_from_conversations() -> Result<(), carillon_sdk::Error> {
    let ((yan, _first), (zoe, _second)) = tokio::join!(online("yan"), online("zoe"));
    let direct = yan.timeline("@zoe").await?;
    direct.send("At 1").await?;
    until_sent(&direct, 1).await;
    let seq = direct.items()[0].seq.expect("sent");
    let thread = yan.timeline(&format!("thread:{seq},@zoe")).await?;
    thread.send("Sorry, at 2").await?;
    let parents = zoe
        .filtered_conversations(ListFilter::WithoutThreads)
        .await?;
    let has_replies = async |count| {
        until(parents.updates(), |rows, _| {
            rows.len() == 1 && rows[0].unread_replies == count
        })
        .await
    };
    has_replies(1).await;
    let threads = zoe.filtered_conversations(ListFilter::Threads).await?;
    assert_eq!(threads.rows().len(), 1);

    let mut post = NewMessage::from("Thanks, Zoe");
    post.content.mentioned_user_ids.push("zoe".to_owned());
    yan.timeline("posts:yan").await?.send(post).await?;
    let mentions = zoe.filtered_conversations(ListFilter::Mentions).await?;
    let rows = until(mentions.updates(), |rows, _| !rows.is_empty()).await;
    assert_eq!((rows.len(), rows[0].mentions, rows[0].unread), (1, 1, 0));
    zoe.timeline(&rows[0].id).await?.mark_read().await?;
    until(mentions.updates(), |rows, _| rows.is_empty()).await;

    let replies = zoe.timeline(&format!("thread:{seq},@yan")).await?;
    until_sent(&replies, 1).await;
    replies.mark_read().await?;
    has_replies(0).await;
    Ok(())
}

#[tokio::test]
#[ignore = "needs a node: clients/sdk/test.sh"]
async fn original_of_a_repost_in_a_timeline_is_read() -> Result<(), carillon_sdk::Error> {
    let (chat, _directory) = online("reposter").await;
    let feed = chat.feed().await?;
    feed.post("First light").await?;
    feed.repost("posts:reposter", 1, "again").await?;
    let posts = chat.timeline("posts:reposter").await?;
    until_sent(&posts, 2).await;
    let item = posts.items()[1].clone();
    let original = chat.original(item.repost().expect("a repost")).await?;
    let text = original
        .as_ref()
        .and_then(|one| Some(&*one.content()?.text));
    assert_eq!(text, Some("First light"));
    Ok(())
}
