// The moderators' queue: what must I decide next?
//
// A user or a filter reports messages, a user or a conversation. The report keeps copies of them as evidence.
// A moderator upholds or dismisses it, and the first decision is final.
//
// The page is made for the keyboard: j and k move, u upholds, d dismisses, x deletes, b bans, and s shows the
// pictures. The URL has the report on the screen and the filter. Any `state` there means decided reports.
import { useMutation } from "@tanstack/react-query";
import { CircleCheck } from "lucide-react";
import { useEffect, useRef, useState } from "react";
import { call, useCall, useSession } from "../api.ts";
import {
  ContentView,
  MessageView,
  moderatorUploads,
  Upload,
  UploadsContext,
  Written,
} from "../chat/content.tsx";
import { Choice, enumWords, NoMatch, Refresh, UrlForm, useFilteredPages, Verdict } from "../chat/parts.tsx";
import { ban, deletion } from "../chat/sanctions.tsx";
import type { Report, ReportReason, ReportResolution, ResolveReportResponse } from "../contract/v1.ts";
import { href, navigate, useId, useUrlQuery } from "../location.ts";
import { Action, type ActionProps } from "../ui/action.tsx";
import { Age, Badge, Button, Card, Command, ConversationLink, Empty, Failure, Field } from "../ui/blocks.tsx";
import { ConversationName, Loaded, Page, Time, UserLink } from "../ui/blocks.tsx";
import { callCommand, count, plural, sentence } from "../ui/format.ts";
import { More } from "../ui/table.tsx";

const REASONS = [
  "spam",
  "harassment",
  "hate",
  "sexual-content",
  "violence",
  "child-safety",
  "filter",
  "other",
];
/** The next page is read when fewer reports than this follow the open one. */
const AHEAD_MIN = 5;
/** The node takes 1,024 bytes, and a character has at most 4. */
const COMMENT_LENGTH_MAX = 256;

// The 2 drops the words of the enum's prefix, such as `REPORT_REASON_`.
const reasonOf = ({ reason }: { reason?: ReportReason }) => sentence(enumWords(reason, 2));
const decisionOf = ({ decision }: ReportResolution) => enumWords(decision, 2);

/** Presses the button with this `aria-keyshortcuts`, unless the person types or a dialog is open. */
function pressShortcut(event: KeyboardEvent) {
  const { key, target, ctrlKey, metaKey, altKey, repeat } = event;
  // Only j and k repeat while held, so that a held key cannot decide several reports.
  if (ctrlKey || metaKey || altKey || !/^[a-z]$/.test(key) || (repeat && !"jk".includes(key))) return;
  if ((target as Element).closest("input, textarea, select") || document.querySelector("dialog[open]"))
    return;
  event.preventDefault();
  const selector = key === "s" ? ".picture" : `[aria-keyshortcuts=${key}]`;
  document.querySelectorAll<HTMLElement>(selector).forEach(button => button.click());
}

export function ReportsPage() {
  const [id, [filter]] = [useId(), useUrlQuery()];
  const { state } = filter;
  const queue = useQueue(id, filter);
  const { request, query, linked, reports, open, index, current } = queue;
  const { decided, onDecided, resolutionOf, urlOf, show } = queue;

  useEffect(() => {
    addEventListener("keydown", pressShortcut);
    return () => removeEventListener("keydown", pressShortcut);
  }, []);

  // With `mayRestart`, the button also works at the end of the list. It then removes the id from the URL,
  // which opens the first undecided report.
  const step = (key: string, label: string, report?: Report, mayRestart = false) => (
    <Button aria-keyshortcuts={key} disabled={!report && !mayRestart} onClick={() => show(report)}>
      {label}
    </Button>
  );

  return (
    <Page title="Reports" about="What must I decide next?" actions={<Refresh />}>
      <FilterForm />
      <Loaded query={query}>
        {() => (
          <div className="desk">
            <Card
              title={`${count((state ? reports : open).length)}${query.hasNextPage ? "+" : ""} ${state ? "decided" : "open"}`}
              about="Oldest first"
            >
              <ul className="queue">
                {reports.map(report => (
                  <Row
                    key={report.report_id}
                    href={urlOf(report)}
                    isCurrent={report === current}
                    report={report}
                    resolution={resolutionOf(report)}
                  />
                ))}
              </ul>
              <More query={query} />
              <div className="row quiet">
                {step("k", "Previous", reports[index - 1])}
                {step("j", "Next", reports[index + 1], !!id && !state && !query.hasNextPage)}
              </div>
            </Card>
            {current ? (
              <Details key={id} report={current} response={decided[id!]} onDecided={onDecided} />
            ) : id ? (
              <Loaded query={linked}>{() => null}</Loaded>
            ) : (
              <div className="card">
                <NoMatch query={query}>
                  <Empty icon={CircleCheck} title={state ? "No decided reports" : "Nothing to decide"}>
                    Refresh to look for new reports.
                  </Empty>
                </NoMatch>
              </div>
            )}
          </div>
        )}
      </Loaded>
      <Command>{callCommand("ListReports", request)}</Command>
    </Page>
  );
}

