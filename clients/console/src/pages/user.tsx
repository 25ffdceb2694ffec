// One user: why can't she connect, and why is the badge 3?
//
// Without an id in the URL, the page searches users. With one, it shows the account, the unread conversations
// that make up the app's badge, and the devices.
//
// A user's inbox numbers everything new for that user, and `inbox_head` is its last entry. A device's cursor
// is the last entry that the device has processed. `enumWords(value, n)` drops the first n words of an enum's
// value. The node's JSON leaves out 0, false and empty lists, so an absent field means that value.
import { BellOff, Search, Smartphone } from "lucide-react";
import { now, useCall, useMay } from "../api.ts";
import { PushAnswer, RecentErrors } from "../chat/errors.tsx";
import { enumWords, NoMatch, Place, Refresh, UrlForm, useFilteredPages, Verdict } from "../chat/parts.tsx";
import { ban, deletionFrom } from "../chat/sanctions.tsx";
import type { InspectUserResponse, User } from "../contract/v1.ts";
import { href, to, useId, useUrlQuery } from "../location.ts";
import { Action } from "../ui/action.tsx";
import { Badge, Card, Command, ConversationLink, Empty, Facts, Field, Loaded } from "../ui/blocks.tsx";
import { NodeLink, Page, Prose, Time, UserLink } from "../ui/blocks.tsx";
import { callCommand, count, plural, sh } from "../ui/format.ts";
import { More, Table, type Column } from "../ui/table.tsx";

export function UserPage() {
  const id = useId();
  return id ? <OneUser key={id} id={id} /> : <Users />;
}

function Account({ user: { ban, deleted_at_ms } }: { user: User }) {
  if (deleted_at_ms) return <Badge tone="critical">deleted</Badge>;
  return ban ? <Badge tone="critical">banned</Badge> : <Badge>active</Badge>;
}

export const USER_COLUMNS: Column<User>[] = [
  { title: "User", cell: user => <UserLink id={user.profile?.user_id} /> },
  { title: "Name", cell: user => <bdi className="written">{user.profile?.name}</bdi> },
  { title: "Tags", cell: user => user.tags?.join(", ") },
  { title: "Account", cell: user => <Account user={user} /> },
];

// A search text without spaces may be an id, so the page also offers to open it directly.
function Users() {
  const [{ q = "" }] = useUrlQuery();
  const query = useFilteredPages("Backend.SearchUsers", { query: q }, "users");
  return (
    <Page title="Users" about="Why can a user not connect? What makes up the badge?">
      <Card title="Find a user">
        <UrlForm submit="Search">
          <Field label="Name or id" name="q" maxLength={100} />
        </UrlForm>
        {/^\S+$/.test(q) && (
          <p className="muted">
            The search finds only users with a profile. <a href={to.user(q)}>Open the id {q}</a>
          </p>
        )}
        <Loaded query={query}>
          {pages => (
            <Table
              label="Users"
              rows={pages.flatMap(page => page.users ?? [])}
              empty={
                <NoMatch query={query}>
                  <Empty icon={Search} title="No profile found" />
                </NoMatch>
              }
              columns={USER_COLUMNS}
            />
          )}
        </Loaded>
        <More query={query} />
        <Command>{callCommand("SearchUsers", { query: q })}</Command>
      </Card>
    </Page>
  );
}

function OneUser({ id }: { id: string }) {
  const query = useCall("Backend.InspectUser", { user_id: id });
  const user = query.data?.user;
  const actions = (
    <>
      <Refresh />
      {user && <Actions id={id} user={user} />}
    </>
  );

  return (
    <Page title={id} about={<bdi className="written">{user?.profile?.name ?? "User"}</bdi>} actions={actions}>
      <Loaded query={query}>
        {data => (
          <>
            <Verdict tone={toneOf(data)} title={<Prose asIs>{data.summary}</Prose>} />
            {user && (
              <>
                <div className="columns">
                  <Details id={id} {...data} />
                  <Unread id={id} {...data} />
                </div>
                <Devices id={id} {...data} />
              </>
            )}
          </>
        )}
      </Loaded>
      <RecentErrors user_id={id} />
      <Command>{sh`carillon user inspect ${id}`}</Command>
    </Page>
  );
}

/** Only a connected device proves that the user can connect. */
function toneOf({ user, presence }: InspectUserResponse) {
  if (!user || user.ban || user.deleted_at_ms) return "critical";
  return presence?.online ? "good" : user.tokens_revoked_before_ms ? "warning" : "neutral";
}

type Inspected = InspectUserResponse & { id: string };

/** A minute of the day as "HH:MM". */
const clock = (minute = 0) => new Date(minute * 60_000).toJSON().slice(11, 16);

