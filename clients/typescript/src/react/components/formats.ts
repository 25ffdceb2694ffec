// Dates, sizes and lists in the user's language.
//
// `ChatProvider` calls `createFormats` once for each language and day, because `Intl` formatters are slow to create.

const DAY_MS = 24 * 60 * 60 * 1000;
const UNIT_SECONDS = { day: 86_400, hour: 3_600, minute: 60, second: 1 };
const WEEK_DAYS = 7;
const SIZE_UNITS = ["byte", "kilobyte", "megabyte", "gigabyte"];

/** The number of calendar days from one time to another, in the device's time zone. */
export function daysBetween(fromMs: number, toMs: number): number {
  const midnight = (ms: number) => new Date(ms).setHours(0, 0, 0, 0);
  // Rounding covers the days on which the clocks change.
  return Math.round((midnight(toMs) - midnight(fromMs)) / DAY_MS);
}

export function createFormats(locale: string | undefined) {
  const dates = (options: Intl.DateTimeFormatOptions) => {
    const { format } = new Intl.DateTimeFormat(locale, options);
    // Senders choose some times, and `format` throws for those that no `Date` can hold.
    return (ms: number) => (Number.isNaN(new Date(ms).getTime()) ? "" : format(ms));
  };
  const time = dates({ timeStyle: "short" });
  const weekday = dates({ weekday: "short" });
  const shortDate = dates({ dateStyle: "short" });
  const longDate = dates({ dateStyle: "long" });
  const relative = new Intl.RelativeTimeFormat(locale, { numeric: "auto" });
  const lists = new Intl.ListFormat(locale);
  const daysAgo = (days: number) =>
    relative.format(-days, "day").replace(/^./, first => first.toLocaleUpperCase(locale));

  return {
    time,
    dateTime: dates({ dateStyle: "medium", timeStyle: "short" }),
    /** "30 seconds" or "7 days", in the largest unit that fits without a remainder. */
    duration(seconds: number) {
      const [unit, length] = Object.entries(UNIT_SECONDS).find(([, length]) => seconds % length === 0)!;
      return (seconds / length).toLocaleString(locale, { style: "unit", unit, unitDisplay: "long" });
    },
    list: (parts: string[]) => lists.format(parts),
    /** "Today", "Yesterday" or the date. */
    day(ms: number) {
      const days = daysBetween(ms, Date.now());
      return days === 0 || days === 1 ? daysAgo(days) : longDate(ms);
    },
    /** The time of today, "Yesterday", the day of this week, or the date. */
    recent(ms: number) {
      const days = daysBetween(ms, Date.now());
      if (days === 1) return daysAgo(days);
      return days < 1 ? time(ms) : days < WEEK_DAYS ? weekday(ms) : shortDate(ms);
    },
    /** "0:42", or "5:59:42": the time of an ISO date, without zero hours and a leading zero. Below a day. */
    countdown: (seconds: number) =>
      new Date(seconds * 1000).toISOString().replace(/^.*T(?:00:)?0?(.*)\..*/, "$1"),
    size(bytes: number) {
      // Each unit is 1,000 times the previous one, so three digits make one step.
      const power = Math.min(Math.floor(Math.log10(Math.max(bytes, 1)) / 3), SIZE_UNITS.length - 1);
      const options = { style: "unit", unit: SIZE_UNITS[power], maximumFractionDigits: 1 } as const;
      return (bytes / 1000 ** power).toLocaleString(locale, options);
    },
  };
}

export type Formats = ReturnType<typeof createFormats>;
