//! Measures the SDK against a cluster in development mode, which it fills with new users.
//! `clients/sdk/benchmark.sh` starts the cluster and runs this program.

use std::error::Error;
use std::time::{Duration, Instant};

use carillon_client::{Api, BackendClient, Client, ConversationId, Credentials, text};
use carillon_sdk::{Chat, ConversationList, Options, proto};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

/// Runs of each short measurement.
const RUNS: usize = 9;
const SENDS_IN_FLIGHT: usize = 64;
const IMPORTED_PER_CALL: u64 = 500;
const ROOM_MESSAGES_PER_S: u32 = 500;
const ROOM_SECONDS: u32 = 30;
const ROOM_WRITERS: u32 = 100;
/// Fewer than the burst of a device's rate limit.
const OWN_MESSAGES: u32 = 140;

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

#[tokio::main]
async fn main() -> Result {
    let mut arguments = std::env::args().skip(1);
    let endpoint =
        std::env::var("CARILLON_ENDPOINT").map_err(|_| "run clients/sdk/benchmark.sh")?;
    let conversations = arguments.next().map_or(Ok(10_000), |count| count.parse())?;
    let messages = arguments
        .next()
        .map_or(Ok(100_000), |count| count.parse())?;
    let user = format!("reader-{:08x}", rand::random::<u32>());
    let api = Client::builder([&endpoint])
        .user(&user)
        .call_timeout(Duration::from_secs(60))
        .api()?;
    let directory = tempfile::tempdir()?;
    let options = Options::new([&endpoint], &user, directory.path());
    measure_list(&api, &options, conversations).await?;
    measure_timeline(&options, messages).await?;
    measure_room(&api, &options).await
}

/// Measures how far a timeline is behind a busy room, and then how fast its user sends.
async fn measure_room(api: &Api, options: &Options) -> Result {
    let request = proto::CreateConversationRequest {
        request_id: "room".to_owned(),
        name: "Live".to_owned(),
        kind: proto::ConversationKind::Room.into(),
        ..Default::default()
    };
    let room = api.call(request).await?.conversation.ok_or("no room")?;
    let id = room.conversation_id;
    let chat = Chat::open(options.clone()).await?;
    let timeline = chat.timeline(id.as_str()).await?;
    let mut updates = timeline.updates();
    while updates.next().await.is_some() && timeline.items().is_empty() {}

    let started = Instant::now();
    let send = async |number: u32| {
        let due = started + Duration::from_secs(1) * number / ROOM_MESSAGES_PER_S;
        tokio::time::sleep_until(due.into()).await;
        let writer = api.as_user(&format!("fan-{}", number % ROOM_WRITERS))?;
        writer
            .send(&id, text(started.elapsed().as_millis().to_string()))
            .await
    };
    let numbers = stream::iter(0..ROOM_MESSAGES_PER_S * ROOM_SECONDS);
    let sends = numbers.map(&send).buffer_unordered(SENDS_IN_FLIGHT);
    let mut sends = std::pin::pin!(sends);
    let (mut count, mut behind) = (0_u32, Duration::ZERO);
    while sends.try_next().await?.is_some() {
        count += 1;
        let shown_ms = timeline
            .items()
            .iter()
            .rev()
            .find_map(|item| item.text.parse::<u64>().ok());
        behind = behind.max(started.elapsed() - Duration::from_millis(shown_ms.unwrap_or(0)));
        if count.is_multiple_of(ROOM_MESSAGES_PER_S * 5) {
            let (time, memory) = (started.elapsed(), resident_memory());
            println!("room, {count} messages in {time:.1?}: at most {behind:.0?} behind, {memory}");
            behind = Duration::ZERO;
        }
    }

    let sending = Instant::now();
    for number in 0..OWN_MESSAGES {
        timeline.send(format!("Line {number}")).await?;
    }
    while timeline.items().iter().any(|item| item.seq.is_none()) && updates.next().await.is_some() {
    }
    println!("sent {OWN_MESSAGES} messages in {:.1?}", sending.elapsed());
    chat.close().await;
    Ok(())
}

