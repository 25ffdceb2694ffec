// One shard: its replicas, and the changes of its placement.
//
// A shard is a Raft group that holds a range of slots, the hash values of ids. Shard 0 is the meta group,
// which stores the cluster's own data and has no slots. It cannot be split, and its replicas cannot be moved
// here.
//
// The node's JSON leaves out 0, false and empty lists, so an absent field means that value.
import { useCall } from "../api.ts";
import { useSettings } from "../cluster/settings.tsx";
import { ShardBadge, useKubectl, useMoves, useNodes } from "../cluster/state.tsx";
import { Moves } from "../cluster/tables.tsx";
import type { NodeStatus, ShardStatus } from "../contract/admin.ts";
import { href, useId } from "../location.ts";
import { Action } from "../ui/action.tsx";
import { Badge, Card, Field, Loaded, NodeLink, Notice, Page, Stat } from "../ui/blocks.tsx";
import { bytes, compact, count, sh, words } from "../ui/format.ts";
import { Table } from "../ui/table.tsx";

export function ShardPage() {
  const shard_id = Number(useId());
  return Number.isInteger(shard_id) ? <Shard shard_id={shard_id} /> : <Page title="No such shard" />;
}

function Shard({ shard_id }: { shard_id: number }) {
  const query = useCall("Admin.ListShards", { shard_id }, { live: true });
  const [shard, nodes = [], moves] = [query.data?.shards?.[0], useNodes().data?.nodes, useMoves()];
  return (
    <Page
      title={shard_id ? `Shard ${shard_id}` : "Meta group"}
      about={shard && <ShardBadge shard={shard} />}
      actions={shard && <Actions shard={shard} nodes={nodes} />}
    >
      <Loaded query={query}>{() => shard && <Replicas shard={shard} nodes={nodes} />}</Loaded>
      <Moves list={moves.error ? undefined : moves.data} shardId={shard_id} />
    </Page>
  );
}

function Replicas({ shard, nodes }: { shard: ShardStatus; nodes: NodeStatus[] }) {
  const leader = shard.replicas?.find(replica => replica.node_id === shard.leader_node_id);
  const newest = Math.max(0, ...(shard.replicas ?? []).map(replica => replica.last_log_index ?? 0));
  /** A column with a figure that only a replica that answers has. */
  const known = (title: string, text: (replica: NonNullable<typeof leader>) => string) => ({
    title,
    end: true,
    cell: (replica: NonNullable<typeof leader>) => (replica.role === "UNKNOWN" ? "–" : text(replica)),
  });
  const runbook = shard.shard_id ? "CarillonShardUnavailable" : "CarillonMetaGroupUnavailable";

  return (
    <>
      {!shard.available && (
        <Notice tone="critical">
          It has not shown a quorum to this node, so its commands fail here. See the{" "}
          <a href={href("runbooks", runbook)}>runbook</a>.
        </Notice>
      )}
      <div className="stats">
        <Stat
          label="Leader"
          note={shard.preferred_leader_node_id && `preferred: node ${shard.preferred_leader_node_id}`}
        >
          {leader ? `node ${leader.node_id}` : "none"}
        </Stat>
        {shard.shard_id && (
          <Stat label="Slots" note={shard.rules && `rules: ${shard.rules.join(", ")}`}>
            {shard.slot_first ?? 0}–{shard.slot_last ?? 0}
          </Stat>
        )}
        <Stat label="Size">{bytes(shard.size_bytes)}</Stat>
        <Stat
          label="Commands per second"
          note={
            shard.shard_id && <a href={href("load", undefined, { shard: shard.shard_id })}>Who makes them?</a>
          }
        >
          {leader ? compact(leader.commands_per_s) : "–"}
        </Stat>
      </div>
      <Card title="Replicas">
        <Table
          label="Replicas"
          rows={shard.replicas}
          columns={[
            { title: "Node", cell: replica => <NodeLink id={replica.node_id} /> },
            {
              title: "Zone",
              cell: replica => nodes.find(node => node.node_id === replica.node_id)?.zone ?? "–",
            },
            {
              title: "Role",
              cell: ({ role }) =>
                role === "UNKNOWN" ? (
                  <Badge tone="critical">no answer</Badge>
                ) : (
                  <Badge tone={role === "LEADER" ? "info" : "neutral"}>{words(role)}</Badge>
                ),
            },
            known("Term", replica => count(replica.term)),
            known("Applied index", replica => count(replica.applied_index)),
            known("Entries behind", replica => count(newest - (replica.applied_index ?? 0))),
            known("Size", replica => bytes(replica.state_bytes)),
          ]}
        />
      </Card>
    </>
  );
}