/**
 * The reports that match the URL's `filter`. `id` is the report on the screen. Without one, the first opens.
 */
function useQueue(id: string | undefined, filter: Record<string, string | undefined>) {
  const { state, reason, user, conversation } = filter;

  // `replace` changes only the first hyphen, and no value of `REASONS` has more.
  const wanted = reason && (`REPORT_REASON_${reason.toUpperCase().replace("-", "_")}` as ReportReason);
  const request = {
    resolved: !!state,
    reason: wanted || undefined,
    user_id: user,
    conversation_id: conversation,
  };
  const query = useFilteredPages("Moderation.ListReports", request, "reports");

  // The list stays as it is while the person decides, so that no report moves under their fingers.
  const [decided, setDecided] = useState<Record<string, ResolveReportResponse>>({});
  const reports = query.data?.flatMap(page => page.reports ?? []) ?? [];
  const resolutionOf = (report: Report) => decided[report.report_id!]?.resolution ?? report.resolution;
  const open = reports.filter(report => !resolutionOf(report));

  // A link may name a report that the loaded pages lack. It is then read alone.
  const index = reports.findIndex(report => report.report_id === id);
  const linked = useCall(
    "Moderation.ListReports",
    { report_id: id },
    { enabled: !!id && !!query.data && index < 0 },
  );
  const current = reports[index] ?? linked.data?.reports?.[0];
  const urlOf = (report?: Report) => href("reports", report?.report_id, filter);
  const show = (report?: Report) => navigate(urlOf(report), { replace: true });

  // During a fetch the list may be stale, so the first report opens only after it.
  const first = state ? reports[0] : open[0];
  useEffect(() => void (!id && first && !query.isFetching && show(first)));

  const needsMore =
    query.hasNextPage &&
    !query.isFetching &&
    !query.error &&
    index >= reports.length - AHEAD_MIN &&
    index >= 0;
  useEffect(() => void (needsMore && query.fetchNextPage()), [needsMore]);

  // Other filters make another queue, which starts at its first report.
  const [queue, previous] = [JSON.stringify(request), useRef<{ id?: string; queue: string }>(undefined)];

  useEffect(() => {
    if (id && id === previous.current?.id && queue !== previous.current.queue) show();
    previous.current = { id, queue };
  }, [id, queue]);

  // A decided report stays on the screen, because the next key may be meant for its message or its user.
  function onDecided(report: Report, response: ResolveReportResponse) {
    setDecided(before => ({ ...before, [report.report_id!]: response }));
  }

  return {
    request,
    query,
    linked,
    reports,
    open,
    index,
    current,
    decided,
    onDecided,
    resolutionOf,
    urlOf,
    show,
  };
}

function FilterForm() {
  return (
    <UrlForm submit="Filter">
      <Choice
        label="State"
        name="state"
        options={[
          ["", "Open"],
          ["resolved", "Decided"],
        ]}
      />
      <Choice
        label="Reported for"
        name="reason"
        options={[
          ["", "Any reason"],
          ...REASONS.map((one): [string, string] => [one, sentence(one.replace("-", " "))]),
        ]}
      />
      <Field label="User" name="user" />
      <Field label="Conversation" name="conversation" />
    </UrlForm>
  );
}

