// Is chat working, and what must I do?
//
// The start page shows the cluster's verdict on its health, its problems, main figures and events. Each
// problem links to a runbook, which is built into the console and also shown by this file.
import { BookOpen, CircleCheck, CircleHelp, OctagonAlert, TriangleAlert } from "lucide-react";
import { useCall, useMay } from "../api.ts";
import { Charts, pointsOf, useHistory } from "../cluster/charts.tsx";
import { useCluster, useNodes, usePartialView } from "../cluster/state.tsx";
import type { GetClusterResponse, Problem } from "../contract/admin.ts";
import { href, useId } from "../location.ts";
import {
  Badge,
  Card,
  Empty,
  Loaded,
  NodeLink,
  Notice,
  Page,
  Prose,
  ShardLink,
  Stat,
  Time,
  useIsOld,
} from "../ui/blocks.tsx";
import { compact, count, duration, plural, sentence, sum, words } from "../ui/format.ts";
import { Table } from "../ui/table.tsx";

/** The HTML of each runbook by its name, from build.mjs. */
declare const RUNBOOKS: Record<string, string>;

const LINKS_MAX = 8;
/** The problems that the page Integrations has details and a test for. */
const INTEGRATION_KINDS = /_(WEBHOOK|PUSH|NOTIFICATION|TOKEN)_/;
/** The faults of a node cause the problems of shards, so they come first, also if they are less severe. */
const CAUSE_KINDS = /_(NODE_\w+|DISK_STALLED|DISK_PRESSURE|DATA_DAMAGED|APPLY_FAILED)$/;
/** Webhook failures count if they are in this many last points: one minute. */
const RECENT_POINTS = 6;

const HEALTH = {
  HEALTH_HEALTHY: { tone: "good", name: "Healthy", icon: CircleCheck, verdict: "Chat is working" },
  HEALTH_DEGRADED: {
    tone: "warning",
    name: "Degraded",
    icon: TriangleAlert,
    verdict: "Chat is working, but needs attention",
  },
  HEALTH_UNAVAILABLE: {
    tone: "critical",
    name: "Unavailable",
    icon: OctagonAlert,
    verdict: "Chat is failing for some or all users",
  },
  HEALTH_UNSPECIFIED: {
    tone: "neutral",
    name: "Unknown",
    icon: CircleHelp,
    verdict: "The state of the cluster is unknown",
  },
} as const;

/** The health for a node that may be cut off: chat may work at the other nodes. */
const NO_QUORUM_HERE = {
  ...HEALTH.HEALTH_UNAVAILABLE,
  name: "No quorum here",
  verdict: "This node reaches no quorum",
} as const;

/** Returns a function that gives the words for a health. */
export function useHealthOf() {
  const mayBeCutOff = usePartialView()?.hasQuorum === false;
  return (health: keyof typeof HEALTH) =>
    mayBeCutOff && health === "HEALTH_UNAVAILABLE" ? NO_QUORUM_HERE : HEALTH[health];
}

const isCause = ({ kind = "PROBLEM_KIND_UNSPECIFIED" }: Problem) => Number(CAUSE_KINDS.test(kind));

export function OverviewPage() {
  const [problems, cluster] = [useCall("Admin.ListProblems", {}, { live: true }), useCluster()];
  const events = useCall("Admin.ListEvents", {}, { live: true });
  // An old answer proves nothing, so the verdict is then "unknown".
  const [isOld, healthOf] = [useIsOld(problems), useHealthOf()];

  return (
    <Page
      title="Overview"
      about={cluster.data && `${cluster.data.cluster_name} · release ${cluster.data.version}`}
    >
      <Loaded query={problems}>
        {({ health, problems = [] }) => {
          const { tone, icon: Icon, verdict } = healthOf((!isOld && health) || "HEALTH_UNSPECIFIED");
          return (
            <section className="verdict" data-tone={tone}>
              <header>
                <Icon />
                <h2>{verdict}</h2>
                <span>
                  {problems.length
                    ? plural(problems.length, "problem")
                    : !isOld && "Each shard has shown a quorum."}
                </span>
              </header>

              {/* Causes come before the problems that follow from them. */}
              {problems
                .toSorted((a, b) => isCause(b) - isCause(a))
                .map((problem, at) => (
                  <ProblemRow key={at} problem={problem} />
                ))}
            </section>
          );
        }}
      </Loaded>

      <Loaded query={cluster}>{cluster => <Figures cluster={cluster} />}</Loaded>
      <Charts />

      <Card title="Events">
        <Loaded query={events}>
          {({ events = [] }) => (
            <Table
              label="Events"
              rows={events.toReversed()}
              step={8}
              empty={<Empty title="No events yet" />}
              columns={[
                { title: "Time", cell: event => <Time ms={event.occurred_at_ms} /> },
                { title: "Event", cell: event => <Prose>{event.message}</Prose> },
                { title: "By", end: true, cell: event => <span className="muted">{event.actor}</span> },
              ]}
            />
          )}
        </Loaded>
      </Card>
    </Page>
  );
}

