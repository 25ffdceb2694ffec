// One conversation: who is in it, and what has happened?
//
// Without an id in the URL, the page searches groups. With one, it shows the members and the settings, and
// offers a moderator's actions. The audit log records each read of content with the reason that the person
// gives.
//
// A `seq` is the position of an entry in a conversation. `enumWords(value, 2)` drops the first two words of
// an enum's value, as in CONVERSATION_KIND_GROUP. The node's JSON leaves out 0, false and empty lists, so an
// absent field means that value.
import { threadRoot } from "@carillon/client";
import { Search, Users } from "lucide-react";
import { now, useMay, usePages } from "../api.ts";
import { MessageView, moderatorUploads, UploadsContext } from "../chat/content.tsx";
import { RecentErrors } from "../chat/errors.tsx";
import { Choice, enumWords, flags, NoMatch, PERIODS, Place, Refresh, secondsOf } from "../chat/parts.tsx";
import { UrlForm, useFilteredPages } from "../chat/parts.tsx";
import { deletion } from "../chat/sanctions.tsx";
import type { Conversation, InspectConversationResponse, Member, Message } from "../contract/v1.ts";
import { href, navigate, to, useId, useUrlQuery } from "../location.ts";
import { Action, WithReason } from "../ui/action.tsx";
import { Badge, Card, Command, Empty, Facts, Field, Loaded } from "../ui/blocks.tsx";
import { Notice, Page, Stat, Time, UserLink } from "../ui/blocks.tsx";
import { callCommand, count, duration, plural, sentence, sh, time } from "../ui/format.ts";
import { More, Table } from "../ui/table.tsx";

const MESSAGES_PER_PAGE = 20;
const QUERY_LENGTH_MAX = 500;
/** The longest pause between two messages of a member: six hours. */
const SLOW_MODE_S_MAX = 21_600;

const kindOf = ({ kind }: Conversation) => enumWords(kind, 2);
/**
 * Names are not unique, so an action also shows the id. U+2068 and U+2069 keep a right-to-left name from
 * reordering the text around it.
 */
const titleOf = ({ name, conversation_id: id }: Conversation) => (name ? `\u2068${name}\u2069 (${id})` : id);
/** Only these kinds have an owner, rules and moderation. */
const isGroup = ({ kind = "CONVERSATION_KIND_UNSPECIFIED" }: Conversation) =>
  /_(GROUP|CHANNEL|ROOM|TEAM)$/.test(kind);

export function ConversationPage() {
  const id = useId();
  return id ? <OneConversation key={id} id={id} /> : <Groups />;
}

function Groups() {
  const [{ q = "" }] = useUrlQuery();
  const query = useFilteredPages("Backend.SearchGroups", { query: q }, "groups");
  return (
    <Page title="Conversations" about="Who is in it? What has happened?">
      <Card title="Find a conversation">
        <UrlForm submit="Search">
          <Field label="Name or id" name="q" placeholder="team, or direct:alice,bob" maxLength={300} />
        </UrlForm>
        {/^\S+$/.test(q) && (
          <p className="muted">
            The search finds only groups. <a href={to.conversation(q)}>Open the id {q}</a>
          </p>
        )}
        <Loaded query={query}>
          {pages => (
            <Table
              label="Groups"
              rows={pages.flatMap(page => page.groups ?? [])}
              empty={
                <NoMatch query={query}>
                  <Empty icon={Search} title="No group found" />
                </NoMatch>
              }
              columns={[
                {
                  title: "Conversation",
                  cell: ({ conversation_id: id = "" }) => <a href={to.conversation(id)}>{id}</a>,
                },
                { title: "Name", cell: group => <bdi className="written">{group.name}</bdi> },
                { title: "Kind", cell: kindOf },
                { title: "Members", end: true, cell: group => count(group.member_count) },
              ]}
            />
          )}
        </Loaded>
        <More query={query} />
        <Command>{callCommand("SearchGroups", { query: q })}</Command>
      </Card>
    </Page>
  );
}