function Row(props: { report: Report; resolution?: ReportResolution; href: string; isCurrent: boolean }) {
  const { report, resolution, isCurrent } = props;
  const row = useRef<HTMLLIElement>(null);

  // Only the list scrolls, and not the page.
  useEffect(() => {
    const list = row.current!.parentElement!;
    if (isCurrent)
      list.scrollTop = row.current!.offsetTop - (list.clientHeight - row.current!.clientHeight) / 2;
  }, [isCurrent]);

  return (
    <li ref={row}>
      <a href={props.href} aria-current={isCurrent}>
        <b>{reasonOf(report)}</b>
        {resolution ? (
          <Badge>{decisionOf(resolution)}</Badge>
        ) : (
          <small>
            <Age ms={report.created_at_ms!} />
          </small>
        )}
        <small>
          {report.user_id}
          {report.user_id && report.conversation_id && " in "}
          <ConversationName id={report.conversation_id} />
        </small>
        <small>{(report.reporter_count ?? 0) > 1 && `× ${count(report.reporter_count)}`}</small>
      </a>
    </li>
  );
}

type Decision = "UPHELD" | "DISMISSED";

interface DetailsProps {
  report: Report;
  /** The response to this person's decision. */
  response?: ResolveReportResponse;
  onDecided(report: Report, response: ResolveReportResponse): void;
}

/** One report, with the buttons that decide it. */
function Details({ report, response, onDecided }: DetailsProps) {
  const { report_id, user_id, profile, group, messages = [] } = report;
  const decision = useDecision({ report, response, onDecided });
  const { resolution, resolve, decide, comment, setComment, upholdCommand, remove, upholdAndRemove } =
    decision;

  return (
    <UploadsContext value={moderatorUploads(`report ${report_id}`)}>
      <article className="card report" aria-label={`Report ${report_id}`}>
        <header>
          <Heading report={report} />
          <div className="row">
            {!resolution && (
              <>
                <Button kind="primary" aria-keyshortcuts="u" {...decide("UPHELD")}>
                  Uphold
                </Button>
                <Button aria-keyshortcuts="d" {...decide("DISMISSED")}>
                  Dismiss
                </Button>
              </>
            )}
            {messages.length > 0 && <Action {...(resolution ? remove : upholdAndRemove)} shortcut="x" />}
            {user_id && <Action {...ban(user_id)} shortcut="b" />}
          </div>
        </header>
        {resolve.error && <Failure error={resolve.error} />}
        {resolution && (
          <Verdict
            tone={response?.already_resolved ? "warning" : "neutral"}
            title={`${response?.already_resolved ? "Already decided" : "Decided"}: ${decisionOf(resolution)} by ${resolution.moderator ?? resolution.api_key_name ?? "a moderator"}`}
          >
            <Written>{resolution.comment}</Written>
            <small className="muted">
              <Time ms={resolution.resolved_at_ms} ago />. The first decision stays. Press <kbd>j</kbd> for
              the next report.
            </small>
          </Verdict>
        )}
        <Evidence report={report} />
        <h3>Statements</h3>
        <Statements report={report} />
        {(profile?.name || profile?.avatar_url || profile?.status?.text) && (
          <>
            <h3>Profile at the time of the report</h3>
            <div className="entry">
              <Written>{profile.name}</Written>
              <Written>{profile.status?.text}</Written>
              <Upload media={{ url: profile.avatar_url }} isPicture />
            </div>
          </>
        )}
        {group && (
          <>
            <h3>Group at the time of the report</h3>
            <div className="entry">
              <Written>{group.name}</Written>
              <ContentView content={{ text: group.announcement, attributes: group.attributes }} />
              <Upload media={{ url: group.avatar_url }} isPicture />
            </div>
          </>
        )}
        {!resolution && (
          <footer className="stack">
            <Field
              label="Comment for other moderators (optional)"
              maxLength={COMMENT_LENGTH_MAX}
              value={comment}
              onChange={event => setComment(event.target.value)}
              hint="A decision is final. “Uphold” alone deletes nothing and bans nobody."
            />
            <Command>{upholdCommand}</Command>
          </footer>
        )}
      </article>
    </UploadsContext>
  );
}