function Details({ id, user = {}, presence = {}, settings = {}, ...data }: Inspected) {
  const { ban, tokens_revoked_before_ms: revokedMs } = user;
  const { quiet_hours: quiet, notifications: chosen } = settings;
  const may = useMay();
  return (
    <Card title="Account">
      <Facts>
        {{
          State: <Account user={user} />,
          // A ban without an end lasts until the user is reactivated.
          "Banned until": ban && (ban.until_ms ? <Time ms={ban.until_ms} /> : "reactivated"),
          "Reason of the ban": ban?.reason,
          Deleted: user.deleted_at_ms && <Time ms={user.deleted_at_ms} />,
          "Tokens revoked before": revokedMs && <Time ms={revokedMs} />,
          "Last online": presence.online ? (
            "now"
          ) : presence.last_seen_ms ? (
            <Time ms={presence.last_seen_ms} ago />
          ) : (
            "never"
          ),
          Tags: user.tags?.join(", "),
          "Accepts messages from": enumWords(settings.can_message, 1),
          "May be added by": enumWords(settings.can_add, 1),
          // A level with an end time no longer applies after it. `Facts` hides a row that is false.
          Notifications: (chosen?.until_ms ?? Infinity) > now() && enumWords(chosen?.level, 2),
          // Equal times mean that the user has no quiet hours.
          "Quiet hours":
            quiet?.from_minute !== quiet?.to_minute &&
            `${clock(quiet?.from_minute)} to ${clock(quiet?.to_minute)}, ${settings.time_zone || "UTC"}`,
          Inbox:
            (data.inbox_head ? `ends at entry ${count(data.inbox_head)}` : "empty") +
            (data.inbox_expired_through ? `, expired through ${count(data.inbox_expired_through)}` : ""),
          "Stored in": <Place at={data.location} />,
        }}
      </Facts>
      <div className="row links">
        <a href={href("messages", undefined, { user: id })}>Explain a delivery</a>
        {may("Moderation.ListReports") && <a href={href("reports", undefined, { user: id })}>Reports</a>}
        {may("Admin.ListAuditRecords") && (
          <a href={href("audit", undefined, { target: `user/${id}` })}>Audit log</a>
        )}
      </div>
    </Card>
  );
}

function Unread({ badge, unread_total, badge_rows, omitted_badge_rows: omitted }: Inspected) {
  return (
    <Card title={`The badge is ${count(badge)}`} about={plural(unread_total, "unread message")}>
      <Table
        label="Unread conversations"
        rows={badge_rows}
        step={6}
        empty={<Empty icon={BellOff} title="Nothing is unread" />}
        columns={[
          {
            title: "Conversation",
            cell: row => (
              <>
                <ConversationLink id={row.conversation_id} /> {row.archived && <Badge>archived</Badge>}{" "}
                {row.marked_unread && <Badge>marked unread</Badge>}
              </>
            ),
          },
          { title: "Adds", cell: row => <b>{count(row.badge)}</b> },
          { title: "Notifies of", cell: row => enumWords(row.level, 2) },
          { title: "Unread", end: true, cell: row => count(row.unread) },
          { title: "Mentions", end: true, cell: row => count(row.mentions) },
        ]}
      />
      {omitted && <p className="muted">And {plural(omitted, "further conversation")}.</p>}
    </Card>
  );
}

function Devices({ id, devices = [], inbox_head = 0 }: Inspected) {
  const mayTest = useMay()("Backend.TestPushTargets") && devices.some(one => one.device?.push_target);
  const test = mayTest && (
    <a className="button" href={href("integrations", undefined, { push: id })}>
      Test notifications
    </a>
  );

  return (
    <Card title="Devices" actions={test}>
      <Table
        label="Devices"
        rows={devices.map(({ device, ...place }) => ({ ...device, ...place }))}
        step={10}
        empty={<Empty icon={Smartphone} title="No device has connected" />}
        columns={[
          {
            title: "Device",
            cell: ({ device_id, platform, client }) => (
              <div className="cause">
                <bdi>{device_id}</bdi>
                <small className="muted">{[platform, client].filter(Boolean).join(" · ")}</small>
              </div>
            ),
          },
          {
            title: "Last online",
            sort: device => device.last_seen_ms,
            cell: ({ online, node_id, last_seen_ms }) =>
              online ? (
                <div className="row">
                  <Badge tone="good">online</Badge> <NodeLink id={node_id} />
                </div>
              ) : (
                <Time ms={last_seen_ms} ago />
              ),
          },
          {
            title: "Notifications",
            cell: ({ push_target: target }) => (target ? enumWords(target.transport, 2) : "no target"),
          },
          {
            title: "Last answer",
            cell: ({ push_target: target }) => (target ? <PushAnswer result={target.last_result} /> : "–"),
          },
          { title: "Cursor", end: true, cell: device => count(device.cursor) },
          {
            title: "Entries behind",
            end: true,
            cell: ({ cursor = 0 }) => count(Math.max(0, inbox_head - cursor)),
          },
        ]}
      />
    </Card>
  );
}

function Actions({ id, user }: { id: string; user: User }) {
  const request = { user_id: id };
  return (
    <>
      <Action
        method="Backend.SignOutUser"
        request={request}
        label="Sign out devices"
        title={`Sign out ${id}`}
      >
        <p>The user's streams end, and the devices lose their push targets. The tokens stay valid.</p>
      </Action>
      <Action
        method="Backend.RevokeTokens"
        request={request}
        label="Revoke tokens"
        title={`Revoke the tokens of ${id}`}
        command={sh`carillon user revoke-tokens ${id}`}
      >
        <p>All tokens that the user has now become invalid. Each device needs a new one from your backend.</p>
      </Action>
      <Action {...deletionFrom(id)} />
      {user.ban || user.deleted_at_ms ? (
        <Action
          method="Backend.ReactivateUser"
          request={request}
          label="Reactivate"
          title={`Reactivate ${id}`}
          command={sh`carillon user reactivate ${id}`}
        >
          <p>The user can connect again.</p>
        </Action>
      ) : (
        <Action {...ban(id)} />
      )}
    </>
  );
}
