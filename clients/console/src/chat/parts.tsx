// What the pages about users, conversations and messages share.
import { useIsFetching } from "@tanstack/react-query";
import { CircleAlert, CircleCheck, CircleHelp, CircleX, Clock, RefreshCw } from "lucide-react";
import { useEffect, useLayoutEffect, useRef, useState, type ReactNode } from "react";
import { queries, useMay, usePages, type Method, type Request } from "../api.ts";
import type { ShardLocation } from "../contract/v1.ts";
import { useUrlQuery } from "../location.ts";
import { Button, Field, Named, NodeLink, ShardLink, valuesOf, type Tone } from "../ui/blocks.tsx";
import { sh, words } from "../ui/format.ts";
import { meaningsOf, type Meanings } from "./names.ts";

/** How often the few polled lists, such as recent errors, are fetched. The audit log counts each call. */
export const WATCH_MS = 5_000;
/** After this many empty pages in a row, only the button "Load more" continues. */
const EMPTY_PAGES_MAX = 20;

export const TONE_ICONS = {
  good: CircleCheck,
  warning: CircleAlert,
  critical: CircleX,
  info: Clock,
  neutral: CircleHelp,
};

/** The answer to the question of a page. */
export function Verdict({ tone, title, children }: { tone: Tone; title: ReactNode; children?: ReactNode }) {
  const Icon = TONE_ICONS[tone];
  return (
    <div className="answer" data-tone={tone} role="status">
      <Icon />
      <div>
        <b>{title}</b>
        {children}
      </div>
    </div>
  );
}

/** Repeats the reads of the page. Most are not polled, because the audit log records them. */
export function Refresh() {
  return (
    <Button aria-disabled={useIsFetching({ predicate: isRecorded }) > 0} onClick={refresh}>
      <RefreshCw /> Refresh
    </Button>
  );
}
/** Whether the audit log records a read. A query's key begins with its method. */
const isRecorded = ({ queryKey: [method] }: { queryKey: readonly unknown[] }) =>
  /^(Backend|Moderation|Admin\.ListAudit)/.test(String(method));
const refresh = () => queries.invalidateQueries({ predicate: isRecorded });

/** A form whose named inputs are the URL's query. A `<select>` applies at once, and names become ids. */
export function UrlForm({ submit, children }: { submit: string; children: ReactNode }) {
  const [values, change] = useUrlQuery();
  const form = useRef<HTMLFormElement>(null);

  // The inputs are uncontrolled, so a change of the URL must be copied into them.
  useLayoutEffect(() => {
    for (const input of form.current!.querySelectorAll<HTMLInputElement>("[name]")) {
      input.value = values[input.name] ?? "";
    }
  }, [JSON.stringify(values)]);

  const may = useMay();
  const [question, setQuestion] = useState<Meanings & { text: string; choose(id: string): void }>();
  /** Counts the calls of `apply`, so that a new one ends the search of the last. */
  const runs = useRef(0);

  /**
   * Turns each changed input into an id, and asks if it has several meanings. `chosen` has the ids so far.
   */
  async function apply(chosen: Record<string, string> = {}) {
    const typed = JSON.stringify(valuesOf(form.current!));
    const run = ++runs.current;
    setQuestion(undefined);
    for (const [name, value] of Object.entries(valuesOf(form.current!))) {
      const text = value.trim();
      if (name in chosen || text === (values[name] ?? "")) continue;
      // An input that takes no user or group, or that the person may not search, has its text as the only id.
      for await (const { meanings, state } of meaningsOf(name, text, may)) {
        // The person has left, typed or chosen during the search, so its result is stale.
        if (!form.current || JSON.stringify(valuesOf(form.current)) !== typed || run !== runs.current) return;
        if (state === "complete" && meanings.length === 1) chosen[name] = meanings[0]!.id!;
        else setQuestion({ text, meanings, state, choose: id => apply({ ...chosen, [name]: id }) });
      }
      if (!(name in chosen)) return;
      setQuestion(undefined);
    }
    // An unchanged URL would cause no read, so the button refreshes instead.
    if (Object.entries(chosen).every(([name, id]) => id === values[name])) void refresh();
    else change(chosen);
  }

  return (
    <form
      ref={form}
      className="row"
      onChange={event => (event.target instanceof HTMLSelectElement ? apply() : setQuestion(undefined))}
      onSubmit={event => (event.preventDefault(), apply())}
    >
      {children}
      <Button type="submit">{submit}</Button>
      {question && (
        <div className="row" role="status" style={{ width: "100%" }}>
          {describeSearch(question.text, question)}
          {question.meanings.map(one => (
            <Button key={one.id} onClick={() => question.choose(one.id!)}>
              {!one.name && "The id "}
              <Named {...one} />
            </Button>
          ))}
        </div>
      )}
    </form>
  );
}