/** The calls that decide a report. `decide` returns the props of a button. */
function useDecision({ report, response, onDecided }: DetailsProps) {
  const { report_id, conversation_id, messages = [] } = report;
  const moderator = useSession().name;
  const [comment, setComment] = useState("");
  const requestOf = (decision: Decision) =>
    ({ report_id, decision: `REPORT_DECISION_${decision}`, moderator, comment }) as const;
  const resolve = useMutation({
    mutationFn: (decision: Decision) => call("Moderation.ResolveReport", requestOf(decision)),
    onSuccess: response => onDecided(report, response),
  });
  const decide = (decision: Decision) => ({
    "aria-disabled": resolve.isPending,
    onClick: () => resolve.isPending || resolve.mutate(decision),
  });

  const resolution = response?.resolution ?? report.resolution;
  const upholdCommand = callCommand("ResolveReport", requestOf("UPHELD"));
  const remove = deletion(
    conversation_id!,
    messages.map(({ message = {} }) => message),
  );

  const upholdAndRemove: ActionProps<"Moderation.DeleteMessages"> = {
    ...remove,
    label: "Uphold and delete",
    title: `Uphold the report, and delete ${plural(messages.length, "message")}`,
    command: `${upholdCommand} && ${callCommand("DeleteMessages", remove.request)}`,
    async run(request, reason) {
      // The decision comes first, because another moderator may have dismissed the report meanwhile.
      const { resolution } = await resolve.mutateAsync("UPHELD");
      if (resolution?.decision !== "REPORT_DECISION_UPHELD")
        throw new Error("the report is already dismissed, so nothing was deleted.");
      return call("Moderation.DeleteMessages", request, { reason });
    },
  };

  return { resolution, resolve, decide, comment, setComment, upholdCommand, remove, upholdAndRemove };
}

function Heading({ report }: { report: Report }) {
  const { report_id, user_id, conversation_id } = report;
  return (
    <div aria-live="polite">
      <h2>
        {reasonOf(report)}
        {user_id && (
          <>
            {" "}
            by <UserLink id={user_id} />
          </>
        )}
        {conversation_id && (
          <>
            {" "}
            in <ConversationLink id={conversation_id} />
          </>
        )}
      </h2>
      <small className="muted">
        {report_id} · {report.reporter_count ? plural(report.reporter_count, "reporter") : "from a filter"} ·{" "}
        <Time ms={report.created_at_ms} ago />
      </small>
    </div>
  );
}

/** The report's copies of the messages, each with its contents before the edits. */
function Evidence({ report: { conversation_id, messages = [] } }: { report: Report }) {
  return messages.map(({ message = {}, edits = [], omitted_edits }) => (
    <div className="evidence" key={message.seq}>
      <MessageView
        message={message}
        actions={<a href={href("conversations", conversation_id, { around: message.seq })}>Context</a>}
      >
        {edits.map(({ content = {}, replaced_at_ms }, index) => (
          <div className="attachment" key={index}>
            <small className="muted">
              Before the edit at <Time ms={replaced_at_ms} />
            </small>
            <ContentView content={content} />
          </div>
        ))}
        {omitted_edits && (
          <small className="muted">The report lacks {plural(omitted_edits, "later edit")}.</small>
        )}
      </MessageView>
    </div>
  ));
}

/** What each reporter or filter has said. */
function Statements({ report: { statements = [] } }: { report: Report }) {
  return statements.map((statement, index) => (
    <div className="entry" key={index}>
      <div className="row">
        <b>{statement.reporter_id ? <UserLink id={statement.reporter_id} /> : "A filter"}</b>
        <Badge>{enumWords(statement.reason, 2)}</Badge>
        <small className="muted">
          <Time ms={statement.created_at_ms} />
        </small>
      </div>
      <Written>{statement.comment}</Written>
      {statement.unverified_texts?.map(({ seq, text }, index) => (
        <div className="attachment" key={index}>
          <small className="muted">
            {statement.reporter_id
              ? `Seq ${seq}, as the reporter quotes it. The cluster cannot verify this.`
              : "The text"}
          </small>
          <Written>{text}</Written>
        </div>
      ))}
    </div>
  ));
}
