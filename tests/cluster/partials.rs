//! A partial message outlasts its conversation's leader.

use std::time::Duration;

use anyhow::{Result, ensure};
use carillon_proto::v1::{self, client_frame, ephemeral_event::Kind, server_frame::Frame};
use carillon_tests::harness::{Cluster, ClusterOptions};
use carillon_tests::session::Session;
use carillon_tests::{eventually, rpc, timeline};
use tokio::time::sleep;

const DIRECT: &str = "direct:bob,bot";
const ANSWER: &str = "answer";
const PIECES: usize = 5_000;
/// After this many pieces the bot repeats all text.
const PIECES_PER_REPETITION: usize = 100;
const PIECE_INTERVAL: Duration = Duration::from_millis(1);
/// Time limit until a new leader knows the watchers.
const FAILOVER_LIMIT: Duration = Duration::from_secs(30);

/// Sends the text from an offset on. Returns the users who ask to stop.
async fn send_piece(bot: &mut rpc::Chat, text: &str, offset: usize) -> Result<Vec<String>> {
    let request = v1::SendPartialMessageRequest {
        conversation_id: DIRECT.to_owned(),
        partial: Some(v1::PartialMessage {
            client_message_id: ANSWER.to_owned(),
            offset: offset as u32,
            text: text[offset..].to_owned(),
            ..Default::default()
        }),
    };
    let answer = bot
        .send_partial_message(rpc::as_user("bot", request))
        .await?;
    Ok(answer.into_inner().stopped_by_ids)
}

/// A device of Bob that shows the answer.
struct Screen {
    session: Session,
    text: String,
}

impl Screen {
    async fn open(address: &str, device: &str) -> Result<Self> {
        let (mut session, _) = Session::open(address, "bob", device, None).await?;
        session.watch(&[DIRECT], &[]).await?;
        let text = String::new();
        Ok(Self { session, text })
    }

    /// Applies the pieces that have arrived. The result must be a prefix of `written`.
    async fn read(&mut self, written: &str) -> Result<()> {
        let heartbeat = client_frame::Frame::Heartbeat(v1::Heartbeat { nonce: 0 });
        self.session.push(heartbeat).await?;
        loop {
            let kind = match self.session.next().await? {
                Frame::HeartbeatAck(_) => return Ok(()),
                Frame::EphemeralEvent(event) => event.kind,
                _ => None,
            };
            if let Some(Kind::Partial(piece)) = kind
                && let Some(known) = self.text.get(piece.offset as usize..)
                && !known.starts_with(&piece.text)
            {
                self.text
                    .replace_range(piece.offset as usize.., &piece.text);
                assert!(written.starts_with(&self.text), "{piece:?}");
            }
        }
    }

    /// The bot repeats its text and Bob his stop, until each has that of the other.
    async fn catch_up(&mut self, bot: &mut rpc::Chat, written: &str) -> Result<()> {
        eventually(FAILOVER_LIMIT, async || {
            let stop = v1::EphemeralEvent {
                conversation_id: DIRECT.to_owned(),
                kind: Some(Kind::StopClientMessageId(ANSWER.to_owned())),
                ..Default::default()
            };
            self.session
                .push(client_frame::Frame::EphemeralEvent(stop))
                .await?;
            let stopped_by = send_piece(bot, written, 0).await?;
            self.read(written).await?;
            ensure!(self.text == written, "Bob lacks some text");
            ensure!(stopped_by == ["bob"], "stopped by {stopped_by:?}");
            Ok(())
        })
        .await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn partial_message_continues_when_its_leader_is_killed() -> Result<()> {
    let mut cluster = Cluster::start(ClusterOptions {
        shards: 1,
        ..ClusterOptions::default()
    })
    .await?;
    cluster.wait_preferred_leaders(FAILOVER_LIMIT).await?;
    let leader = cluster.data_shards().await?[0].leader_node_id;
    let [of_bot, of_bob] = [leader % 3 + 1, (leader + 1) % 3 + 1]
        .map(|id| cluster.node(id).addresses().client.clone());
    let mut bot = rpc::chat(&of_bot)?;
    let question = rpc::send_request(DIRECT, "question", rpc::text("Count"));
    bot.send_message(rpc::as_user("bob", question)).await?;
    let mut screen = Screen::open(&of_bob, "tab").await?;
    let mut text = String::new();
    for number in 1..=PIECES {
        let repeats = number.is_multiple_of(PIECES_PER_REPETITION);
        let offset = if repeats { 0 } else { text.len() };
        text += &format!("{number} ");
        eventually(FAILOVER_LIMIT, async || {
            send_piece(&mut bot, &text, offset).await
        })
        .await?;
        if repeats {
            screen.read(&text).await?;
        }
        if number == PIECES / 4 {
            screen.catch_up(&mut bot, &text).await?;
            cluster.kill9(leader).await?;
        } else if number == PIECES / 2 {
            // The stream from before the failover must get the pieces of the new leader.
            screen.catch_up(&mut bot, &text).await?;
            screen = Screen::open(&of_bob, "reloaded").await?;
        }
        sleep(PIECE_INTERVAL).await;
    }
    screen.catch_up(&mut bot, &text).await?;
    let answer = rpc::send_request(DIRECT, ANSWER, rpc::text(text.as_str()));
    bot.send_message(rpc::as_user("bot", answer)).await?;
    let entries = timeline::read(&bot, "bob", DIRECT).await?.entries;
    assert_eq!(entries.len(), 2);
    assert_eq!(entries[1].content(), Some(&rpc::text(text)));
    Ok(())
}
