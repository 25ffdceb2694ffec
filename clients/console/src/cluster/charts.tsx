// The last hour of the main metrics.
//
// Each node keeps a point every 10 s in memory. `GetMetricHistory` returns them for one node, or combined for
// the cluster. `node_counts` says how many nodes each point includes.
import { useEffect, useRef, useState, useSyncExternalStore } from "react";
import uPlot from "uplot";
import { now, useCall } from "../api.ts";
import type { GetMetricHistoryResponse } from "../contract/admin.ts";
import { Button, Card, Loaded, Notice } from "../ui/blocks.tsx";
import { bytes, compact, duration } from "../ui/format.ts";

/** The time between two points of a node. More frequent calls would return nothing new. */
const STEP_MS = 10_000;
const HEIGHT_PX = 140;
/** A young cluster's charts show at least this period. */
const PERIOD_S_MIN = 300;
/** One for each series of a chart, so a metric has at most two. Keep 6 digits: the area appends an alpha. */
const COLOURS = ["#6d66f2", "#e08a00"];

interface Metric {
  title: string;
  format: (value: number) => string;
  /** The labels by the names of the series. */
  series: Record<string, string>;
}

const latency = (title: string, name: string): Metric => ({
  title,
  format: duration,
  series: { [`${name}_p50_ms`]: "median", [`${name}_p99_ms`]: "p99" },
});
const MAIN: Metric[] = [
  latency("Time to store a message", "ack"),
  latency("Time to deliver it", "delivery"),
  {
    title: "Traffic per second",
    format: compact,
    series: { sends_per_s: "sends", deliveries_per_s: "deliveries" },
  },
  {
    title: "Failures per second",
    format: compact,
    series: { server_errors_per_s: "server", webhook_failures_per_s: "webhooks" },
  },
];
const MORE: Metric[] = [
  { title: "Connections", format: compact, series: { streams: "streams" } },
  latency("Time to sync the disk", "fsync"),
  { title: "CPU cores", format: value => compact(value / 1_000), series: { cpu_millicores: "used" } },
  { title: "Memory", format: bytes, series: { memory_bytes: "used" } },
  {
    title: "Waiting work",
    format: compact,
    series: { operations_in_flight: "operations", deliveries_pending: "deliveries" },
  },
  {
    title: "Lag",
    format: value => duration(value * 1_000),
    series: { webhook_lag_s: "webhooks", notification_lag_s: "notifications" },
  },
];

export const useHistory = (node_id?: number) =>
  useCall("Admin.GetMetricHistory", { node_id }, { live: STEP_MS });

/**
 * The values of a series, with `null` for a gap. A point without nodes is a gap. So is a 0 in a percentile
 * such as "ack_p99_ms": it means that nothing was measured.
 */
export function pointsOf({ series, node_counts = [] }: GetMetricHistoryResponse, name: string) {
  const values = series?.find(one => one.name === name)?.values ?? [];
  return node_counts.map((nodes, at) =>
    nodes && (values[at] || !/_p\d+_/.test(name)) ? (values[at] ?? 0) : null,
  );
}

const dark = matchMedia("(prefers-color-scheme: dark)");
const onScheme = (changed: () => void) => {
  dark.addEventListener("change", changed);
  return () => dark.removeEventListener("change", changed);
};
/** A canvas cannot use the variables of CSS, so it is drawn again when this changes. */
export const useIsDark = () => useSyncExternalStore(onScheme, () => dark.matches);
/** A variable has the colours of both schemes, and only a property chooses one. */
export function colourOf(name: string) {
  const probe = document.body.appendChild(document.createElement("span"));
  probe.style.color = `var(--carillon-${name})`;
  const { color } = getComputedStyle(probe);
  probe.remove();
  return color;
}
export const clock = (ms: number) => new Date(ms).toTimeString().slice(0, 5);

export function Charts({ nodeId }: { nodeId?: number }) {
  const [isAll, setAll] = useState(false);
  const toggle = (
    <Button aria-expanded={isAll} onClick={() => setAll(!isAll)}>
      {isAll ? "Fewer charts" : "More charts"}
    </Button>
  );
  return (
    <Card title="The last hour" actions={toggle}>
      <Loaded query={useHistory(nodeId)} everyMs={STEP_MS}>
        {history => (
          <>
            <UnreachableNotice nodeIds={history.unreachable_node_ids} />
            <div className="charts">
              {(isAll ? [...MAIN, ...MORE] : MAIN).map(metric => (
                <Chart key={metric.title} metric={metric} history={history} />
              ))}
            </div>
          </>
        )}
      </Loaded>
    </Card>
  );
}

