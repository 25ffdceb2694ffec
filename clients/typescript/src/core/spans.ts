/** A range of `seq` of which the store has every message that the user can see. */
export type Span = readonly [from: number, to: number];

/** Adds a range to sorted spans, and joins the spans that it touches. An empty range changes nothing. */
export function addSpan(spans: readonly Span[], from: number, to: number): readonly Span[] {
  if (from > to) return spans;
  const touched = spans.filter(span => span[1] >= from - 1 && span[0] <= to + 1);
  const joined: Span = [Math.min(from, touched[0]?.[0] ?? from), Math.max(to, touched.at(-1)?.[1] ?? to)];
  return [...spans.filter(span => span[1] < from - 1), joined, ...spans.filter(span => span[0] > to + 1)];
}

export const spanAt = (spans: readonly Span[], seq: number) =>
  spans.find(([from, to]) => from <= seq && seq <= to);

/** The parts of the spans after `seq`. */
export const spansAfter = (spans: readonly Span[], seq: number): Span[] =>
  spans.filter(span => span[1] > seq).map(([from, to]) => [Math.max(from, seq + 1), to]);
