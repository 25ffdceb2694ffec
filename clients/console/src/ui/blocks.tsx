// The parts that pages are made of.
//
// `Loaded` has the main rule: during an outage a page keeps its last data, and says how old it is. `now()` is
// the node's clock, whereas the times of a query are by the browser's.
import { Check, CircleAlert, Copy, History, Inbox, type LucideIcon } from "lucide-react";
import { useEffect, useState, useSyncExternalStore, type ComponentProps, type ReactNode } from "react";
import { now, useGroupName, useMay, type CallError } from "../api.ts";
import { to } from "../location.ts";
import { duration, sentence, time } from "./format.ts";

/** A live figure that is older shows its age, even if no call has failed yet. */
const FRESH_MS_MAX = 8_000;

export type Tone = "good" | "warning" | "critical" | "info" | "neutral";
type Children = { children?: ReactNode };

/** A page with its heading. */
export function Page(props: { title: string; about?: ReactNode; actions?: ReactNode } & Children) {
  return (
    <div className="page">
      <title>{`${props.title} · Carillon console`}</title>
      <header>
        <div>
          <h1>{props.title}</h1>
          {props.about && <div className="muted">{props.about}</div>}
        </div>
        <div className="row">{props.actions}</div>
      </header>
      {props.children}
    </div>
  );
}

/** A section of a page. Put several into `<div className="columns">` to show them side by side. */
export function Card(props: { title: string; about?: ReactNode; actions?: ReactNode } & Children) {
  return (
    <section className="card">
      <header>
        <div>
          <h2>{props.title}</h2>
          {props.about && <div className="muted">{props.about}</div>}
        </div>
        <div className="row">{props.actions}</div>
      </header>
      {props.children}
    </section>
  );
}

function everySecond(tick: () => void) {
  const timer = setInterval(tick, 1_000);
  return () => clearInterval(timer);
}

/** Renders again when the value changes, which is checked each second. */
export const useTicking = <T extends string | number | boolean>(value: () => T) =>
  useSyncExternalStore(everySecond, value);

/** The time since `ms`, such as "5 min", which keeps counting. */
export function Age({ ms }: { ms: number }) {
  return useTicking(() => duration(Math.max(1, Math.floor((now() - ms) / 1_000)) * 1_000));
}

/** A point in time, or with `ago` its age. Without a time it shows a dash. */
export function Time({ ms, ago }: { ms?: number; ago?: boolean }) {
  if (!ms) return <span className="muted">–</span>;
  const utc = new Date(ms).toJSON();
  return (
    <time dateTime={utc} title={utc}>
      {ago ? (
        <>
          <Age ms={ms} /> ago
        </>
      ) : (
        time(ms)
      )}
    </time>
  );
}

interface Query<Data> {
  data: Data | undefined;
  error: CallError | null;
  dataUpdatedAt: number;
  isFetching: boolean;
  isEnabled: boolean;
  refetch(): unknown;
}

/** Whether the data of a query is old: its last call has failed, or takes long. */
export function useIsOld({ error, isFetching, dataUpdatedAt }: Query<unknown>, everyMs = 0) {
  return useTicking(() => !!error || (isFetching && Date.now() - dataUpdatedAt > everyMs + FRESH_MS_MAX));
}

/** Shows the data of a query, a placeholder, or the error. Old data stays, and shows its age. */
export function Loaded<Data>(props: {
  query: Query<Data>;
  /** The query's interval, if it is longer than `LIVE_MS`. Its data counts as old that much later. */
  everyMs?: number;
  children: (data: Data) => ReactNode;
}) {
  const { data, error, dataUpdatedAt, isEnabled, refetch } = props.query;
  const isOld = useIsOld(props.query, props.everyMs);
  // A query without data has no error during each new attempt, so this keeps the last one on the screen.
  const [lastError, setLastError] = useState(error);
  // Stores each new error, and clears it only once data has arrived.
  if (error ? error !== lastError : data !== undefined && lastError) setLastError(error);
  if (data === undefined) {
    if (!isEnabled) return null;
    if (lastError) return <Failure error={lastError} retry={refetch} />;
    return <div className="placeholder" role="status" aria-label="Loading" />;
  }

  return (
    <>
      {isOld && (
        <p className="old">
          <History />
          <span>
            <b>
              As of <Time ms={dataUpdatedAt + now() - Date.now()} ago />.
            </b>{" "}
            {sentence(error?.message ?? "The node has not answered yet.")}
          </span>
        </p>
      )}
      {props.children(data)}
    </>
  );
}

/** A message that stands out. */
export function Notice({ tone = "info", children }: { tone?: Tone } & Children) {
  return (
    <div className="notice" data-tone={tone} role={tone === "critical" ? "alert" : undefined}>
      <CircleAlert />
      <div>{children}</div>
    </div>
  );
}

export function Failure({ error, retry }: { error: CallError; retry?: () => unknown }) {
  return (
    <Notice tone="critical">
      {sentence(error.message)} {error.reason && <code>{error.reason}</code>}{" "}
      {error.requestId && <small>Request {error.requestId}</small>}{" "}
      {retry && (
        <button className="link" onClick={() => retry()}>
          Retry
        </button>
      )}
    </Notice>
  );
}