async fn measure_list(api: &Api, options: &Options, conversations: u64) -> Result {
    let to_user = format!("@{}", options.user);
    let send = async |sender: u64| {
        let sender = api.as_user(&format!("{}-{sender}", options.user))?;
        sender
            .send(
                &to_user,
                text("A message of an ordinary length, more or less."),
            )
            .await
    };
    let sends = stream::iter(0..conversations)
        .map(&send)
        .buffer_unordered(SENDS_IN_FLIGHT);
    sends.try_for_each(async |_| Ok(())).await?;
    while api.list_conversations(1, "").await?.unread_total < conversations {}

    let started = Instant::now();
    let (chat, list) = open(options).await?;
    until_unread(&list, 1).await;
    println!("first login, first rows: {:.0?}", started.elapsed());
    until_unread(&list, conversations).await;
    println!(
        "first login, all {conversations} rows: {:.1?}",
        started.elapsed()
    );
    chat.close().await;

    let (mut from_disk, mut current) = (Vec::new(), Vec::new());
    for run in 0..RUNS as u64 {
        send(run).await?;
        let unread = conversations + run + 1;
        while api.list_conversations(1, "").await?.unread_total < unread {}
        let started = Instant::now();
        let (chat, list) = open(options).await?;
        assert_eq!(list.rows().len() as u64, conversations.min(50));
        from_disk.push(started.elapsed());
        until_unread(&list, unread).await;
        current.push(started.elapsed());
        chat.close().await;
    }
    for (what, mut times) in [
        ("list from disk", from_disk),
        ("list current after a start", current),
    ] {
        times.sort();
        println!(
            "{what}: median {:.1?}, maximum {:.1?}",
            times[RUNS / 2],
            times[RUNS - 1]
        );
    }
    Ok(())
}

async fn open(options: &Options) -> Result<(Chat, ConversationList)> {
    let chat = Chat::open(options.clone()).await?;
    let list = chat.conversations().await?;
    Ok((chat, list))
}

async fn until_unread(list: &ConversationList, total: u64) {
    let mut updates = list.updates();
    while updates
        .next()
        .await
        .is_some_and(|update| update.state.unread_total < total)
    {}
}

async fn measure_timeline(options: &Options, messages: u64) -> Result {
    let backend = BackendClient::new(&options.endpoints, Credentials::default())?;
    let id = ConversationId::direct(&options.user, "writer");
    for first_seq in (1..=messages).step_by(IMPORTED_PER_CALL as usize) {
        let seqs = first_seq..=messages.min(first_seq + IMPORTED_PER_CALL - 1);
        let imported = seqs.map(|seq| proto::ImportedMessage {
            sender_id: "writer".to_owned(),
            client_message_id: seq.to_string(),
            content: Some(text(format!(
                "Message {seq} has an ordinary length, more or less."
            ))),
            sent_at_ms: 1_700_000_000_000 + seq.cast_signed(),
            ..Default::default()
        });
        backend
            .import_messages(&id, first_seq, imported.collect())
            .await?;
    }
    let chat = Chat::open(options.clone()).await?;
    let timeline = chat.timeline(id.as_str()).await?;
    let mut updates = timeline.updates();
    while updates.next().await.is_some() && timeline.items().is_empty() {}
    let (started, mut report_at) = (Instant::now(), messages / 10);
    while timeline.state().has_older {
        timeline.load_older().await?;
        let items = timeline.items();
        let scrolled = messages + 1 - items.first().and_then(|item| item.seq).unwrap_or(messages);
        if scrolled >= report_at {
            report_at += messages / 10;
            let (time, count, memory) = (started.elapsed(), items.len(), resident_memory());
            println!(
                "scrolled {scrolled} messages in {time:.1?}: {count} items, {memory} resident"
            );
        }
    }
    chat.close().await;
    Ok(())
}

fn resident_memory() -> String {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    line.map_or("unknown memory", str::trim).to_owned()
}
