//! The part of a soak run with notifications: offline users get direct messages, and read some of
//! them at once. No read message notifies, and in the end each user's newest unread one has.

use anyhow::{Context as _, Result, ensure};
use carillon_client::{Api, ConversationId, text};
use carillon_proto::v1;
use carillon_tests::eventually;
use carillon_tests::harness::Cluster;
use carillon_tests::push::{FakeDevice, FakeProviders, Provider};
use rand::RngExt as _;
use rand::rngs::StdRng;

use super::features::{CALL_LIMIT, retried};
use super::{SETTLE_LIMIT, count};
use crate::archive::now_ms;
use crate::tiers::api;

/// The error that the cluster time may have. A node follows its drifting clock for
/// `clock.offset_max`, and further while slow links make the other clocks uncertain.
const ERROR_MS_MAX: i64 = 5_000;
/// The delay exceeds that error, so the time of a notification shows whether it followed a read.
pub const CONFIG: &str = "delay = \"6s\"";
const SENDER: &str = "notifier";
const RECIPIENTS: usize = 8;

struct Recipient {
    api: Api,
    conversation: ConversationId,
    target: FakeDevice,
    /// The newest message, unless it is read.
    unread: Option<u64>,
    /// Each read position, with the time at which it was acknowledged.
    reads: Vec<(u64, i64)>,
}

/// The clients of the load, and what they have done.
pub struct NotificationLoad {
    sender: Api,
    recipients: Vec<Recipient>,
}

impl NotificationLoad {
    /// Sets a target for each recipient.
    pub async fn start(cluster: &Cluster, providers: &FakeProviders) -> Result<Self> {
        let mut recipients = Vec::new();
        for number in 0..RECIPIENTS {
            let user = format!("notified{number}");
            let (api, target) = (api(cluster, &user)?, providers.device(Provider::WebPush)?);
            api.call(target.request("browser")).await?;
            recipients.push(Recipient {
                api,
                conversation: ConversationId::direct(SENDER, &user),
                target,
                unread: None,
                reads: Vec::new(),
            });
        }
        let sender = api(cluster, SENDER)?;
        Ok(Self { sender, recipients })
    }

    /// Sends a message to a random recipient, who may read it.
    pub async fn step(&mut self, rng: &mut StdRng, id: &str) -> Result<()> {
        let (sender, recipient) = (
            &self.sender,
            &mut self.recipients[rng.random_range(0..RECIPIENTS)],
        );
        let (reader, conversation) = (&recipient.api, &recipient.conversation);
        let send = async || sender.send_with_id(conversation, id, text("hello")).await;
        let seq = retried("send", send).await?.seq;
        recipient.unread = Some(seq);
        if rng.random_bool(0.5) {
            // The call fails until the first message is delivered.
            eventually(CALL_LIMIT, async || {
                reader.mark_read(conversation, seq).await?;
                Ok(())
            })
            .await?;
            recipient.unread = None;
            recipient.reads.push((seq, now_ms()));
        }
        Ok(())
    }

    /// Compares the notifications with the sends and the reads.
    pub async fn check(&self) -> Result<()> {
        for recipient in &self.recipients {
            let conversation = recipient.conversation.as_str();
            let notified = eventually(SETTLE_LIMIT, async || {
                let (all, unread) = (recipient.target.notifications()?, recipient.unread);
                ensure!(
                    unread.is_none_or(|seq| all.iter().any(|one| one.seq == seq)),
                    "the unread message {unread:?} of {conversation} has not notified: {all:?}"
                );
                Ok(all)
            })
            .await;
            // The target's last result shows whether the provider has rejected a request.
            let devices = recipient.api.call(v1::ListDevicesRequest {}).await;
            let all = notified.with_context(|| format!("with the devices {devices:?}"))?;
            for one in &all {
                let read = recipient.reads.iter().find(|(seq, _)| *seq >= one.seq);
                ensure!(
                    read.is_none_or(|(_, at_ms)| one.created_at_ms <= at_ms + ERROR_MS_MAX),
                    "{one:?} follows the read {read:?}"
                );
            }
            count("Notification", all.len());
        }
        Ok(())
    }
}