function OneConversation({ id }: { id: string }) {
  const query = usePages("Backend.InspectConversation", { conversation_id: id });
  const one = query.data?.[0]?.conversation;
  const mayRead = useMay()("Moderation.ReadMessages");
  const about = one && (
    <>
      {sentence(kindOf(one))} {one.name && "·"} <bdi className="written">{one.name}</bdi>
    </>
  );
  // A group ends with its last member, so one without a `member_count` gets no actions.
  const actions = (
    <>
      <Refresh />
      {one?.member_count && isGroup(one) && <Actions id={id} group={one} />}
    </>
  );

  return (
    <Page title={id} about={about} actions={actions}>
      <Loaded query={query}>
        {pages => (
          <>
            <Figures {...pages[0]} />
            <Card title="Members">
              <Members id={id} pages={pages} />
              <More query={query} />
            </Card>
            <div className="split">
              {mayRead && (
                <Card title="Messages">
                  <WithReason title="Messages stay closed until you give a reason">
                    {reason => <Messages id={id} reason={reason} />}
                  </WithReason>
                </Card>
              )}
              <Settings id={id} {...pages[0]} />
            </div>
          </>
        )}
      </Loaded>
      <RecentErrors conversation_id={id} />
      <Command>{sh`carillon conversation inspect ${id}`}</Command>
    </Page>
  );
}

/**
 * The cluster copies each entry into its members' inboxes, and `outbox_lag` counts those that still wait. The
 * members of a large group read the conversation instead.
 */
function Figures({ conversation: one = {}, last_entry_at_ms, outbox_lag }: InspectConversationResponse) {
  return (
    <div className="stats">
      <Stat label="Members" note={one.large && "a large group: it uses no inboxes"}>
        {count(one.member_count)}
      </Stat>
      <Stat label="Last seq" note={last_entry_at_ms && <Time ms={last_entry_at_ms} ago />}>
        {count(one.last_seq)}
      </Stat>
      <Stat label="Outbox" note="entries on their way to inboxes">
        {count(outbox_lag)}
      </Stat>
      {isGroup(one) && (
        <Stat label="Slow mode" tone={one.slow_mode_s ? "info" : undefined}>
          {one.slow_mode_s ? duration(one.slow_mode_s * 1_000) : "off"}
        </Stat>
      )}
    </div>
  );
}

function Settings({ id, conversation: one = {}, ...data }: InspectConversationResponse & { id: string }) {
  const may = useMay();
  // A thread is the conversation with the replies to one message, its root.
  const root = threadRoot(id);
  const retention = [
    one.retention_days && plural(one.retention_days, "day"),
    one.retention_entries && `${count(one.retention_entries)} entries`,
  ];

  return (
    <Card title="Settings">
      <Facts>
        {{
          Parent: root && <a href={to.conversation(root.conversation)}>{root.conversation}</a>,
          Root: root && <a href={to.message(root.conversation, root.seq)}>seq {root.seq}</a>,
          Created: one.created_at_ms && <Time ms={one.created_at_ms} />,
          Creator: one.creator_id && <UserLink id={one.creator_id} />,
          ...(isGroup(one) && {
            Joining: enumWords(one.join_rule, 2),
            "Open join requests": one.join_requests,
            "New members read": enumWords(one.history_visibility, 2),
            "May send": enumWords(one.send_permission, 2),
            "May add members": enumWords(one.add_members_permission, 2),
            "May mention all": enumWords(one.mention_all_permission, 2),
            "May list members": enumWords(one.list_members_permission, 2),
            Preview: one.allow_preview && "allowed",
          }),
          "May reply": one.reply_permission && enumWords(one.reply_permission, 2),
          Support: enumWords(one.support?.state, 2),
          Keeps: retention.filter(Boolean).join(", ") || "all entries",
          "First seq": (one.first_seq ?? 1) > 1 && count(one.first_seq),
          "Cold tier": data.offloaded_through_seq && `through seq ${count(data.offloaded_through_seq)}`,
          "Stored in": <Place at={data.location} />,
        }}
      </Facts>
      <div className="row links">
        <a href={to.message(id, one.last_seq)}>Explain a delivery</a>
        {may("Moderation.ListReports") && (
          <a href={href("reports", undefined, { conversation: id })}>Reports</a>
        )}
        {may("Admin.ListAuditRecords") && (
          <a href={href("audit", undefined, { target: `conversation/${id}` })}>Audit log</a>
        )}
      </div>
    </Card>
  );
}