function NodeField({ label, name, ids }: { label: string; name: string; ids: (number | undefined)[] }) {
  return (
    <Field label={label}>
      <select name={name}>
        {ids.map(id => (
          <option key={id} value={id}>
            node {id}
          </option>
        ))}
      </select>
    </Field>
  );
}

function Actions({
  shard: { shard_id = 0, replicas = [], ...shard },
  nodes,
}: {
  shard: ShardStatus;
  nodes: NodeStatus[];
}) {
  const [kubectl, { manager, shards_min = 1 } = {}] = [useKubectl(), useSettings().data?.settings];
  // A split raises `shards_min`. If the Kubernetes operator manages that setting, the node rejects the split,
  // so the dialog shows a `kubectl` command instead.
  const withShards = (shards: number) =>
    manager?.settings?.includes("shards_min") ? kubectl?.patch({ shards }) : undefined;
  const name = shard_id ? `shard ${shard_id}` : "the meta group";
  const holders = replicas.map(replica => replica.node_id);
  const followers = replicas.filter(replica => replica.role === "FOLLOWER").map(replica => replica.node_id);
  const free = nodes.filter(
    node => node.up && node.state === "NODE_STATE_ACTIVE" && !holders.includes(node.node_id),
  );
  // Each of these changes needs a quorum of the shard.
  if (!shard.available) return null;

  return (
    <>
      {followers.length > 0 && (
        <Action
          method="Admin.TransferLeader"
          request={({ to }) => ({ shard_id, target_node_id: Number(to) })}
          label="Transfer leadership"
          title={`Transfer the leadership of ${name}`}
          command={({ to }) => sh`carillon admin transfer-leader ${shard_id} ${to}`}
        >
          <NodeField label="New leader" name="to" ids={followers} />
        </Action>
      )}
      {shard_id > 0 && free.length > 0 && (
        <Action
          method="Admin.MoveReplica"
          request={({ from, to, force }) => ({
            force: !!force,
            shard_id,
            source_node_id: Number(from),
            target_node_id: Number(to),
          })}
          label="Move a replica"
          title={`Move a replica of ${name}`}
          command={({ from, to, force }) =>
            sh`carillon admin move ${shard_id} --from ${from} --to ${to}` + (force ? " --force" : "")
          }
          onDone={() => "The move has started"}
        >
          <div className="row">
            <NodeField label="From" name="from" ids={holders} />
            <NodeField label="To" name="to" ids={free.map(node => node.node_id)} />
          </div>
          <label className="row">
            <input type="checkbox" name="force" /> Move it even if the cluster would move it back
          </label>
        </Action>
      )}
      {shard_id > 0 && shard.slot_first !== shard.slot_last && (
        <Action
          method="Admin.SplitShard"
          request={{ shard_id }}
          label="Split"
          title={`Split ${name}`}
          command={sh`carillon admin split ${shard_id}`}
          kubectl={withShards(shards_min + 1)}
          onDone={({ new_shard_id }) => `The split has started. The new shard is ${new_shard_id}`}
        >
          <p>A new shard on the same nodes gets half of the slots. The nodes copy nothing.</p>
        </Action>
      )}
    </>
  );
}