/** Warns that the figures lack the nodes that do not answer. */
export const UnreachableNotice = ({ nodeIds }: { nodeIds?: number[] }) =>
  nodeIds && (
    <Notice tone="warning">
      These figures lack{" "}
      {nodeIds.length > 1 ? `nodes ${nodeIds.join(", ")}, which do` : `node ${nodeIds[0]}, which does`} not
      answer.
    </Notice>
  );

/** One metric. The caption has the values under the pointer, or else the newest ones. */
function Chart({ metric, history }: { metric: Metric; history: GetMetricHistoryResponse }) {
  const [element, plot, isDark] = [useRef<HTMLDivElement>(null), useRef<uPlot>(null), useIsDark()];
  const [pointedAt, setPointedAt] = useState<number | null>();
  const { first_at_ms = 0, step_ms = STEP_MS, node_counts = [] } = history;
  const times = node_counts.map((_, at) => (first_at_ms + at * step_ms) / 1_000);
  const series = Object.keys(metric.series).map(name => pointsOf(history, name));

  // Only another colour scheme needs a new chart. The next effect gives it new data.
  useEffect(() => {
    const options = optionsOf(metric, element.current!.clientWidth, setPointedAt);
    const chart = new uPlot(options, [times, ...series], element.current!);
    const sizes = new ResizeObserver(([entry]) =>
      chart.setSize({ width: entry!.contentRect.width, height: HEIGHT_PX }),
    );
    sizes.observe(element.current!);
    plot.current = chart;
    return () => (sizes.disconnect(), chart.destroy());
  }, [isDark]);

  useEffect(() => plot.current?.setData([times, ...series]), [history]);
  const at = pointedAt ?? times.length - 1;

  return (
    <figure className="chart">
      <figcaption>
        <h3>{metric.title}</h3>
        {Object.values(metric.series).map((label, index) => {
          const value = series[index]![at];
          return (
            <span key={label}>
              <i style={{ background: COLOURS[index] }} />
              <span className="muted">{label}</span> {typeof value === "number" ? metric.format(value) : "–"}
            </span>
          );
        })}
      </figcaption>
      <div ref={element} aria-hidden />
    </figure>
  );
}

/** The options of a metric's chart. `onPoint` gets the index of the point under the pointer. */
function optionsOf(metric: Metric, width: number, onPoint: (index?: number | null) => void): uPlot.Options {
  const axis = { stroke: colourOf("muted"), font: "11px system-ui", ticks: { show: false } };

  return {
    width,
    height: HEIGHT_PX,
    padding: [8, 18, 0, 0],
    legend: { show: false },

    // The charts share their pointer, so all captions show the same time.
    cursor: { y: false, drag: { x: false }, sync: { key: "metrics", scales: ["x", null] } },
    hooks: { setCursor: [({ cursor }) => onPoint(cursor.idx)] },

    scales: {
      x: {
        // Show at least the minimum period, so that the first few points do not fill the chart.
        range: (_, first, last) =>
          last ? [Math.min(first, last - PERIOD_S_MIN), last] : [now() / 1_000 - PERIOD_S_MIN, now() / 1_000],
      },
      // 15 % of free space above the line. A series of zeros gets the range 0 to 1.
      y: { range: (_, __, highest) => [0, highest * 1.15 || 1] },
    },

    // The time axis, then the value axis.
    axes: [
      {
        ...axis,
        size: 24,
        space: 60,
        // The possible seconds between two labels.
        incrs: [60, 120, 300, 600, 900, 1_800],
        grid: { show: false },
        values: (_, all) => all.map(s => clock(s * 1_000)),
      },
      {
        ...axis,
        size: 54,
        space: 36,
        grid: { stroke: colourOf("border"), width: 1 },
        values: (_, all) => all.map(metric.format),
      },
    ],

    series: [
      // uPlot's first series is the time, so the data of series `at` is at `at + 1`.
      {},
      ...Object.keys(metric.series).map((_, at) => ({
        stroke: COLOURS[at],
        // Only the first series has an area. "1f" makes its colour 12 % opaque.
        fill: at ? undefined : `${COLOURS[0]}1f`,
        width: 1.75,
        // A point between two gaps has no line, so only such a point gets a dot.
        points: {
          show: false,
          size: 4,
          fill: COLOURS[at],
          filter: (chart: uPlot) => isolatedIndexes(chart.data[at + 1]!),
        },
      })),
    ],
  };
}

/** The indexes of the values that have a gap on both sides. */
const isolatedIndexes = (values: ArrayLike<number | null | undefined>) =>
  Array.from(values).flatMap((value, at) =>
    value != null && values[at - 1] == null && values[at + 1] == null ? at : [],
  );
