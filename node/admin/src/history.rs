//! `GetMetricHistory` and `GetLoad`: combines what the nodes have in memory. Has no state.
//!
//! Each node keeps samples of its metrics, and counts the commands of each slot by minute. A slot
//! is one of 4,096 hash values of ids, and a shard is a range of slots. Nodes that do not answer
//! are listed in the response, so that the others' data still shows.

use carillon_auth::caller::Access;
use carillon_clock::now;
use carillon_core::ids::{NodeId, SLOTS, ShardId, Slot, SlotRange};
use carillon_proto::admin::{
    GetLoadRequest, GetLoadResponse, GetMetricHistoryRequest, GetMetricHistoryResponse, ShardLoad,
};
use carillon_proto::internal::GetMetricSamplesRequest;
use carillon_routing::calls::CallError;
use carillon_shard::load::{Counts, LoadMinutes, combine};
use carillon_telemetry::history::series;
use tonic::Status;

use crate::AdminService;
use crate::errors::no_such_node;

/// A point is reported only after this time, in milliseconds. Earlier, some nodes may not have taken
/// their sample, and a caller that polls would keep the incomplete point.
const SAMPLED_WITHIN_MS: i64 = 1_000;
/// The default of `slots_per_cell`: the consecutive slots whose load the response adds up.
const SLOTS_PER_CELL: u32 = 16;
/// A shard with fewer commands per second is nearly idle, and never gets `split_cannot_help`.
const ADVISED_COMMANDS_PER_S_MIN: f64 = 10.0;

impl AdminService {
    pub(super) async fn get_metric_history(
        &self,
        request: GetMetricHistoryRequest,
    ) -> Result<GetMetricHistoryResponse, Status> {
        let (since_ms, wanted) = (request.since_ms, NodeId(request.node_id));
        let (me, is_all) = (self.context.cluster.me(), request.node_id == 0);
        let through_ms = now().0 - SAMPLED_WITHIN_MS;
        let mut others = self.context.calls.others();
        others.retain(|node| is_all || *node == wanted);

        // `others` has only the wanted node by now. So if it is empty in the second branch, that
        // node does not exist.
        let mut samples = if is_all || wanted == me {
            self.node.metric_samples(since_ms)
        } else if others.is_empty() {
            return Err(no_such_node(&CallError::NoSuchNode(wanted), wanted));
        } else {
            Vec::new()
        };

        let answers = self.context.calls.ask(others, move |client| async move {
            let request = GetMetricSamplesRequest { since_ms };
            client.get_metric_samples(request).await
        });
        let mut unreachable_node_ids = Vec::new();
        for (node, answer) in answers.await {
            match answer {
                Some(answer) => samples.extend(answer.samples),
                None => unreachable_node_ids.push(node.0),
            }
        }
        Ok(GetMetricHistoryResponse {
            unreachable_node_ids,
            ..series(&samples, through_ms)
        })
    }

    pub(super) async fn get_load(
        &self,
        mut request: GetLoadRequest,
    ) -> Result<GetLoadResponse, Status> {
        // A caller who may only read sees the load, but not the ids of conversations and senders.
        let ids_hidden = self.caller.may_administer(Access::Write).is_err();
        request.slots_per_cell = match request.slots_per_cell {
            0 => SLOTS_PER_CELL,
            given => given.min(u32::from(SLOTS)),
        };
        // 0 means all shards. For another id, fail if the shard does not exist.
        if request.shard_id != 0 {
            self.descriptor(ShardId(request.shard_id)).await?;
        }

        let others = self.context.calls.others();
        let answers = self.context.calls.ask(others, move |client| async move {
            client.get_load(request).await
        });
        let mut answers = answers.await;
        answers.insert(self.context.cluster.me(), Some(self.node.load(request)));

        let (mut minutes, mut parts) = (LoadMinutes::default(), Vec::new());
        let mut unreachable_node_ids = Vec::new();
        for (node, answer) in answers {
            let Some(answer) = answer else {
                unreachable_node_ids.push(node.0);
                continue;
            };

            // A shard that has changed its leader has parts from several nodes, which `combine`
            // adds up.
            parts.extend(answer.shards);
            for minute in answer.minutes {
                let counts = minute.commands.into_iter().map(u64::from).zip(minute.bytes);
                for (slot, (commands, bytes)) in minute.slots.into_iter().zip(counts) {
                    minutes.add(minute.at_ms, slot, Counts { commands, bytes });
                }
            }
        }

        let (meta, mut shards) = (self.context.cluster.meta(), combine(parts));
        for shard in &mut shards {
            let known = meta.map.shard(ShardId(shard.shard_id));
            shard.split_cannot_help = known.is_some_and(|of| is_one_conversation(shard, of.slots));
            if ids_hidden {
                hide_ids(shard);
            }
        }
        Ok(GetLoadResponse {
            minutes: minutes.since(request.since_ms, request.slots_per_cell),
            slots_per_cell: request.slots_per_cell,
            shards,
            unreachable_node_ids,
            ids_hidden,
        })
    }
}

/// Whether one conversation in these slots makes most of a shard's load. A split cannot divide a
/// slot, so it would not help. The busiest conversation is the first. If its slot is elsewhere, its
/// load here is deliveries to users, which a split does divide.
fn is_one_conversation(shard: &ShardLoad, slots: SlotRange) -> bool {
    shard.commands_per_s >= ADVISED_COMMANDS_PER_S_MIN
        && shard.conversations.first().is_some_and(|first| {
            2.0 * first.commands_per_s > shard.commands_per_s
                && slots.contains(Slot::of(first.conversation_id.as_bytes()))
        })
}

fn hide_ids(shard: &mut ShardLoad) {
    for conversation in &mut shard.conversations {
        conversation.conversation_id.clear();
    }
    for sender in &mut shard.senders {
        sender.user_id.clear();
    }
}

#[cfg(test)]
mod tests {
    use carillon_proto::admin::ConversationLoad;

    use super::*;

    #[test]
    fn split_cannot_help_when_an_own_conversation_is_most_of_the_load() {
        let shard = |all: f64, own: f64| ShardLoad {
            commands_per_s: all,
            conversations: vec![ConversationLoad {
                conversation_id: "town".to_owned(),
                commands_per_s: own,
                bytes_per_s: 0.0,
            }],
            ..ShardLoad::default()
        };
        assert!(is_one_conversation(&shard(100.0, 60.0), SlotRange::ALL));
        assert!(!is_one_conversation(&shard(100.0, 40.0), SlotRange::ALL));
        assert!(!is_one_conversation(&shard(1.0, 1.0), SlotRange::ALL));
        // A split divides the deliveries of a conversation on another shard.
        let first = Slot((Slot::of(b"town").0 + 1) % SLOTS);
        let others = SlotRange { first, last: first };
        assert!(!is_one_conversation(&shard(100.0, 60.0), others));
    }
}
