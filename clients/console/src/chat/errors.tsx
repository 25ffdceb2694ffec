// The nodes' recent rejections, failed webhook requests and decisions about notifications.
//
// Each node keeps these entries in memory, and counts repetitions in one entry. The card fetches them
// repeatedly, for the pages about users, conversations, messages and integrations.
import { CircleCheck } from "lucide-react";
import type { ReactNode } from "react";
import { useCall, type Request } from "../api.ts";
import type { PushResult, RecentError } from "../contract/v1.ts";
import { Badge, Card, Command, ConversationLink, Empty, Loaded, Notice, Prose } from "../ui/blocks.tsx";
import { Time, UserLink } from "../ui/blocks.tsx";
import { count, words } from "../ui/format.ts";
import { Table } from "../ui/table.tsx";
import { flags, WATCH_MS } from "./parts.tsx";

const ERRORS_MAX = 200;

/**
 * The colour of an entry. PUSH is a decision about a notification, and most of those are no failures. They
 * are critical if the provider has rejected the notification, and a warning if it could not be delivered.
 */
const toneOf = ({ kind, reason = "" }: RecentError) => {
  if (kind === "WEBHOOK" || (kind === "PUSH" && reason === "REJECTED")) return "critical";
  if (kind !== "PUSH" || /UNAVAILABLE|UNREGISTERED|BUSY|EXPIRED/.test(reason)) return "warning";
  return reason === "ACCEPTED" ? "good" : "neutral";
};

type Filter = Omit<Request<"Backend.ListRecentErrors">, "page_size">;

/** A card that is absent if the session may not list the errors. `children` come before the table. */
export function RecentErrors({ title = "Recent errors", children, ...filter }: Filter & Titled) {
  const query = useCall("Backend.ListRecentErrors", { ...filter, page_size: ERRORS_MAX }, { live: WATCH_MS });
  const { user_id: user, conversation_id: conversation, kind } = filter;

  // `useCall` disables a call that the session's role may not make.
  if (!query.isEnabled) return null;
  return (
    <Card title={title} about="From the nodes' memory. A restart empties it.">
      {children}
      <Loaded query={query} everyMs={WATCH_MS}>
        {({ errors, unreachable_node_ids: missing, has_more }) => (
          <>
            {missing && (
              <Notice tone="warning">The entries of these nodes are missing: {missing.join(", ")}.</Notice>
            )}
            <Table
              label={title}
              rows={errors}
              step={10}
              empty={<Empty icon={CircleCheck} title="No entries" />}
              columns={[
                {
                  title: "What happened",
                  cell: error => (
                    <div className="cause">
                      <div className="row">
                        <Badge tone={toneOf(error)}>{error.reason}</Badge>
                        <small className="muted">
                          {[error.operation, error.device_id, error.client_message_id]
                            .filter(Boolean)
                            .join(" · ")}
                          {error.seq && ` · seq ${error.seq}`}
                        </small>
                      </div>
                      <Prose>{error.message}</Prose>
                    </div>
                  ),
                },
                { title: "Last", cell: error => <Time ms={error.occurred_at_ms} ago /> },
                { title: "Kind", cell: error => words(error.kind) },
                !user && { title: "User", cell: ({ user_id }) => user_id && <UserLink id={user_id} /> },
                !conversation && {
                  title: "Conversation",
                  cell: ({ conversation_id: id }) => id && <ConversationLink id={id} />,
                },
                { title: "Node", end: true, cell: error => error.node_id },
                { title: "Times", end: true, cell: error => count(error.count) },
              ]}
            />
            {has_more && <p className="muted">Older entries match, too. Add a filter to see them.</p>}
          </>
        )}
      </Loaded>
      <Command>{`carillon errors${flags({ user, conversation, kind: words(kind) })}`}</Command>
    </Card>
  );
}
type Titled = { title?: string; children?: ReactNode };

/** What a provider has answered to a notification. */
export function PushAnswer({ result }: { result?: PushResult }) {
  if (!result) return <span className="muted">no attempt yet</span>;
  return (
    <div className="cause">
      <div className="row">
        <Badge tone={result.outcome === "ACCEPTED" ? "good" : "critical"}>{words(result.outcome)}</Badge>
        <small className="muted">
          {result.status && `status ${result.status}, `}
          <Time ms={result.attempted_at_ms} ago />
        </small>
      </div>
      <Prose>{result.message}</Prose>
    </div>
  );
}