function describeSearch(text: string, { meanings, state }: Meanings) {
  if (state === "running") return `Still looking for “${text}”…`;
  if (state === "stopped")
    return `The search for “${text}” has not looked everywhere. Try again, or use the id.`;
  return meanings.length ? `Which “${text}”?` : `Nothing has the name “${text}”.`;
}

/** A `<select>`. `options` has the labels by their values. */
export function Choice(props: { label: string; name: string; options: [string, string][]; first?: string }) {
  return (
    <Field label={props.label}>
      <select name={props.name} defaultValue={props.first}>
        {props.options.map(([value, label]) => (
          <option key={value} value={value}>
            {label}
          </option>
        ))}
      </select>
    </Field>
  );
}

/** Periods in the form that commands take. */
export const PERIODS: [string, string][] = [
  ["1h", "1 hour"],
  ["1d", "1 day"],
  ["7d", "7 days"],
  ["30d", "30 days"],
];
/** The seconds of one of `PERIODS`, which are days or hours. No period gives 0. */
export const secondsOf = (period = "") => (parseInt(period) || 0) * (period.endsWith("d") ? 86_400 : 3_600);

/** The options of a command that have a value: `flags({ user: "bob" })` is " --user bob". */
export const flags = (values: Record<string, string | number | undefined>) =>
  Object.entries(values)
    .map(([name, value]) => (value ? sh` --${name} ${value}` : ""))
    .join("");

/** An enum value in words, without its prefix: `enumWords("JOIN_RULE_ON_REQUEST", 2)` is "on request". */
export const enumWords = (value: string | undefined, prefixWords: number) =>
  words(value).split(" ").slice(prefixWords).join(" ");

/**
 * Like `usePages`, for a filtered list. A node scans a limited part for each page, so a page may be empty
 * although later ones match. This goes on while the last page is empty.
 */
export function useFilteredPages<M extends Method>(
  method: M,
  request: Request<M>,
  list: "users" | "groups" | "reports" | "records",
) {
  const query = usePages(method, request);
  const pages = (query.data ?? []) as Partial<Record<typeof list, unknown>>[];
  // The number of empty pages at the end. The JSON of such a page lacks the list.
  const emptyPages = pages.length - 1 - pages.findLastIndex(page => page[list]);
  const isSearching = query.hasNextPage && !query.error && emptyPages > 0 && emptyPages < EMPTY_PAGES_MAX;
  useEffect(() => {
    if (isSearching && !query.isFetching) void query.fetchNextPage();
  }, [isSearching, query.isFetching, pages.length]);
  // Until the first match, the page shows its placeholder instead of "nothing found".
  return isSearching && emptyPages === pages.length ? { ...query, data: undefined } : query;
}

/** Stands for an empty list of `useFilteredPages`. Its `children` say that nothing matches, once that is known. */
export function NoMatch({ query, children }: { query: { hasNextPage: boolean }; children: ReactNode }) {
  return query.hasNextPage ? (
    <p className="muted">Nothing so far. The search has not looked everywhere.</p>
  ) : (
    children
  );
}

/** Where a user or a conversation is stored. Its id hashes to a slot, and a shard holds a range of slots. */
export function Place({ at = {} }: { at?: ShardLocation }) {
  return (
    <>
      <ShardLink id={at.shard_id} />, slot {at.slot ?? 0},{" "}
      {at.leader_node_id ? (
        <>
          led by <NodeLink id={at.leader_node_id} />
        </>
      ) : (
        <b>no leader</b>
      )}
    </>
  );
}