function ProblemRow({ problem }: { problem: Problem }) {
  const { kind, severity, message, action, runbook = "", node_ids = [], shard_ids = [] } = problem;
  const tone =
    severity === "SEVERITY_CRITICAL" ? "critical" : severity === "SEVERITY_WARNING" ? "warning" : "info";
  // Links to the page Integrations only if the person's roles allow the call that it shows.
  const hasTest = useMay()("Backend.ListRecentErrors") && INTEGRATION_KINDS.test(kind ?? "");
  const links = [
    ...node_ids.map(id => <NodeLink key={id} id={id} />),
    // A node and a shard may have the same id, so shards get negative keys. Node ids begin at 1.
    ...shard_ids.map(id => <ShardLink key={-id} id={id} />),
  ];

  return (
    <article className="problem">
      <div className="row">
        <h3>{sentence(words(kind, "PROBLEM_KIND_"))}</h3>
        <Badge tone={tone}>{tone}</Badge>
      </div>
      <p>
        <Prose>{message}</Prose>
      </p>
      <p className="muted">
        <Prose>{action}</Prose>
      </p>
      <div className="row">
        <a className="button" href={href("runbooks", /(\w+)\.md$/.exec(runbook)?.[1] ?? runbook)}>
          <BookOpen /> Runbook
        </a>
        {hasTest && <a href={href("integrations")}>Integrations</a>}
        {links.slice(0, LINKS_MAX)}
        {links.length > LINKS_MAX && (
          <span className="muted">and {count(links.length - LINKS_MAX)} more</span>
        )}
      </div>
    </article>
  );
}

function Figures({ cluster }: { cluster: GetClusterResponse }) {
  const [history, nodes, may] = [useHistory(), useNodes(), useMay()];
  // A standby is a read-only copy of another cluster. A demotion stops all writes, so that a standby can take
  // over.
  const { nodes_up = 0, shards = 0, shards_with_leader = 0, standby, demotion } = cluster;
  // After a failed call the figures show a dash, because old ones would look current.
  const points = (name: string) => (history.data && !history.error ? pointsOf(history.data, name) : []);
  const last = (name: string, format: (value: number) => string) => {
    const value = points(name).at(-1);
    return typeof value === "number" ? format(value) : "–";
  };

  return (
    <>
      {standby && (
        <Notice>
          This cluster is a standby, and accepts no writes. It has the changes of its source through{" "}
          <Time ms={standby.replicated_through_ms} />.
        </Notice>
      )}
      {demotion && (
        <Notice tone="warning">
          This cluster accepts no writes: it is {words(demotion.phase, "DEMOTION_PHASE_")}.
        </Notice>
      )}
      {points("webhook_failures_per_s").slice(-RECENT_POINTS).some(Boolean) && (
        <Notice tone="warning">
          Webhooks have failed in the last minute.{" "}
          {may("Backend.ListRecentErrors") ? (
            <a href={href("integrations")}>See why</a>
          ) : (
            "A developer sees why under Integrations."
          )}
        </Notice>
      )}
      <div className="stats">
        <Stat label="Nodes up" tone={nodes_up < (cluster.nodes ?? 0) ? "critical" : undefined}>
          {nodes_up} of {cluster.nodes ?? 0}
        </Stat>
        <Stat label="Shards with a leader" tone={shards_with_leader < shards ? "critical" : undefined}>
          {count(shards_with_leader)} of {count(shards)}
        </Stat>
        <Stat label="Connections">
          {nodes.data && !nodes.error ? count(sum(nodes.data.nodes, node => node.sessions)) : "–"}
        </Stat>
        <Stat label="Messages/s">{last("sends_per_s", compact)}</Stat>
        <Stat label="Time to store, p99">{last("ack_p99_ms", duration)}</Stat>
      </div>
    </>
  );
}

export function RunbookPage() {
  const name = useId() ?? "";
  // The HTML comes from the build, so it is safe to insert. A `Map` keeps a name such as "constructor" from
  // finding a property of all objects.
  const html = new Map(Object.entries(RUNBOOKS)).get(name);
  return (
    <Page title={name} about="Runbook">
      {html ? (
        <div className="card runbook" dangerouslySetInnerHTML={{ __html: html }} />
      ) : (
        <Empty title="This release has no such runbook" />
      )}
    </Page>
  );
}