const isMuted = ({ muted_until_ms = 0 }: Member) => muted_until_ms > now();

function Members({ id, pages }: { id: string; pages: InspectConversationResponse[] }) {
  const group = pages[0]?.conversation ?? {};
  const mayModerate = useMay()("Moderation.ModerateGroup") && isGroup(group);
  return (
    <Table
      label="Members"
      rows={pages.flatMap(page => page.members ?? []).map(({ member, ...rest }) => ({ ...member, ...rest }))}
      rowKey={member => member.user_id}
      step={10}
      empty={<Empty icon={Users} title="It has no members" />}
      columns={[
        { title: "User", cell: member => <UserLink id={member.user_id} /> },
        {
          title: "Role",
          sort: member => member.role,
          cell: member => (
            <>
              {enumWords(member.role, 2)}{" "}
              {isMuted(member) && <Badge tone="warning">muted until {time(member.muted_until_ms!)}</Badge>}
            </>
          ),
        },
        {
          title: "Joined at seq",
          end: true,
          sort: member => member.joined_seq,
          cell: member => count(member.joined_seq),
        },
        {
          title: "Read through",
          end: true,
          sort: member => member.read_seq,
          cell: member => count(member.read_seq),
        },
        mayModerate && {
          title: "Actions",
          end: true,
          cell: member => <MemberActions id={id} group={group} member={member} />,
        },
      ]}
    />
  );
}

/**
 * A mute of 0 seconds unmutes. A removal always bans for at least a day, so its choices lack the first
 * period, one hour. A ban from a room has no end.
 */
function MemberActions({ id, group, member }: { id: string; group: Conversation; member: Member }) {
  const { user_id: member_id } = member;
  const method = "Moderation.ModerateGroup";

  return (
    <div className="row end quiet">
      {member.role !== "MEMBER_ROLE_OWNER" && (
        <Action
          method={method}
          request={{ conversation_id: id, new_owner_id: member_id }}
          label="Make owner"
          title={`Make ${member_id} the owner`}
        >
          <p>The present owner becomes an admin.</p>
        </Action>
      )}

      {isMuted(member) ? (
        <Action
          method={method}
          request={{ conversation_id: id, mute: { member_id } }}
          label="Unmute"
          title={`Unmute ${member_id}`}
        />
      ) : (
        <Action
          method={method}
          request={({ period }) => ({
            conversation_id: id,
            mute: { member_id, mute_seconds: secondsOf(period) },
          })}
          label="Mute"
          title={`Mute ${member_id}`}
        >
          <Choice label="For" name="period" options={PERIODS} />
        </Action>
      )}

      <Action
        method={method}
        request={({ period }) => ({
          conversation_id: id,
          remove: { member_id, ban_seconds: secondsOf(period) },
        })}
        label="Remove"
        title={`Remove ${member_id} from ${titleOf(group)}`}
        danger
      >
        {member.role === "MEMBER_ROLE_OWNER" && (
          <Notice tone="warning">
            This user is the owner. The longest-standing admin, or else member, takes over. To choose the next
            owner, select “Make owner” first. A large group requires that.
          </Notice>
        )}

        {group.kind === "CONVERSATION_KIND_ROOM" ? (
          <p>The user is banned from the room until its owner or an admin lifts the ban.</p>
        ) : (
          <>
            <p>The user cannot join during the ban. The owner and the admins can add the user at any time.</p>
            <Choice label="Ban from the group for" name="period" options={PERIODS.slice(1)} />
          </>
        )}
      </Action>
    </div>
  );
}

