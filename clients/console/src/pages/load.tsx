// Who makes a shard hot?
//
// Load is counted in commands: the writes in the Raft log of a shard. A shard holds a range of slots, and
// each conversation hashes to one slot. So a split helps against many busy conversations, but not against
// one. The URL has the selected shard and the unit of the heat map.
import { Moon } from "lucide-react";
import type { ReactNode } from "react";
import { useCall } from "../api.ts";
import { UnreachableNotice } from "../cluster/charts.tsx";
import { HeatMap, SLOTS_PER_CELL } from "../cluster/heat-map.tsx";
import { useShards } from "../cluster/state.tsx";
import type { ShardLoad } from "../contract/admin.ts";
import { href, useUrlQuery } from "../location.ts";
import {
  Bar,
  Button,
  Card,
  ConversationLink,
  Empty,
  Loaded,
  Notice,
  Page,
  ShardLink,
  UserLink,
} from "../ui/blocks.tsx";
import { bytes, compact, percent, sentence, sum } from "../ui/format.ts";
import { Table } from "../ui/table.tsx";

const EVERY_MS = 5_000;
const ROWS = 8;
/**
 * The page names a conversation that makes this share of the commands, and at least this many each second.
 */
const HOT_SHARE = 0.25;
const HOT_COMMANDS_PER_S = 1;
/** `GetLoad` returns the heat map's minutes from `since_ms` on. This time leaves out all of them. */
const NO_MINUTES_MS = Number.MAX_SAFE_INTEGER;

type Rates = { id?: string; commands_per_s?: number; bytes_per_s?: number };

/**
 * Adds up the rates of each id over the shards, the busiest first. A conversation also loads the shards of
 * its members' inboxes. The node hides ids from viewers, and such rows stay apart.
 */
function merged(rows: Rates[]): Rates[] {
  return [...Map.groupBy(rows, row => row.id ?? row).values()]
    .map(parts => ({
      id: parts[0]!.id,
      commands_per_s: sum(parts, part => part.commands_per_s),
      bytes_per_s: sum(parts, part => part.bytes_per_s),
    }))
    .sort((a, b) => b.commands_per_s - a.commands_per_s);
}

const conversationsOf = (shards: ShardLoad[]) =>
  merged(
    shards.flatMap(shard => shard.conversations ?? []).map(one => ({ ...one, id: one.conversation_id })),
  );
const sendersOf = (shards: ShardLoad[]) =>
  merged(shards.flatMap(shard => shard.senders ?? []).map(one => ({ ...one, id: one.user_id })));
const totalOf = (shards: ShardLoad[]) => sum(shards, shard => shard.commands_per_s);
const idle = <Empty icon={Moon} title="Nothing in the last 20 seconds" />;

