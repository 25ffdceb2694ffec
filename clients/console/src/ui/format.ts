// Figures as people read them. An absent number is 0, because JSON leaves 0 out.

const exact = new Intl.NumberFormat("en");
const short = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });

/** 12,345 */
export const count = (value = 0) => exact.format(value);
/** 12.3K. Below 1 it keeps two decimals, because three significant digits would show 0.00123. */
export const compact = (value = 0) => short.format(value < 1 ? Number(value.toFixed(2)) : value);
/** 1 node, 2 nodes */
export const plural = (value = 0, noun: string) => `${count(value)} ${noun}${value === 1 ? "" : "s"}`;
export const percent = (part = 0, whole = 0) => `${whole ? Math.round((100 * part) / whole) : 0} %`;
export const sum = <T>(items: T[] = [], value: (item: T) => number | undefined) =>
  items.reduce((total, item) => total + (value(item) ?? 0), 0);

/** Uses the largest unit that fits, with one decimal below 10 of it. `units` must ascend. */
function scaled(value: number, units: [name: string, size: number][]) {
  const [name, size] = units.findLast(([, size]) => value >= size) ?? units[0]!;
  return `${Number((value / size).toFixed(value < 10 * size ? 1 : 0))} ${name}`;
}

/** 1.5 GiB */
export const bytes = (value = 0) =>
  scaled(
    value,
    ["B", "KiB", "MiB", "GiB", "TiB"].map((name, power) => [name, 1024 ** power]),
  );

/**
 * 2.5 ms, 40 s, 3 min, 5 h, 2 d. From 10 s on it rounds down to whole seconds, and then to whole minutes, so
 * that it never shows "60 s".
 */
export const duration = (ms = 0) =>
  scaled(ms < 10_000 ? ms : ms - (ms % (ms < 60_000 ? 1_000 : 60_000)), [
    ["ms", 1],
    ["s", 1_000],
    ["min", 60_000],
    ["h", 3_600_000],
    ["d", 86_400_000],
  ]);

/** The local time, with the date unless it is today. */
export function time(ms: number) {
  const date = new Date(ms);
  const isToday = date.toDateString() === new Date().toDateString();
  return date.toLocaleString("en", {
    dateStyle: isToday ? undefined : "medium",
    timeStyle: "medium",
    hour12: false,
  });
}

/** `words("NODE_STATE_LOST", "NODE_STATE_")` is "lost". UNDER_REPLICATED gets a hyphen. */
export const words = (value = "", prefix = "") =>
  value
    .replace(prefix, "")
    .replace(/_(?=REPLICATED)/, "-")
    .replaceAll("_", " ")
    .toLowerCase();
export const sentence = (text = "") => text.charAt(0).toUpperCase() + text.slice(1);

/** A template for commands that quotes its values for a shell: sh`carillon user ban ${id}`. */
export const sh = (texts: TemplateStringsArray, ...values: (string | number | undefined)[]) =>
  String.raw(
    { raw: texts },
    ...values.map((value = "") =>
      /^[\w@+=:,./-]+$/.test(String(value)) ? value : `'${String(value).replaceAll("'", "'\\''")}'`,
    ),
  );

/** The command line for an API method without a CLI command of its own. It acts as `user`, if given. */
export const callCommand = (method: string, request: object, user?: string) =>
  `carillon call${user ? sh` --as ${user}` : ""}${sh` ${method} ${JSON.stringify(request)}`}`;
