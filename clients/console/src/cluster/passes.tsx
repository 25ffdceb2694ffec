// The table of passes: the background work that reads all data of a node, or of the cluster.
//
// Each node reports its own passes, and the leader of the meta group also those of the cluster. While that
// leader changes, two nodes may report them, or none.
import { now } from "../api.ts";
import type { NodeStatus, Pass } from "../contract/admin.ts";
import { Badge, Bar, NodeLink, Prose, Time, useTicking } from "../ui/blocks.tsx";
import { duration, percent, words } from "../ui/format.ts";
import { Table } from "../ui/table.tsx";

type Row = Pass & { node_id?: number };

/** compare-replicas */
const nameOf = (pass: Pass) => words(pass.kind, "PASS_KIND_").replaceAll(" ", "-");
const noteOf = (pass: Pass) => pass.error || (pass.waits_for && `waits for ${pass.waits_for}`);
/** Orders the states, the worst first: overdue, failing, running, waiting. */
const rankOf = (pass: Pass) => (pass.overdue ? 0 : pass.error ? 1 : pass.started_at_ms ? 2 : 3);

/** The passes of the cluster, each kind once. Then those of the nodes, the worst first. */
function rowsOf(nodes: NodeStatus[]): Row[] {
  const all = nodes.flatMap(({ node_id, passes = [] }) => passes.map(pass => ({ ...pass, node_id })));
  const by = (field: "finished_at_ms" | "started_at_ms" | "percent", a: Pass, b: Pass) =>
    (a[field] ?? 0) - (b[field] ?? 0);
  // Of two reports, the more advanced one is that of the new leader. A map keeps the last.
  const ofCluster = all
    .filter(pass => pass.cluster_wide)
    .sort((a, b) => by("finished_at_ms", a, b) || by("started_at_ms", a, b) || by("percent", a, b));
  const once = [...new Map(ofCluster.map(pass => [pass.kind, pass])).values()];
  return [
    ...once.sort((a, b) => nameOf(a).localeCompare(nameOf(b))),
    ...all.filter(pass => !pass.cluster_wide).sort((a, b) => rankOf(a) - rankOf(b)),
  ];
}

function State({ pass: { overdue, error, started_at_ms, due_at_ms } }: { pass: Pass }) {
  const waiting = useTicking(() => {
    if (!due_at_ms) return "idle";
    const seconds = Math.ceil((due_at_ms - now()) / 1_000);
    return seconds > 0 ? `next in ${duration(seconds * 1_000)}` : "due";
  });
  if (overdue || error) return <Badge tone="warning">{overdue ? "overdue" : "failing"}</Badge>;
  return started_at_ms ? <Badge tone="info">running</Badge> : <Badge>{waiting}</Badge>;
}

export function Passes({ nodes = [] }: { nodes?: NodeStatus[] }) {
  const rows = rowsOf(nodes);
  return (
    <Table
      label="Passes"
      rows={rows}
      step={15}
      empty={<p className="muted">The nodes that answer report no passes.</p>}
      columns={[
        { title: "Pass", cell: pass => <span className="unbroken">{nameOf(pass)}</span>, sort: nameOf },
        {
          title: "Where",
          cell: pass => (pass.cluster_wide ? "cluster" : <NodeLink id={pass.node_id} />),
          sort: pass => (pass.cluster_wide ? 0 : pass.node_id),
        },
        { title: "State", cell: pass => <State pass={pass} />, sort: rankOf },
        {
          title: "Progress",
          cell: pass =>
            pass.started_at_ms ? (
              <span className="unbroken">
                <Bar part={pass.percent} whole={100} tone={pass.overdue || pass.error ? "warning" : "info"} />{" "}
                {percent(pass.percent, 100)}
              </span>
            ) : (
              <span className="muted">–</span>
            ),
          sort: pass => pass.percent,
        },
        {
          title: "Last finished",
          cell: pass => (
            <span className="unbroken">
              {pass.finished_at_ms ? <Time ms={pass.finished_at_ms} ago /> : "never"}
            </span>
          ),
          sort: pass => pass.finished_at_ms,
        },
        rows.some(noteOf) && { title: "Note", cell: pass => <Prose>{noteOf(pass)}</Prose> },
      ]}
    />
  );
}
