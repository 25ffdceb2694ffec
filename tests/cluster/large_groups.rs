//! Large groups, broadcasts and rooms while nodes crash. Online members get each message once and
//! in order, although no inbox has it, and offline members have exact unread counts. Rooms may skip
//! messages and continue with the newest.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use carillon_client::{Api, Client, Event, text};
use carillon_tests::harness::{Cluster, ClusterOptions};
use tokio::task::JoinHandle;
use tokio::time::timeout;

const GROUP: &str = "crowd";
const EVERYONE: &str = "broadcast:everyone";
const ROOM: &str = "live";
/// Offline members, who make the group large.
const AWAY: u32 = 1_200;
const READERS: u32 = 6;
/// Messages before a node is killed, and again before it restarts.
const MESSAGES: u32 = 100;
/// Time limit until all readers have the last message.
const LIMIT: Duration = Duration::from_secs(60);

/// Connects a member. The task returns the `seq` of each text message after `texts` of them.
async fn reader(
    addresses: Vec<String>,
    user: String,
    group: &'static str,
    texts: usize,
) -> Result<JoinHandle<Result<Vec<u64>>>> {
    let client = Client::builder(addresses)
        .user(user)
        .device("phone")
        .connect()
        .await?;
    let mut events = client.events().context("the events were taken before")?;
    loop {
        match timeout(LIMIT, events.next())
            .await?
            .context("the session ended")?
        {
            Event::TimelineHead(head) if head.conversation_id == group => break,
            _ => {}
        }
    }
    Ok(tokio::spawn(async move {
        let mut seqs = Vec::new();
        while seqs.len() < texts {
            let event = events.next().await.context("the session ended")?;
            let message = match event {
                Event::TimelineMessage(message) if message.conversation_id == group => message,
                _ => continue,
            };
            if message.content().is_some() {
                seqs.push(message.seq);
            }
        }
        drop(client);
        Ok(seqs)
    }))
}

async fn unread(api: &Api) -> Result<u32> {
    let list = api.list_conversations(10, "").await?;
    let group = list.conversations.first().context("no group in the list")?;
    Ok(group.state.as_ref().context("a row has no state")?.unread)
}

/// Checks that all readers get each message exactly once while each node crashes and restarts.
async fn each_once(
    cluster: &mut Cluster,
    sender: &Client,
    group: &'static str,
    readers: Vec<String>,
) -> Result<usize> {
    let addresses = cluster.client_addresses();
    let victims = cluster.node_ids();
    let texts = 2 * MESSAGES as usize * victims.len();
    let mut reading = Vec::new();
    for user in readers {
        reading.push(reader(addresses.clone(), user, group, texts).await?);
    }
    let mut sent = Vec::new();
    let mut say = async |count: u32| -> Result<()> {
        for _ in 0..count {
            sent.push(sender.send(group, text("hello")).await?.seq);
        }
        Ok(())
    };
    for victim in victims {
        say(MESSAGES).await?;
        cluster.kill9(victim).await?;
        say(MESSAGES).await?;
        cluster.restart(victim).await?;
    }
    for reader in reading {
        let Ok(seqs) = timeout(LIMIT, reader).await else {
            bail!("a reader did not get all messages");
        };
        assert_eq!(
            seqs??, sent,
            "messages are missing, duplicated or out of order"
        );
    }
    Ok(texts)
}

#[tokio::test(flavor = "multi_thread")]
async fn large_group_delivers_each_message_once_across_node_failures() -> Result<()> {
    let mut cluster = Cluster::start(ClusterOptions::default()).await?;
    let addresses = cluster.client_addresses();
    let as_user = |user: &str| Client::builder(addresses.clone()).user(user);
    let readers: Vec<String> = (0..READERS)
        .map(|number| format!("reader{number}"))
        .collect();
    let members: Vec<&str> = readers.iter().map(String::as_str).collect();
    let owner = as_user("owner").connect().await?;
    owner
        .api()
        .create_group(Some(GROUP.into()), GROUP, &members)
        .await?;
    let away = (0..AWAY).map(|number| format!("away{number}"));
    as_user("owner")
        .api()?
        .add_many_members(GROUP, away, |_| {})
        .await?;

    let texts = each_once(&mut cluster, &owner, GROUP, readers).await?;
    assert_eq!(unread(&as_user("away7").api()?).await?, texts as u32);
    assert_eq!(unread(&as_user("owner").api()?).await?, 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn broadcast_reaches_all_users_across_node_failures() -> Result<()> {
    let mut cluster = Cluster::start(ClusterOptions::default()).await?;
    let as_user = |user: &str| Client::builder(cluster.client_addresses()).user(user);
    let product = as_user("acme").connect().await?;
    // The timeline must exist before the readers connect, so that they get its `TimelineHead`.
    product.send(EVERYONE, text("welcome")).await?;
    let later = as_user("later").api()?;
    let readers = (0..READERS).map(|number| format!("reader{number}"));
    let texts = each_once(&mut cluster, &product, EVERYONE, readers.collect()).await?;
    // A user who was never online can mark the broadcast as read, and then has it in their list.
    later.mark_read(EVERYONE, 1).await?;
    assert_eq!(unread(&later).await?, texts as u32);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn room_visitors_stay_in_room_across_node_failures() -> Result<()> {
    let mut cluster = Cluster::start(ClusterOptions::default()).await?;
    let as_user = |user: &str| Client::builder(cluster.client_addresses()).user(user);
    let owner = as_user("owner").connect().await?;
    owner
        .api()
        .create_conversation(
            carillon_proto::v1::ConversationKind::Room,
            Some(ROOM.into()),
            ROOM,
            &[],
        )
        .await?;
    let mut visitors = Vec::new();
    for number in 0..READERS {
        let visitor = as_user(&format!("visitor{number}")).connect().await?;
        let events = visitor.events().context("the events were taken before")?;
        visitor.enter_room(ROOM).await?;
        visitors.push((visitor, events));
    }
    for victim in cluster.node_ids() {
        cluster.kill9(victim).await?;
        for (_, events) in &mut visitors {
            // A message that arrives before the visitor's new stream has started is not delivered.
            let mut last_seq = 0;
            let heard = async {
                loop {
                    let said = owner.send(ROOM, text("still there?")).await?.seq;
                    let soon = timeout(Duration::from_secs(1), async {
                        loop {
                            match events.next().await {
                                Some(Event::TimelineMessage(message)) if message.seq == said => {
                                    break;
                                }
                                Some(Event::TimelineMessage(message)) => {
                                    anyhow::ensure!(message.seq > last_seq, "out of order");
                                    last_seq = message.seq;
                                }
                                Some(_) => {}
                                None => bail!("the session ended"),
                            }
                        }
                        Ok(())
                    });
                    if let Ok(heard) = soon.await {
                        return heard;
                    }
                }
            };
            timeout(LIMIT, heard)
                .await
                .context("a visitor gets no messages")??;
        }
        cluster.restart(victim).await?;
    }
    Ok(())
}
