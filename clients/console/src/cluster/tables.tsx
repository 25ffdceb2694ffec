// The tables that several pages about the cluster show.
//
// The node's JSON leaves out 0, false and empty lists, so an absent field means that value. Shard 0 is the
// meta group, which stores the cluster's own data and has no slots.
import { ArrowRight } from "lucide-react";
import type { ListMovesResponse, NodeStatus, ShardStatus } from "../contract/admin.ts";
import { Action } from "../ui/action.tsx";
import { Bar, Card, Empty, NodeLink, Notice, Prose, ShardLink, Time, type Tone } from "../ui/blocks.tsx";
import { bytes, compact, count, percent, sh, words } from "../ui/format.ts";
import { Table } from "../ui/table.tsx";
import { SHARD_TONES, ShardBadge } from "./state.tsx";

const NOTICES_MAX = 3;

/** `SHARD_TONES` lists the worst state first. */
const rankOf = (shard: ShardStatus) => Object.keys(SHARD_TONES).indexOf(shard.state ?? "");
const rateOf = (shard: ShardStatus) => shard.replicas?.find(one => one.role === "LEADER")?.commands_per_s;

/** Shards, those in the worst state first. */
export function ShardTable({ shards = [] }: { shards?: ShardStatus[] }) {
  return (
    <Table
      label="Shards"
      rows={shards.toSorted((a, b) => rankOf(a) - rankOf(b))}
      empty={<Empty title="No shards" />}
      columns={[
        { title: "Shard", cell: shard => <ShardLink id={shard.shard_id} />, sort: shard => shard.shard_id },
        { title: "State", cell: shard => <ShardBadge shard={shard} />, sort: rankOf },
        {
          title: "Leader",
          cell: shard => (shard.leader_node_id ? <NodeLink id={shard.leader_node_id} /> : "none"),
          sort: shard => shard.leader_node_id,
        },
        {
          title: "Nodes",
          // The nodes that the cluster intends. The meta group has only its actual replicas.
          cell: shard => (shard.placed_replicas ?? shard.replicas)?.map(one => one.node_id).join(", "),
        },
        {
          title: "Slots",
          end: true,
          // The meta group's id is absent, so its cell stays empty.
          cell: shard => shard.shard_id && `${shard.slot_first ?? 0}–${shard.slot_last ?? 0}`,
          sort: shard => shard.slot_first,
        },
        { title: "Commands/s", end: true, cell: shard => compact(rateOf(shard)), sort: rateOf },
        { title: "Size", end: true, cell: shard => bytes(shard.size_bytes), sort: shard => shard.size_bytes },
      ]}
    />
  );
}

export const diskUsed = (node: NodeStatus) => (node.disk_bytes ?? 0) - (node.disk_free_bytes ?? 0);

export function Disk({ node }: { node: NodeStatus }) {
  if (!node.up) return "–";
  return (
    <>
      <Bar part={diskUsed(node)} whole={node.disk_bytes} tone={node.disk_pressure ? "critical" : "info"} />{" "}
      {percent(diskUsed(node), node.disk_bytes)} of {bytes(node.disk_bytes)}
    </>
  );
}

/** The first texts of a list that can have one for each shard. */
export function Notices({ tone, texts }: { tone: Tone; texts: string[] }) {
  return (
    texts.length > 0 && (
      <Notice tone={tone}>
        {texts.slice(0, NOTICES_MAX).map((text, at) => (
          <p key={at}>
            <Prose>{text}</Prose>
          </p>
        ))}
        {texts.length > NOTICES_MAX && <p>And {count(texts.length - NOTICES_MAX)} more.</p>}
      </Notice>
    )
  );
}

/** The running moves, splits and merges, of all shards or of one. Without any, it shows nothing. */
export function Moves({ list = {}, shardId }: { list?: ListMovesResponse; shardId?: number }) {
  const { moves = [], splits = [], merges = [], blockers = [] } = list;
  const rows = [
    ...moves.map(move => ({
      ...move,
      what: (
        <span className="row">
          {move.source_node_id ? <NodeLink id={move.source_node_id} /> : "new"}
          <ArrowRight aria-label="to" />
          {move.target_node_id ? <NodeLink id={move.target_node_id} /> : "removed"}
        </span>
      ),
      progress: move.snapshot_bytes_total ? (
        <>
          <Bar part={move.snapshot_bytes_sent} whole={move.snapshot_bytes_total} />{" "}
          {bytes(move.snapshot_bytes_sent)} of {bytes(move.snapshot_bytes_total)}
        </>
      ) : (
        words(move.phase, "MOVE_PHASE_")
      ),
      // A move can be cancelled only before it changes the voters, and a merge only before its commit. A
      // split never can.
      cancel: move.phase === "MOVE_PHASE_CATCHING_UP" && ("move" as const),
    })),
    ...splits.map(split => ({
      ...split,
      what: `splits off shard ${split.new_shard_id}`,
      progress: "splitting",
      cancel: false as const,
    })),
    ...merges.map(merge => ({
      ...merge,
      what: `absorbs shard ${merge.absorbed_shard_id}`,
      progress: words(merge.phase, "MERGE_PHASE_"),
      cancel: /COLOCATING|PREPARING/.test(merge.phase ?? "") && ("merge" as const),
    })),
  ].filter(row => shardId === undefined || shardId === (row.shard_id ?? 0));

  // Blockers say why work cannot start. They concern the whole cluster, so alone they show only there.
  if (!rows.length && (shardId !== undefined || !blockers.length)) return null;

  return (
    <Card title="Moves">
      <Notices tone="warning" texts={blockers} />
      <Table
        label="Moves"
        rows={rows}
        rowKey={row => `${row.shard_id} ${row.started_at_ms}`}
        columns={[
          { title: "Shard", cell: row => <ShardLink id={row.shard_id} /> },
          { title: "Change", cell: row => row.what },
          { title: "Why", cell: row => words(row.reason?.split("_REASON_")[1]) },
          { title: "Progress", cell: row => row.progress },
          {
            title: "Started",
            end: true,
            cell: ({ shard_id = 0, started_at_ms, cancel }) => (
              <span className="row end">
                <Time ms={started_at_ms} ago />
                {cancel && (
                  <Action
                    method={cancel === "move" ? "Admin.CancelMove" : "Admin.CancelMerge"}
                    request={{ shard_id }}
                    label="Stop"
                    title={`Cancel the ${cancel} of shard ${shard_id}`}
                    command={sh`carillon admin ${cancel} ${shard_id} --cancel`}
                  >
                    <p>The cluster starts it again if it still needs it.</p>
                  </Action>
                )}
              </span>
            ),
          },
        ]}
      />
    </Card>
  );
}
