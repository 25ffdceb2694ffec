// The responses of a cluster that is too large to start here. The Kubernetes operator manages it.
import type { Method, Response } from "../src/api.ts";
import type { Pass } from "../src/contract/admin.ts";

const range = (length: number) => Array.from({ length }, (_, index) => index);

export function responsesOf(
  nodes: number,
  shards: number,
  deadNodeId: number,
): { [M in Method]?: Response<M> } {
  const minuteMs = Date.now() - (Date.now() % 60_000);
  const slotOf = (shard: number) => Math.floor((shard * 4_096) / shards);
  const passesOf = (index: number): Pass[] => {
    const error = index === 76 ? "cannot read the log" : undefined;
    const scrub: Pass = { kind: "PASS_KIND_SCRUB", started_at_ms: minuteMs, percent: index % 100, error };
    const compare: Pass = { kind: "PASS_KIND_COMPARE_REPLICAS", cluster_wide: true, started_at_ms: minuteMs };
    // The leader of the meta group changes, so two nodes report the pass of the cluster.
    return index < 2 ? [scrub, { ...compare, percent: 41 - index }] : [scrub];
  };
  return {
    "Admin.GetCluster": {
      cluster_name: "chat",
      nodes,
      nodes_up: nodes - 1,
      shards,
      shards_with_leader: shards,
      replication_factor: 3,
      kubernetes: { namespace: "shop", name: "chat" },
    },
    "Admin.GetClusterSettings": {
      settings: { shards_min: shards, manager: { name: "ImCluster shop/chat", settings: ["shards_min"] } },
    },
    "Admin.ListNodes": {
      nodes: range(nodes).map(index => ({
        node_id: index + 1,
        up: index + 1 !== deadNodeId,
        state: "NODE_STATE_ACTIVE",
        uptime_seconds: 86_400,
        zone: "abc"[index % 3],
        peer_address: `chat-${index}.shop.svc:7701`,
        replicas_placed: Math.round((3 * shards) / nodes),
        round_trips_us: range(nodes).map(other => (other % 3 === index % 3 ? 200 : 1_500)),
        passes: index + 1 === deadNodeId ? [] : passesOf(index),
      })),
    },
    "Admin.ListShards": {
      shards: range(shards).map(index => {
        const ids = range(3).map(replica => ((index + replica) % nodes) + 1);
        const leader_node_id = ids.find(id => id !== deadNodeId);
        return {
          shard_id: index + 1,
          slot_first: slotOf(index),
          slot_last: slotOf(index + 1) - 1,
          available: true,
          leader_node_id,
          state: ids.includes(deadNodeId) ? "SHARD_STATE_UNDER_REPLICATED" : "SHARD_STATE_HEALTHY",
          placed_replicas: ids.map(node_id => ({ node_id })),
          replicas: ids.map(node_id => ({
            node_id,
            role: node_id === deadNodeId ? "UNKNOWN" : node_id === leader_node_id ? "LEADER" : "FOLLOWER",
          })),
        };
      }),
    },
    "Admin.GetTiers": {
      shards: range(shards).map(index => ({ shard_id: index + 1, hot_bytes: index << 18 })),
    },
    "Admin.GetLoad": {
      minutes: range(60).map(minute => ({
        at_ms: minuteMs - (59 - minute) * 60_000,
        slots: range(64).map(row => row * 64),
        commands: range(64).map(row => (row === 20 && minute > 40 ? 9_000 : (row * minute * 37) % 900)),
      })),
      shards: range(shards).map(index => ({ shard_id: index + 1, commands_per_s: 1_000 / (index + 1) })),
    },
  };
}