function Actions({ id, group }: { id: string; group: Conversation }) {
  return (
    <>
      <Action
        method="Moderation.ModerateGroup"
        request={({ seconds }) => ({ conversation_id: id, slow_mode_s: Number(seconds) })}
        label="Set slow mode"
        title={`Set the slow mode of ${titleOf(group)}`}
      >
        <Field
          label="Seconds between two messages of a member"
          hint="0 ends slow mode. The owner and the admins are exempt."
          name="seconds"
          type="number"
          min={0}
          max={SLOW_MODE_S_MAX}
          defaultValue={group.slow_mode_s ?? 10}
          required
        />
      </Action>
      <Action
        method="Moderation.ModerateGroup"
        request={{ conversation_id: id, delete_group: true }}
        label="Delete the group"
        title={`Delete ${titleOf(group)}`}
        onDone={() => navigate(href("conversations"))}
        danger
      >
        <p>The group and its messages are deleted permanently, for {plural(group.member_count, "member")}.</p>
      </Action>
    </>
  );
}

function Messages({ id, reason }: { id: string; reason: string }) {
  const [{ around, q }] = useUrlQuery();
  return (
    <UploadsContext value={moderatorUploads(reason)}>
      <UrlForm submit="Go">
        <Field label="Around seq" name="around" type="number" min={1} placeholder="Newest first" />
        <Field label="Or with the words" name="q" maxLength={QUERY_LENGTH_MAX} />
      </UrlForm>
      {q ? (
        <Hits id={id} reason={reason} words={q} />
      ) : (
        <Timeline id={id} reason={reason} around={Number(around) || undefined} />
      )}
    </UploadsContext>
  );
}

function Timeline({ id, reason, around }: { id: string; reason: string; around?: number }) {
  const request = { conversation_id: id, around_seq: around, page_size: MESSAGES_PER_PAGE };
  const query = usePages("Moderation.ReadMessages", request, { reason });
  return (
    <>
      <Loaded query={query}>
        {pages => <Entries id={id} messages={pages.flatMap(page => page.messages ?? [])} current={around} />}
      </Loaded>
      <More query={query} />
      <Command>{callCommand("ReadMessages", { ...request, reason })}</Command>
    </>
  );
}

function Hits({ id, reason, words }: { id: string; reason: string; words: string }) {
  const request = { conversation_id: id, query: words };
  const query = usePages("Backend.SearchMessages", request, { reason });
  return (
    <>
      <Loaded query={query}>
        {pages => {
          const messages = pages.flatMap(page => page.hits ?? []).map(hit => hit.message!);
          return (
            <>
              {pages.some(page => page.incomplete) && (
                <Notice tone="warning">Some results may be missing. Search again later.</Notice>
              )}
              {messages.length || query.hasNextPage ? (
                <Entries id={id} messages={messages} />
              ) : (
                <Empty icon={Search} title="No message found" />
              )}
            </>
          );
        }}
      </Loaded>
      <More query={query} />
      <Command>{callCommand("SearchMessages", request) + flags({ reason })}</Command>
    </>
  );
}

function Entries({ id, messages, current }: { id: string; messages: Message[]; current?: number }) {
  return (
    <div className="entries">
      {messages.map(({ seq = 0, ...message }) => (
        <div key={seq} aria-current={seq === current}>
          <MessageView
            message={{ seq, ...message }}
            actions={
              message.content && (
                <div className="row quiet">
                  <a className="button" href={to.message(id, seq)}>
                    Explain
                  </a>
                  <Action {...deletion(id, [{ seq, ...message }])} />
                </div>
              )
            }
          />
        </div>
      ))}
    </div>
  );
}
