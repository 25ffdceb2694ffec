// What the pages about the cluster share.
//
// These are the live reads, and the words for the states of nodes and shards. A drain moves leaders and
// clients away from a node, and a decommission moves its replicas too.
import { LIVE_MS, useCall, useCalls } from "../api.ts";
import type { NodeStatus, ShardStatus } from "../contract/admin.ts";
import { Badge, type Tone } from "../ui/blocks.tsx";
import { duration, sh, words } from "../ui/format.ts";

/** The list of more shards than this has megabytes, so it is fetched less often. */
const MANY_SHARDS = 500;
const MANY_SHARDS_EVERY_MS = 10_000;
/** For this long after its start, a node that receives replicas counts as joining. */
const JOINING_S = 600;
const JUST_STARTED_S = 60;
/** Nodes that have started together with the oldest one are not marked as new, as in a new cluster. */
const STARTED_TOGETHER_S = 2;

/** What a node in such a state is called when its drain is done. */
const DONE: Record<string, string> = {
  NODE_STATE_DRAINING: "drained",
  NODE_STATE_DECOMMISSIONING: "decommissioned",
};

export const useCluster = () => useCall("Admin.GetCluster", {}, { live: true });
export const useNodes = () => useCall("Admin.ListNodes", {}, { live: true });
export const useMoves = () => useCall("Admin.ListMoves", {}, { live: true });

/**
 * Set if the console's node misses both a quorum and a node. It cannot tell an outage from being cut off.
 * `hasQuorum`: it still sees that of the meta group.
 */
export function usePartialView() {
  const cluster = useCluster().data ?? {};
  const { answering_node_id, nodes = 0, nodes_up = 0, shards = 0, shards_with_leader = 0 } = cluster;
  const hasQuorum = Boolean(cluster.meta_leader_node_id);
  if (nodes_up === nodes || (hasQuorum && shards_with_leader === shards)) return undefined;
  return { node: answering_node_id, nodes, nodes_up, hasQuorum };
}

/** The query of all shards and its interval, for `<Loaded>`. */
export function useShards() {
  const everyMs = (useCluster().data?.shards ?? 0) > MANY_SHARDS ? MANY_SHARDS_EVERY_MS : LIVE_MS;
  return { query: useCall("Admin.ListShards", {}, { live: everyMs }), everyMs };
}

/** Returns a function that gives the state of a node in a word or two. */
export function useStateOf() {
  const [{ nodes = [] } = {}, { moves = [] } = {}] = [useNodes().data, useMoves().data];
  const oldestS = Math.max(0, ...nodes.map(node => node.uptime_seconds ?? 0));
  // A node's state stays the same when its drain ends. Its counts cannot prove the end either, because only
  // GetDrain knows whether the node still leads the meta group (shard 0).
  const leaving = nodes.filter(({ up, state = "" }) => up && DONE[state]);
  const requests = leaving.map(({ node_id, state }) => ({ node_id, target_state: state }));
  const drains = useCalls("Admin.GetDrain", requests, { live: true });
  const done = leaving.filter((_, at) => drains[at]!.isSuccess && drains[at]!.data.done);
  return (node: NodeStatus) =>
    stateOf(
      node,
      moves.some(move => move.target_node_id === node.node_id),
      done.some(one => one.node_id === node.node_id),
      oldestS,
    );
}

/**
 * The first match wins, so faults come before planned states. `isReceiving`: a replica moves to the node.
 * `isDone`: its drain has ended. `oldestS`: the longest uptime of any node.
 */
function stateOf(node: NodeStatus, isReceiving: boolean, isDone: boolean, oldestS: number): [Tone, string] {
  if (node.state === "NODE_STATE_LOST") return ["critical", "lost"];
  if (!node.up)
    return [
      "critical",
      node.unreachable_ms ? `down for ${duration(Math.max(1_000, node.unreachable_ms))}` : "down",
    ];
  if (node.stopping) return ["warning", "stopping"];
  if (node.disk_pressure) return ["critical", "disk full"];
  if (isDone) return ["warning", DONE[node.state!]!];
  if (node.state && node.state !== "NODE_STATE_ACTIVE") return ["warning", words(node.state, "NODE_STATE_")];
  const { uptime_seconds = 0, replicas_placed } = node;
  const isNewer = oldestS - uptime_seconds > STARTED_TOGETHER_S;
  // No node reports that it joins. A young node does if it has no replicas yet, or if it has started after
  // the others and still gets some.
  if (((isNewer && isReceiving) || !replicas_placed) && uptime_seconds < JOINING_S)
    return ["info", "joining"];
  return isNewer && uptime_seconds < JUST_STARTED_S ? ["info", "just started"] : ["good", "up"];
}

export function NodeBadge({ node }: { node: NodeStatus }) {
  const [tone, text] = useStateOf()(node);
  return <Badge tone={tone}>{text}</Badge>;
}

/** The states of shards, the worst first. */
export const SHARD_TONES: Record<string, Tone> = {
  SHARD_STATE_UNAVAILABLE: "critical",
  SHARD_STATE_RECOVERING: "critical",
  SHARD_STATE_UNDER_REPLICATED: "warning",
  SHARD_STATE_MERGING: "info",
  SHARD_STATE_SPLITTING: "info",
  SHARD_STATE_MOVING: "info",
  SHARD_STATE_OVER_REPLICATED: "info",
  SHARD_STATE_HEALTHY: "good",
};

export const ShardBadge = ({ shard: { state = "SHARD_STATE_UNSPECIFIED" } }: { shard: ShardStatus }) => (
  <Badge tone={SHARD_TONES[state]}>{words(state, "SHARD_STATE_")}</Badge>
);

/**
 * Makes the `kubectl` commands for the cluster's resource `ImCluster`, short `imc`. Returns undefined unless
 * the Kubernetes operator runs the cluster.
 */
export function useKubectl() {
  const { name = "", namespace } = useCluster().data?.kubernetes ?? {};
  const command = (words: string) => `kubectl ${words}${sh` --namespace ${namespace}`}`;
  const patch = (spec: object) => command(sh`patch imc ${name} --type merge -p ${JSON.stringify({ spec })}`);
  return name ? { name, command, patch } : undefined;
}
