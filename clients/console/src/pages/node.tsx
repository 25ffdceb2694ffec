// One node: how is it, and may I stop it?
//
// A cordoned node gets no new replicas. A drain moves its leaders and clients away for a restart, and a
// decommission moves its replicas too. A lost node is expected never to return.
import { useCall } from "../api.ts";
import { Charts } from "../cluster/charts.tsx";
import { NodeBadge, useCluster, useKubectl, useNodes, useShards } from "../cluster/state.tsx";
import { Disk, Notices, ShardTable } from "../cluster/tables.tsx";
import type { NodeState, NodeStatus } from "../contract/admin.ts";
import { href, navigate, useId } from "../location.ts";
import { Action } from "../ui/action.tsx";
import { Bar, Card, Empty, Facts, Loaded, Notice, Page, Time } from "../ui/blocks.tsx";
import { bytes, count, duration, sh, words } from "../ui/format.ts";

export function NodePage() {
  const [id, nodes, shards] = [useId(), useNodes(), useShards()];
  const node = nodes.data?.nodes?.find(node => node.node_id === Number(id));
  return (
    <Page
      title={`Node ${id}`}
      about={node && <NodeBadge node={node} />}
      actions={node && <Actions node={node} />}
    >
      <Loaded query={nodes}>
        {() =>
          node ? (
            <>
              <div className="columns">
                <Details node={node} />
                <Drain node={node} />
              </div>
              {node.up && <Charts key={id} nodeId={node.node_id} />}
              <Card title="Its shards">
                <Loaded {...shards}>
                  {({ shards }) => (
                    <ShardTable
                      shards={shards?.filter(shard =>
                        shard.replicas?.some(one => one.node_id === node.node_id),
                      )}
                    />
                  )}
                </Loaded>
              </Card>
            </>
          ) : (
            <Empty title="The cluster has no such node" />
          )
        }
      </Loaded>
    </Page>
  );
}

function Details({ node }: { node: NodeStatus }) {
  const limit = node.memory_limit_bytes ? ` of ${bytes(node.memory_limit_bytes)}` : "";
  return (
    <Card title="Details">
      <Facts>
        {{
          Zone: node.zone,
          "Address for clients": node.client_address,
          "Address for nodes": node.peer_address,
          Replicas: count(node.replicas_placed),
          ...(node.up && {
            Leaders: count(node.leaders),
            Connections: count(node.sessions),
            // The node's JSON leaves out an uptime of 0 seconds.
            Release: `${node.version}, started ${duration((node.uptime_seconds || 1) * 1_000)} ago`,
            Memory: bytes(node.memory_bytes) + limit,
            Disk: <Disk node={node} />,
            Clock:
              node.clock_state &&
              `${words(node.clock_state, "CLOCK_STATE_")}, offset ${node.clock_offset_ms ?? 0} ms`,
          }),
        }}
      </Facts>
    </Card>
  );
}

/** Says whether the node may stop, and how far its drain is. */
function Drain({ node: { node_id, state, up } }: { node: NodeStatus }) {
  const isLeaving = state === "NODE_STATE_DECOMMISSIONING";
  // This changes nothing. It asks which safety checks that state would violate, also before a drain.
  const target_state = isLeaving ? state : "NODE_STATE_DRAINING";
  const query = useCall("Admin.GetDrain", { node_id, target_state }, { live: true, enabled: !!up });
  if (!up) {
    return (
      <Card title="This node does not answer">
        <p>
          Start it again, or mark it as lost to rebuild its replicas elsewhere. See the{" "}
          <a href={href("runbooks", "CarillonNodeDown")}>runbook</a>.
        </p>
      </Card>
    );
  }

  return (
    <Card title="May it stop?">
      <Loaded query={query}>
        {({ violations = [], blockers = [], ...drain }) => (
          <>
            <Notices tone="critical" texts={violations.map(text => `No: ${text}`)} />
            {!violations.length && !query.error && (
              <Notice tone={drain.done ? "good" : "info"}>
                {drain.done
                  ? "Yes. It is drained."
                  : drain.started_at_ms
                    ? "Not yet. It is being drained."
                    : "Yes, after a drain. Each shard keeps its quorum without this node."}
              </Notice>
            )}
            <Notices tone="warning" texts={blockers} />
            {drain.started_at_ms && (
              <Facts>
                {{
                  Started: <Time ms={drain.started_at_ms} ago />,
                  Phase: words(drain.phase, "DRAIN_PHASE_"),
                  "Leaders left": count(drain.leaders_remaining),
                  "Connections left": count(drain.sessions_remaining),
                  "Replicas left": isLeaving && (
                    <>
                      <Bar part={drain.percent} whole={100} /> {count(drain.replicas_remaining)},{" "}
                      {bytes(drain.bytes_remaining)}
                    </>
                  ),
                }}
              </Facts>
            )}
          </>
        )}
      </Loaded>
    </Card>
  );
}

function Actions({ node }: { node: NodeStatus }) {
  const [kubectl, nodes = 1] = [useKubectl(), useCluster().data?.nodes];
  const { node_id, up, state = "NODE_STATE_ACTIVE" } = node;
  // On Kubernetes, the address begins with the name of the Pod.
  const member = node.peer_address?.split(".")[0];

  /** The button that gives the node a state. `instead` is the `kubectl` command to use under the operator. */
  const set = (next: NodeState, label: string, verb: string, effect: string, instead?: string) =>
    next !== state && (
      <Action
        method="Admin.SetNodeState"
        request={{ node_id, state: next }}
        label={label}
        title={`${label}: node ${node_id}`}
        onDone={() => `Node ${node_id} is now ${words(next, "NODE_STATE_")}`}
        command={sh`carillon admin ${verb} ${node_id}`}
        kubectl={instead && kubectl?.command(instead)}
        danger={next === "NODE_STATE_LOST" || next === "NODE_STATE_DECOMMISSIONING"}
      >
        <p>{effect}</p>
      </Action>
    );

  // Such a node can only return to service, be marked as lost, or be removed once it has no replicas.
  const isGone = state === "NODE_STATE_LOST" || state === "NODE_STATE_DECOMMISSIONING";

  // prettier-ignore
  return (
    <>
      {set("NODE_STATE_ACTIVE", "Return to service", "uncordon", "The node gets replicas, leaders and clients again.")}
      {!isGone && set("NODE_STATE_CORDONED", "Cordon", "cordon", "The node keeps its replicas, and gets no new ones.")}
      {!isGone && up && set("NODE_STATE_DRAINING", "Drain", "drain", "Its leaders and clients move to other nodes, so that it can restart.", sh`delete pod ${member}`)}
      {!isGone && set("NODE_STATE_DECOMMISSIONING", "Decommission", "decommission", "Its leaders, clients and replicas move to other nodes, so that you can remove it.", sh`carillon scale ${kubectl?.name} ${nodes - 1} --remove ${member} --wait`)}
      {!up && set("NODE_STATE_LOST", "Mark as lost", "mark-lost", "The cluster rebuilds its replicas on other nodes.")}
      {isGone && !node.replicas_placed && (
        <Action method="Admin.RemoveNode" request={{ node_id }} label="Remove" title={`Remove node ${node_id}`} command={sh`carillon admin remove-node ${node_id}`} danger onDone={() => navigate("/nodes")}>
          <p>The node leaves the cluster permanently. It can return only as a new node.</p>
        </Action>
      )}
    </>
  );
}