/** Says that there is nothing to show, and why. */
export function Empty({
  icon: Icon = Inbox,
  title,
  children,
}: { icon?: LucideIcon; title: string } & Children) {
  return (
    <div className="empty">
      <Icon />
      <b>{title}</b>
      {children && <div>{children}</div>}
    </div>
  );
}

export function Badge({ tone = "neutral", children }: { tone?: Tone } & Children) {
  return (
    <span className="badge" data-tone={tone}>
      {children}
    </span>
  );
}

/** Names and values. A value that is `undefined`, `false` or empty hides its row. */
export function Facts({ children }: { children: Record<string, ReactNode> }) {
  return (
    <dl className="facts">
      {Object.entries(children).map(
        ([name, value]) =>
          (value || value === 0) && (
            <div key={name}>
              <dt>{name}</dt>
              <dd>{value}</dd>
            </div>
          ),
      )}
    </dl>
  );
}

/** A large figure. Put several into `<div className="stats">`. */
export function Stat({
  label,
  tone,
  note,
  children,
}: { label: string; tone?: Tone; note?: ReactNode } & Children) {
  return (
    <div className="stat" data-tone={tone}>
      <span className="muted">{label}</span>
      <b>{children}</b>
      {note && <span className="muted">{note}</span>}
    </div>
  );
}

/** A bar for a share. The figure must stand beside it, because screen readers skip the bar. */
export function Bar({ part = 0, whole = 0, tone = "info" }: { part?: number; whole?: number; tone?: Tone }) {
  return (
    <span className="bar" data-tone={tone}>
      <span style={{ width: `${whole && Math.min(100, (100 * part) / whole)}%` }} />
    </span>
  );
}

export function Button({ kind, ...button }: { kind?: "primary" | "danger" } & ComponentProps<"button">) {
  return <button type="button" className="button" data-kind={kind} {...button} />;
}

/** A labelled input, or with `children` a labelled `<select>` or `<textarea>`. */
export function Field({
  label,
  hint,
  children,
  ...input
}: { label: string; hint?: string } & ComponentProps<"input">) {
  return (
    <label className="field">
      <span>{label}</span>
      {children ?? <input autoComplete="off" spellCheck={false} {...input} />}
      {hint && <small className="muted">{hint}</small>}
    </label>
  );
}

/** The values of a form by their names. */
export const valuesOf = (form: HTMLFormElement) =>
  Object.fromEntries(new FormData(form)) as Record<string, string>;

/** A command for a shell, with a button that copies it. */
export function Command({ children }: { children: string }) {
  const [isCopied, setCopied] = useState(false);
  useEffect(() => setCopied(false), [children]);
  return (
    <div className="command">
      <code>
        {/* A line that ends after the dashes of an option reads as another command. */}
        {children.split(/(?<= )(--[a-z-]{1,30})/).map((part, at) =>
          at % 2 ? (
            <span key={at} className="unbroken">
              {part}
            </span>
          ) : (
            part
          ),
        )}
      </code>
      <button
        type="button"
        aria-label={isCopied ? "Copied" : "Copy the command"}
        onClick={() => navigator.clipboard.writeText(children).then(() => setCopied(true))}
      >
        {isCopied ? <Check /> : <Copy />}
      </button>
    </div>
  );
}

/**
 * A text of the node, with its commands as code. It gets a capital letter, unless `asIs` is set: a text that
 * starts with an id must keep its case.
 */
export function Prose({ children = "", asIs }: { children?: string; asIs?: boolean }) {
  // A command begins with "carillon" or "kubectl", and ends at a quote or at punctuation. `split` puts the
  // commands at the odd indexes.
  return children
    .split(/['`]?\b((?:carillon|kubectl) (?:(?!, |\. )[^'`;)])+)['`]?/)
    .map((part, index) =>
      index % 2 ? <code key={index}>{part}</code> : index || asIs ? part : sentence(part),
    );
}

/** A name with its id, because each user can choose any name. */
export function Named({ id = "", name = "" }) {
  if (!name || name === id) return id;
  return (
    <span className="named" title={id}>
      <bdi>{name}</bdi> <small>{id}</small>
    </span>
  );
}
export const ConversationName = ({ id = "" }) => <Named id={id} name={useGroupName(id)} />;

// Ids are links if the session may open their pages.
const link = (may: boolean, href: string, text: ReactNode) => (may ? <a href={href}>{text}</a> : <>{text}</>);
export const UserLink = ({ id = "" }) => link(useMay()("Backend.InspectUser"), to.user(id), id);
export const ConversationLink = ({ id = "" }) =>
  link(useMay()("Backend.InspectConversation"), to.conversation(id), <ConversationName id={id} />);
export const NodeLink = ({ id = 0 }) =>
  link(useMay()("Admin.ListNodes"), to.node(id), <span className="unbroken">node {id}</span>);
export const ShardLink = ({ id = 0 }) =>
  link(
    useMay()("Admin.ListShards"),
    to.shard(id),
    <span className="unbroken">{id ? `shard ${id}` : "meta group"}</span>,
  );