export function LoadPage() {
  const [query, setQuery] = useUrlQuery();
  const [shard_id, unit] = [
    Number(query.shard) || undefined,
    query.unit === "bytes" ? "bytes" : "commands",
  ] as const;
  const load = useCall("Admin.GetLoad", { slots_per_cell: SLOTS_PER_CELL }, { live: EVERY_MS });
  // The call for all shards names conversations only for the busiest ones.
  const shardLoad = useCall(
    "Admin.GetLoad",
    { shard_id, since_ms: NO_MINUTES_MS },
    { live: EVERY_MS, enabled: !!shard_id },
  );
  const shardMap = useShards().query.data?.shards ?? [];
  const of = shard_id ? ` of shard ${shard_id}` : "";

  /** Shows the load of the selected shard, or without one that of `all`. */
  const selected = (all: ShardLoad[], show: (shards: ShardLoad[]) => ReactNode) =>
    shard_id ? (
      <Loaded query={shardLoad} everyMs={EVERY_MS}>
        {({ shards = [] }) => show(shards)}
      </Loaded>
    ) : (
      show(all)
    );

  const units = (["commands", "bytes"] as const).map(name => (
    <Button key={name} aria-pressed={name === unit} onClick={() => setQuery({ unit: name })}>
      {sentence(name)}
    </Button>
  ));

  return (
    <Page title="Load" about="The tables show the last 20 to 40 seconds.">
      <Loaded query={load} everyMs={EVERY_MS}>
        {({ shards = [], ...load }) => (
          <>
            <UnreachableNotice nodeIds={load.unreachable_node_ids} />
            <HotConversation shards={shards} />
            <div className="columns two">
              <Card title="Heat map" actions={units}>
                <HeatMap
                  load={load}
                  unit={unit}
                  shards={shardMap}
                  selectedId={shard_id}
                  onSelect={shard => setQuery({ shard })}
                />
              </Card>
              <Card
                title={`Busiest conversations${of}`}
                actions={shard_id && <Button onClick={() => setQuery({ shard: "" })}>All shards</Button>}
              >
                {selected(shards, shards => (
                  <Conversations shards={shards} isOneShard={!!shard_id} />
                ))}
              </Card>
              <Card title="Busiest shards">
                <Shares
                  label="Shard"
                  rows={shards.map(shard => ({ ...shard, id: String(shard.shard_id) }))}
                  total={totalOf(shards)}
                  name={id => <a href={href("load", undefined, { ...query, shard: id })}>shard {id}</a>}
                />
              </Card>
              <Card title={`Busiest senders${of}`} about="Their shares leave out the deliveries to inboxes.">
                {selected(shards, shards => (
                  <Shares
                    label="Sender"
                    rows={sendersOf(shards)}
                    total={totalOf(shards)}
                    name={id => <UserLink id={id} />}
                  />
                ))}
              </Card>
            </div>
          </>
        )}
      </Loaded>
    </Page>
  );
}

function Conversations({ shards, isOneShard }: { shards: ShardLoad[]; isOneShard: boolean }) {
  return (
    <>
      {isOneShard && shards[0]?.split_cannot_help && (
        <Notice>One conversation makes most of this load, so a split cannot help.</Notice>
      )}
      <Shares
        label="Conversation"
        rows={conversationsOf(shards)}
        total={totalOf(shards)}
        name={id => <ConversationLink id={id} />}
      />
    </>
  );
}

/** Names the busiest conversation, if it makes a large share of the load. */
function HotConversation({ shards }: { shards: ShardLoad[] }) {
  const { id, commands_per_s = 0 } = conversationsOf(shards)[0] ?? {};
  if (commands_per_s < Math.max(HOT_COMMANDS_PER_S, HOT_SHARE * totalOf(shards))) return null;
  // The shard that stores this conversation, if the conversation makes over half of its commands.
  // The node decides that in `split_cannot_help`, which is always about the shard's first conversation.
  const own = shards.find(
    shard => shard.split_cannot_help && shard.conversations?.[0]?.conversation_id === id,
  );
  return (
    <Notice tone="warning">
      <b>
        {id ? <ConversationLink id={id} /> : "One conversation"} makes{" "}
        {percent(commands_per_s, totalOf(shards))} of the load.
      </b>{" "}
      {own && (
        <>
          A split of <ShardLink id={own.shard_id} /> cannot help, because it cannot divide a conversation. Use
          slow mode, or isolate the conversation with a placement rule.
        </>
      )}
    </Notice>
  );
}

function Shares({
  label,
  rows,
  total,
  name,
}: {
  label: string;
  rows: Rates[];
  total: number;
  name: (id: string) => ReactNode;
}) {
  return (
    <Table
      label={`Load by ${label.toLowerCase()}`}
      rows={rows}
      step={ROWS}
      empty={idle}
      columns={[
        {
          title: label,
          cell: ({ id }) => (id ? name(id) : <span className="muted">hidden from viewers</span>),
        },
        {
          title: "Share",
          end: true,
          cell: row => (
            <>
              {percent(row.commands_per_s, total)} <Bar part={row.commands_per_s} whole={total} />
            </>
          ),
        },
        {
          title: "Commands/s",
          end: true,
          cell: row => compact(row.commands_per_s),
          sort: row => row.commands_per_s,
        },
        { title: "Bytes/s", end: true, cell: row => bytes(row.bytes_per_s), sort: row => row.bytes_per_s },
      ]}
    />
  );
}
