// The live map: zones hold nodes, and nodes hold the replicas of shards.
//
// It shows at a glance where the leaders are, what moves, and what has failed. Shard 0 is the meta group,
// which stores the cluster's own data.
import { useMemo, useState } from "react";
import type { Move, NodeStatus, ShardStatus } from "../contract/admin.ts";
import { to } from "../location.ts";
import { Badge } from "../ui/blocks.tsx";
import { duration, plural } from "../ui/format.ts";
import { useStateOf } from "./state.tsx";

/** With more replicas, in the cluster or on a node, the map draws dots in place of numbered links. */
const LINKS_MAX = 600;
const LINKS_PER_NODE_MAX = 100;
/** The height of a node's dots is at most about a third of their width. */
const DOT_COLUMNS_MIN = 24;

const KINDS = {
  leader: "leader",
  follower: "follower",
  moving: "moving",
  silent: "no answer",
  stuck: "no quorum",
};
type Replica = { id: number; kind: keyof typeof KINDS };

/** The replicas of each node, also those that are only planned or still moving there. */
function replicasByNode(nodes: NodeStatus[], shards: ShardStatus[], moves: Move[]) {
  const byNode = new Map(nodes.map(node => [node.node_id, { isUp: node.up, replicas: [] as Replica[] }]));
  const moveOf = new Map(moves.map(move => [move.shard_id ?? 0, move]));
  // `placed_replicas` are those that the cluster intends, and `replicas` those that Raft has now.
  for (const { shard_id: id = 0, replicas = [], placed_replicas = [], leader_node_id, available } of shards) {
    const { source_node_id, target_node_id } = moveOf.get(id) ?? {};
    for (const nodeId of new Set([
      ...[...placed_replicas, ...replicas].map(one => one.node_id),
      target_node_id,
    ])) {
      // Without a move, `target_node_id` is undefined, and finds no node.
      const node = byNode.get(nodeId);
      const role = replicas.find(replica => replica.node_id === nodeId)?.role ?? "UNKNOWN";
      // Each later line overrides the earlier ones. UNKNOWN is a replica that has not answered.
      let kind: Replica["kind"] = nodeId === leader_node_id ? "leader" : "follower";
      if (!available) kind = "stuck";
      if (role === "UNKNOWN") kind = "silent";
      if (nodeId === source_node_id || nodeId === target_node_id) kind = "moving";
      node?.replicas.push({ id, kind: node.isUp ? kind : "silent" });
    }
  }
  return byNode;
}

/** A small cluster shows a link for each replica. A large one is dense, and shows dots. */
export function ClusterMap({
  nodes,
  shards,
  moves,
}: {
  nodes: NodeStatus[];
  shards: ShardStatus[];
  moves: Move[];
}) {
  const [pointedId, setPointedId] = useState<number>();
  const byNode = useMemo(() => replicasByNode(nodes, shards, moves), [nodes, shards, moves]);
  const counts = [...byNode.values()].map(node => node.replicas.length);
  const most = Math.max(0, ...counts);

  // The product counts each node as if it had the most replicas, so it is an upper bound for the links.
  const isDense = most > LINKS_PER_NODE_MAX || most * counts.length > LINKS_MAX;

  // `stateOf` returns a tone, such as "good", and the state in a word or two.
  const stateOf = useStateOf();
  // Among many nodes, those that need attention come first.
  const isQuiet = (node: NodeStatus) => Number(!isDense || stateOf(node)[0] === "good");
  const sorted = nodes.toSorted((a, b) => isQuiet(a) - isQuiet(b));
  const zones = [...Map.groupBy(sorted, node => node.zone ?? "")].sort(([a], [b]) => a.localeCompare(b));

  return (
    <>
      <div className="map" data-dense={isDense || undefined}>
        {zones.map(([zone, nodes]) => (
          <div key={zone} className="zone">
            {(zone || zones.length > 1) && <h3 className="muted">{zone ? `Zone ${zone}` : "No zone"}</h3>}
            {nodes.map(node => {
              const { replicas } = byNode.get(node.node_id)!;
              const [tone, state] = stateOf(node);
              return (
                <div
                  key={node.node_id}
                  className="node"
                  data-tone={tone}
                  role="group"
                  aria-label={`Node ${node.node_id}`}
                >
                  <header>
                    <a href={to.node(node.node_id!)}>Node {node.node_id}</a>
                    {!(isDense && tone === "good") && <Badge tone={tone}>{state}</Badge>}
                  </header>
                  {isDense ? (
                    <Dots replicas={replicas} most={most} />
                  ) : (
                    <div className="replicas" onPointerLeave={() => setPointedId(undefined)}>
                      {replicas.map(({ id, kind }) => (
                        <a
                          key={id}
                          href={to.shard(id)}
                          // The table of shards has the same links for the keyboard.
                          tabIndex={-1}
                          title={`${id ? `Shard ${id}` : "Meta group"}: ${KINDS[kind]}`}
                          data-kind={kind}
                          data-pointed={id === pointedId || undefined}
                          onPointerEnter={() => setPointedId(id)}
                        >
                          {id || "M"}
                        </a>
                      ))}
                    </div>
                  )}
                  {!isDense && (
                    <small className="muted">
                      {node.up
                        ? `${plural(node.sessions, "connection")} · started ${duration((node.uptime_seconds || 1) * 1_000)} ago`
                        : node.peer_address}
                    </small>
                  )}
                </div>
              );
            })}
          </div>
        ))}
      </div>
      <div className="legend muted">
        {Object.entries(KINDS).map(([kind, name]) => (
          <span key={kind}>
            <i data-kind={kind} /> {name}
          </span>
        ))}
        {!isDense && <span>Numbers are shards. M is the meta group.</span>}
      </div>
    </>
  );
}

/** One path for each kind of replica, because thousands of elements would make the page slow. */
function Dots({ replicas, most }: { replicas: Replica[]; most: number }) {
  const columns = Math.max(DOT_COLUMNS_MIN, Math.ceil(Math.sqrt(3 * most)));
  const order = Object.keys(KINDS);
  // Each dot is a square of 0.8 in a grid of 1. `most` gives all nodes the same grid.
  const dots = replicas
    .toSorted((a, b) => order.indexOf(a.kind) - order.indexOf(b.kind))
    .map(({ kind }, at) => ({ kind, path: `M${at % columns} ${Math.floor(at / columns)}h.8v.8h-.8z` }));
  const kinds = [...Map.groupBy(dots, dot => dot.kind)];
  const label = kinds.map(([kind, dots]) => `${KINDS[kind]}: ${dots.length}`).join(", ") || "no replicas";
  return (
    <svg viewBox={`0 0 ${columns} ${Math.ceil(most / columns)}`} role="img" aria-label={label}>
      {kinds.map(([kind, dots]) => (
        <path key={kind} data-kind={kind} d={dots.map(dot => dot.path).join("")} />
      ))}
    </svg>
  );
}
