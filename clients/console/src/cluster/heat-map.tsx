// The load of each range of slots in each minute, on a canvas.
//
// Each user and conversation hashes to one of 4,096 slots, and a shard holds a range of them. So a busy
// conversation shows as a bright row, and the labels beside it name its shard.
import { useEffect, useRef, useState, type MouseEvent } from "react";
import { now } from "../api.ts";
import type { GetLoadResponse, ShardStatus } from "../contract/admin.ts";
import { bytes, compact } from "../ui/format.ts";
import { clock, useIsDark } from "./charts.tsx";

const SLOTS = 4_096;
/** The page must request the load with this value, so that each cell of the response is one row. */
export const SLOTS_PER_CELL = 64;
const ROWS = SLOTS / SLOTS_PER_CELL;
const MINUTE_MS = 60_000;
/** The number of columns. Nodes keep 60 minutes; the minimum keeps a short history from stretching. */
const [MINUTES_MIN, MINUTES_MAX] = [10, 60];
/** With more shards, their labels would overlap. */
const LABELS_MAX = 20;
/** From little load to the most. */
const RAMPS = {
  light: ["#e4e5fb", "#c7c8f8", "#a7a3f3", "#a37be6", "#c257c0", "#e0447e", "#e5372f"],
  dark: ["#23254a", "#34337a", "#5743a8", "#8c4bb8", "#cf559c", "#f97a5c", "#ffd166"],
};

interface Props {
  load: GetLoadResponse;
  unit: "commands" | "bytes";
  shards: ShardStatus[];
  selectedId?: number;
  onSelect: (shardId: number) => void;
}

/**
 * Lays the load out with a column for each minute, and a row for each range of slots. The last column is now.
 */
function gridOf(minutes: NonNullable<GetLoadResponse["minutes"]>, unit: Props["unit"]) {
  // `minutes` is oldest first. The nodes may have begun a minute that `now()` has not reached.
  const lastMs = Math.max(now() - (now() % MINUTE_MS), minutes.at(-1)?.at_ms ?? 0);
  const age = (lastMs - (minutes[0]?.at_ms ?? lastMs)) / MINUTE_MS;
  const columns = Math.min(MINUTES_MAX, Math.max(MINUTES_MIN, age + 1));
  const timeOf = (column: number) => lastMs - (columns - 1 - column) * MINUTE_MS;

  // A minute lists only its cells with load: `slots` and the values of `unit` are parallel lists.
  const cells = minutes.flatMap(({ at_ms = 0, slots = [], [unit]: values = [] }) =>
    slots.map((slot, at) => ({
      column: (at_ms - timeOf(0)) / MINUTE_MS,
      row: Math.floor(slot / SLOTS_PER_CELL),
      value: values[at] ?? 0,
    })),
  );
  const highest = cells.reduce((most, cell) => Math.max(most, cell.value), 1);
  return { lastMs, columns, timeOf, cells, highest };
}

/**
 * The canvas has one pixel for each cell, and the styles stretch it. A click selects the row's busiest shard.
 */
export function HeatMap({ load: { minutes = [] }, unit, shards, selectedId, onSelect }: Props) {
  const canvas = useRef<HTMLCanvasElement>(null);
  const ramp = RAMPS[useIsDark() ? "dark" : "light"];
  const [pointed, setPointed] = useState<{ column: number; row: number }>();
  const { lastMs, columns, timeOf, cells, highest } = gridOf(minutes, unit);

  useEffect(() => {
    const context = canvas.current!.getContext("2d")!;
    context.clearRect(0, 0, columns, ROWS);
    for (const { column, row, value } of cells) {
      // The square root keeps ordinary load visible beside a hot spot.
      context.fillStyle = ramp[Math.round(Math.sqrt(value / highest) * (ramp.length - 1))]!;
      context.fillRect(column, row, 1, 1);
    }
  }, [minutes, unit, ramp, lastMs]);

  // Shard 0 is the meta group, which stores the cluster's own data and has no slots.
  const owners = shards.filter(shard => shard.shard_id);
  /** The shards whose slots overlap a row. A small shard shares its row with others. */
  const ownersOf = (row: number) =>
    owners.filter(
      ({ slot_first = 0, slot_last = 0 }) =>
        slot_first < (row + 1) * SLOTS_PER_CELL && slot_last >= row * SLOTS_PER_CELL,
    );
  const rateOf = (shard: ShardStatus) =>
    Math.max(...(shard.replicas ?? []).map(one => one.commands_per_s ?? 0), 0);
  const busiestOf = (row: number) => ownersOf(row).sort((a, b) => rateOf(b) - rateOf(a))[0]?.shard_id;
  const cellAt = ({ nativeEvent: { offsetX, offsetY }, currentTarget }: MouseEvent) => ({
    column: Math.floor((offsetX / currentTarget.clientWidth) * columns),
    row: Math.floor((offsetY / currentTarget.clientHeight) * ROWS),
  });
  const format = (value = 0) => (unit === "bytes" ? bytes(value) : `${compact(value)} commands`);
  const band = ({ slot_first = 0, slot_last = 0 }: ShardStatus) => ({
    top: `${(100 * slot_first) / SLOTS}%`,
    height: `${(100 * (slot_last - slot_first + 1)) / SLOTS}%`,
  });

  return (
    <div className="heat-map">
      <div>
        <canvas
          ref={canvas}
          width={columns}
          height={ROWS}
          role="img"
          aria-label="The load of each range of slots in each minute. The table of shards has the current figures."
          onPointerMove={event => setPointed(cellAt(event))}
          onPointerLeave={() => setPointed(undefined)}
          onClick={event => onSelect(busiestOf(cellAt(event).row) ?? 0)}
        />
        {owners
          .filter(shard => owners.length <= LABELS_MAX || shard.shard_id === selectedId)
          .map(shard => (
            <small
              key={shard.shard_id}
              style={band(shard)}
              data-selected={shard.shard_id === selectedId || undefined}
            >
              <span>shard {shard.shard_id}</span>
            </small>
          ))}
      </div>
      <small>
        <span>{clock(timeOf(0))}</span>
        <span>{clock(timeOf(columns / 2))}</span>
        <span>now</span>
      </small>
      <div className="legend muted">
        <span>
          0 <i style={{ width: "7rem", background: `linear-gradient(90deg, ${ramp})` }} /> {format(highest)}{" "}
          in a minute
        </span>
        <span>
          {pointed
            ? `${clock(timeOf(pointed.column))}, shard ${busiestOf(pointed.row)}, slots from ${pointed.row * SLOTS_PER_CELL}: ${format(cells.find(cell => cell.row === pointed.row && cell.column === pointed.column)?.value)}`
            : "Select a hot spot to see who makes it."}
        </span>
      </div>
    </div>
  );
}
