//! A group of offline members that gets enough messages for the shards to buffer its deliveries.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Result, ensure};
use carillon_client::{Api, text};
use carillon_proto::v1;
use carillon_tests::eventually;
use carillon_tests::harness::Cluster;
use futures_util::future::try_join_all;
use tokio::time::sleep;

use super::count;
use super::features::{CALL_LIMIT, retried};
use crate::counts::Scrape;
use crate::tiers::api;

const GROUP: &str = "busy";
const MEMBERS: [&str; 6] = ["away0", "away1", "away2", "away3", "away4", "away5"];
const BURST_MESSAGES: u64 = 4;
const BURST_INTERVAL: Duration = Duration::from_millis(300);

pub struct BusyGroup {
    sender: Api,
    sent: Cell<u64>,
}

impl BusyGroup {
    pub async fn create(cluster: &Cluster) -> Result<Self> {
        let sender = api(cluster, "talker")?;
        sender
            .create_group(Some(GROUP.into()), GROUP, &MEMBERS)
            .await?;
        Ok(Self {
            sender,
            sent: Cell::new(0),
        })
    }

    pub async fn send_until(&self, is_over: &Cell<bool>) -> Result<()> {
        while !is_over.get() {
            let first = self.sent.replace(self.sent.get() + BURST_MESSAGES);
            let sends = (first..self.sent.get()).map(|number| {
                retried("send to the busy group", async move || {
                    self.sender
                        .send_with_id(GROUP, number.to_string(), text("hi"))
                        .await
                })
            });
            try_join_all(sends).await?;
            sleep(BURST_INTERVAL).await;
        }
        Ok(())
    }

    /// Each member counts each message once. An overtaken delivery would be missing.
    pub async fn check(&self, cluster: &Cluster) -> Result<()> {
        for member in MEMBERS {
            let (api, sent) = (api(cluster, member)?, self.sent.get());
            eventually(CALL_LIMIT, async || {
                let list = api.call(v1::ListConversationsRequest::default()).await?;
                ensure!(
                    list.unread_total == sent,
                    "{member} has {} of {sent} messages",
                    list.unread_total
                );
                Ok(())
            })
            .await?;
        }
        // Since the last start of each node, unless one of them is gone.
        if let Ok(metrics) = Scrape::of(cluster).await {
            count(
                "BufferedDelivery",
                metrics.sum("carillon_deliveries_buffered_total")? as usize,
            );
        }
        Ok(())
    }
}
