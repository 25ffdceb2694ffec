// What is where, and what moves?
//
// The page has three views, which the URL selects: the map of the nodes, the shards, and the settings.
import { ClusterMap } from "../cluster/map.tsx";
import { Settings } from "../cluster/settings.tsx";
import { NodeBadge, useCluster, useMoves, useNodes, useShards } from "../cluster/state.tsx";
import { Disk, diskUsed, Moves, Notices, ShardTable } from "../cluster/tables.tsx";
import type { NodeStatus } from "../contract/admin.ts";
import { href, useUrlQuery } from "../location.ts";
import { Card, Loaded, NodeLink, Page } from "../ui/blocks.tsx";
import { bytes, count, plural } from "../ui/format.ts";
import { Table } from "../ui/table.tsx";

/** With more nodes, the round trips are those between zones. */
const MATRIX_NODES_MAX = 12;
/** Nodes measure their round trips every 5 s. Before this uptime, a 0 may only mean "not measured yet". */
const MEASURED_S = 15;
const VIEWS = { Map: MapView, Shards: ShardsView, Settings };
/** One empty list for all renders, so that the map can keep its memoized layout. */
const NONE: never[] = [];

export function NodesPage() {
  const [{ view = "map" }] = useUrlQuery();
  const { nodes, shards, replication_factor } = useCluster().data ?? {};
  const views = Object.entries(VIEWS).map(([name, View]) => ({ name, id: name.toLowerCase(), View }));
  const { View } = views.find(one => one.id === view) ?? views[0]!;
  return (
    <Page
      title="Nodes and shards"
      about={
        nodes &&
        `${plural(nodes, "node")} · ${plural(shards, "shard")} with ${plural(replication_factor, "replica")} each`
      }
      actions={views.map(({ name, id }) => (
        <a
          key={id}
          className="button"
          href={href("nodes", undefined, { view: id })}
          aria-current={id === view && "page"}
        >
          {name}
        </a>
      ))}
    >
      <View />
    </Page>
  );
}

function MapView() {
  const [nodes, shards, moves] = [useNodes(), useShards(), useMoves()];
  // The settings and placement rules that the cluster cannot meet now.
  const unmet = useCluster().data?.placement?.unmet ?? [];
  // After a failed call, the old moves may have ended, so none are shown.
  const running = (!moves.error && moves.data) || undefined;

  return (
    <Loaded query={nodes}>
      {({ nodes: list = NONE }) => (
        <>
          <Card title="Map">
            {/* If the call for the nodes has failed, the page already says that its data is old. */}
            <Loaded
              {...shards}
              query={{ ...shards.query, ...(nodes.error && { error: null, isFetching: false }) }}
            >
              {({ shards = NONE }) => (
                <ClusterMap nodes={list} shards={shards} moves={running?.moves ?? NONE} />
              )}
            </Loaded>
          </Card>

          <Notices tone="warning" texts={unmet.map(goal => goal.reason ?? "")} />
          <Moves list={running} />

          <Card title="Nodes">
            <Table
              label="Nodes"
              // Nodes that are down come first. The sort copies, because `RoundTrips` needs the original
              // order.
              rows={list.toSorted((a, b) => Number(!!a.up) - Number(!!b.up))}
              step={20}
              columns={[
                { title: "Node", cell: node => <NodeLink id={node.node_id} />, sort: node => node.node_id },
                { title: "State", cell: node => <NodeBadge node={node} /> },

                // The zone has a column only if a node has one, and the release only if they differ.
                list.some(node => node.zone) && {
                  title: "Zone",
                  cell: node => node.zone,
                  sort: node => node.zone ?? "",
                },
                { title: "Address", cell: node => node.client_address },
                new Set(list.flatMap(node => node.version ?? [])).size > 1 && {
                  title: "Release",
                  cell: node => node.version ?? "–",
                  sort: node => node.version ?? "",
                },
                {
                  title: "Replicas",
                  end: true,
                  cell: node => count(node.replicas_placed),
                  sort: node => node.replicas_placed,
                },
                figure("Leaders", node => node.leaders, count),
                figure("Connections", node => node.sessions, count),
                figure("Memory", node => node.memory_bytes, bytes),
                {
                  title: "Disk",
                  end: true,
                  cell: node => <Disk node={node} />,
                  sort: node => diskUsed(node) / (node.disk_bytes ?? 1),
                },
              ]}
            />
          </Card>

          {list.length > 1 && <RoundTrips nodes={list} />}
        </>
      )}
    </Loaded>
  );
}

/** A column with a figure that only a node that answers has. */
function figure(
  title: string,
  sort: (node: NodeStatus) => number | undefined,
  format: (value?: number) => string,
) {
  return { title, sort, end: true, cell: (node: NodeStatus) => (node.up ? format(sort(node)) : "–") };
}

function ShardsView() {
  return (
    <Card title="Shards">
      <Loaded {...useShards()}>{({ shards }) => <ShardTable shards={shards} />}</Loaded>
    </Card>
  );
}

/**
 * A matrix of the round trips. A node's `round_trips_us` has the order of `nodes`, so the groups hold
 * indexes, and `nodes` must keep the order of the response. 0 means that the two nodes have no link.
 */
function RoundTrips({ nodes }: { nodes: NodeStatus[] }) {
  const isByNode = nodes.length <= MATRIX_NODES_MAX;
  const nameOf = ({ node_id, zone }: NodeStatus) =>
    isByNode ? `node ${node_id}` : zone ? `zone ${zone}` : "no zone";
  const groups = [...Map.groupBy(nodes.keys(), at => nameOf(nodes[at]!))];

  function slowest(sources: number[], targets: number[]) {
    const isUp = (at: number) => (nodes[at]!.uptime_seconds ?? 0) >= MEASURED_S && nodes[at]!.up;
    const trips = sources
      .filter(isUp)
      .flatMap(from =>
        targets.filter(to => to !== from && isUp(to)).map(to => nodes[from]!.round_trips_us?.[to] ?? 0),
      );
    if (!trips.length) return <span className="muted">–</span>;
    if (trips.includes(0)) return <b className="broken">no link</b>;
    return `${(trips.reduce((a, b) => Math.max(a, b)) / 1_000).toFixed(2)} ms`;
  }

  return (
    <Card title="Round trips" about={!isByNode && "The slowest between the nodes of two zones."}>
      <Table
        label="Round trips"
        rows={groups}
        columns={[
          { title: "From", cell: ([name]) => name },
          ...groups.map(([name, targets]) => ({
            title: `To ${name}`,
            end: true,
            cell: ([, sources]: (typeof groups)[number]) => slowest(sources, targets),
          })),
        ]}
      />
    </Card>
  );
}
