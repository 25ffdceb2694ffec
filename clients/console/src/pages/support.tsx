// An agent's desk: who waits, and how long?
//
// A customer writes to a support team, in the conversation support:TEAM,CUSTOMER. It waits in the team's
// queue until an agent takes it, and is then open until the agent releases or closes it.
//
// Unlike other pages, this one acts as a user, through the chat SDK. A second stream reports changes of the
// queue. While that stream is not live, the page polls.
import { openChat, type Chat, type contract } from "@carillon/client";
import { memoryStore } from "@carillon/client/memory";
import { useConversations, useProfile, useStatus } from "@carillon/client/react";
import { ConversationView, useChat } from "@carillon/client/react/components";
import { useInfiniteQuery, useMutation, useQuery } from "@tanstack/react-query";
import { ArrowLeft, Headset, MessagesSquare } from "lucide-react";
import { useEffect, useState } from "react";
import { checkSession, now, queries, useSession, type CallError } from "../api.ts";
import { AgentChat } from "../chat/answer.tsx";
import { MessageView } from "../chat/content.tsx";
import { enumWords, UrlForm, WATCH_MS } from "../chat/parts.tsx";
import { useQueueStream } from "../chat/queue-stream.ts";
import { href, useId, useUrlQuery } from "../location.ts";
import { Age, Badge, Button, Card, Command, Empty, Failure, Field, Loaded, Notice } from "../ui/blocks.tsx";
import { Page, useTicking } from "../ui/blocks.tsx";
import { callCommand, count } from "../ui/format.ts";
import { More } from "../ui/table.tsx";

// A customer who has waited longer gets a warning colour. It changes nothing else.
const LONG_WAIT_MS = 5 * 60_000;
/** The agent's teams are looked for in this many pages of the agent's conversations. */
const LIST_PAGES_MAX = 20;
const PAGE_SIZE_MAX = 500;

const PAGED = {
  initialPageParam: undefined as string | undefined,
  getNextPageParam: (page: { next_page_token?: string }) => page.next_page_token,
};

/** Reads the queues and the chosen conversation again: their keys all begin with "support". */
const refresh = () => queries.invalidateQueries({ queryKey: ["support"] });

export function SupportPage() {
  const [{ user_id, login }, [{ as }]] = [useSession(), useUrlQuery()];
  // `as` comes from the URL, so it counts only in development mode, where no login names a user.
  const user = login === "development" ? as : user_id;
  if (user) return <Desk key={user} user={user} />;
  return (
    <Page title="Support" about="Who waits, and how long?">
      <div className="card">
        {login === "development" ? (
          <Empty icon={Headset} title="In development mode you can answer as any user">
            <UrlForm submit="Start">
              <Field label="User id of the agent" name="as" required />
            </UrlForm>
          </Empty>
        ) : (
          <Empty icon={Headset} title="Your login names no user id">
            An agent answers as a user. Ask the operator to give your login one.
          </Empty>
        )}
      </div>
    </Page>
  );
}

/**
 * The store is in the cache of queries, so it ends with the session. Until then it outlives the page, and
 * the agent stays one device with one outbox.
 */
const storeOf = (user: string) =>
  queries.fetchQuery({
    queryKey: ["store", user],
    queryFn: memoryStore,
    staleTime: "static",
    gcTime: Infinity,
  });

/** Opens the agent's chat once `isDue` is true, and closes it with the page. */
function useAgentChat(user: string, isDue: boolean) {
  const [opened, setOpened] = useState<{ chat?: Chat; error?: CallError }>({});
  useEffect(() => {
    if (!isDue) return;
    const onError = (error: Error) => setOpened(before => ({ ...before, error: error as CallError }));
    const opening = storeOf(user).then(store => openChat({ user, store, app: "carillon-console", onError }));
    opening.then(chat => setOpened({ chat }), onError);
    return () => void opening.then(chat => chat.close(), onError);
  }, [user, isDue]);
  return opened;
}

async function teamsOf(chat: Chat) {
  const teams: contract.ConversationSummary[] = [];
  let page_token: string | undefined;
  for (let pages = 0; pages < LIST_PAGES_MAX && (page_token || !pages); pages++) {
    const request = { filter: "CONVERSATION_FILTER_ALL", page_size: PAGE_SIZE_MAX, page_token } as const;
    const { conversations = [], next_page_token } = await chat.call("ListConversations", request);
    teams.push(...conversations.filter(({ kind }) => kind === "CONVERSATION_KIND_SUPPORT_TEAM"));
    page_token = next_page_token;
  }
  return teams.sort((a, b) => a.conversation_id!.localeCompare(b.conversation_id!));
}

/** The queue of one of the agent's teams, and beside it the chosen customer. */
function Desk({ user }: { user: string }) {
  const [id, [{ as, team: chosen }]] = [useId(), useUrlQuery()];
  const [firstTeam, setFirstTeam] = useState<string>();
  // The team of the chosen conversation, else that of the URL, else the agent's first one.
  const team = /^support:([^,]+),/.exec(id ?? "")?.[1] ?? chosen ?? firstTeam;
  const stream = useQueueStream(user, team, refresh);
  // If the cluster allows a user only one device, the later stream stays. That must be the chat's, so the
  // chat opens after the first attempt of the queue's stream.
  const { chat, error } = useAgentChat(user, stream !== "connecting");
  const teams = useQuery({ queryKey: ["teams", user], queryFn: () => teamsOf(chat!), enabled: !!chat });
  // This is state because of a cycle: the stream needs the team, but the teams come from the chat, which
  // opens after the stream.
  if (firstTeam !== teams.data?.[0]?.conversation_id) setFirstTeam(teams.data?.[0]?.conversation_id);
  const pollMs = stream === "live" ? undefined : WATCH_MS;

  const actions = teams.data?.map(({ conversation_id, name }) => (
    <a
      key={conversation_id}
      className="button"
      href={href("support", undefined, { as, team: conversation_id })}
      aria-current={conversation_id === team && "page"}
    >
      <bdi className="carillon-ellipsis">{name || conversation_id}</bdi>
    </a>
  ));

  return (
    <Page title="Support" about={`You answer as ${user}.`} actions={actions}>
      {error && <Failure error={error} />}
      {!chat && !error && <div className="placeholder" role="status" aria-label="Loading" />}
      {chat && (
        <AgentChat chat={chat}>
          <Connection />
          <Loaded query={teams}>
            {() =>
              team ? (
                <div className="desk" data-open={!!id}>
                  <Card
                    title="Queue"
                    actions={
                      <Badge tone={pollMs ? "neutral" : "good"}>{pollMs ? "every 5 s" : "live"}</Badge>
                    }
                  >
                    <Queue team={team} state="WAITING" pollMs={pollMs} />
                    <Queue team={team} state="OPEN" pollMs={pollMs} />
                  </Card>
                  {id ? (
                    <Customer key={id} id={id} team={team} pollMs={pollMs} />
                  ) : (
                    <div className="card">
                      <Empty icon={MessagesSquare} title="Choose a customer">
                        The first one has waited longest.
                      </Empty>
                    </div>
                  )}
                </div>
              ) : (
                <Empty icon={Headset} title={`${user} is in no support team`}>
                  Ask the owner of a team to add this user.
                </Empty>
              )
            }
          </Loaded>
        </AgentChat>
      )}
    </Page>
  );
}

function Connection() {
  const { state, error } = useStatus(useChat());
  // The node closes the stream when the session ends.
  useEffect(() => void (state !== "online" && checkSession()), [state, error]);
  if (state === "closed")
    return <Notice tone="critical">The chat has ended: {error?.message}. Reload the page.</Notice>;
  return (
    state === "offline" && (
      <Notice tone="warning">
        The chat is offline. Your answers wait until it is back. A reload discards them.
      </Notice>
    )
  );
}

const Name = ({ user = "" }) => <bdi>{useProfile(useChat(), user)?.name || user}</bdi>;

function Queue({ team, state, pollMs }: { team: string; state: "WAITING" | "OPEN"; pollMs?: number }) {
  const chat = useChat();
  const query = useInfiniteQuery({
    queryKey: ["support", chat.user, team, state],
    queryFn: ({ pageParam: page_token }) =>
      chat.call("ListSupportConversations", { team_id: team, state: `SUPPORT_STATE_${state}`, page_token }),
    ...PAGED,
    select: ({ pages }) => pages.flatMap(page => page.conversations ?? []),
    refetchInterval: pollMs,
  });

  // Only the agent's own list of conversations has the unread counts.
  const { rows: own } = useConversations(chat);
  const isOwn = (one: contract.SupportConversation) => Number(one.support?.agent_id === chat.user);
  const title = state === "OPEN" ? "Being answered" : "Waiting";

  return (
    <Loaded query={query} everyMs={pollMs}>
      {rows => (
        <>
          <h3>
            {title}{" "}
            <span className="muted">
              {count(rows.length)}
              {query.hasNextPage && "+"}
            </span>
          </h3>
          {rows.length > 0 && (
            <ul className="queue" aria-label={title}>
              {rows
                .toSorted((a, b) => isOwn(b) - isOwn(a))
                .map(one => (
                  <Row
                    key={one.conversation_id}
                    {...one}
                    unread={own.find(row => row.id === one.conversation_id)?.unread}
                  />
                ))}
            </ul>
          )}
          <More query={query} />
        </>
      )}
    </Loaded>
  );
}

function Row({
  conversation_id,
  customer_id,
  support = {},
  unread,
}: contract.SupportConversation & { unread?: number }) {
  const [{ user }, id, [{ as }]] = [useChat(), useId(), useUrlQuery()];
  const { agent_id, state_changed_at_ms: sinceMs = 0 } = support;
  const isLong = useTicking(() => now() - sinceMs > LONG_WAIT_MS);
  return (
    <li>
      <a href={href("support", conversation_id, { as })} aria-current={conversation_id === id}>
        <b>
          <Name user={customer_id} />
        </b>
        {agent_id ? (
          <small>
            <Age ms={sinceMs} />
          </small>
        ) : (
          <Badge tone={isLong ? "warning" : "neutral"}>
            <Age ms={sinceMs} />
          </Badge>
        )}
        {agent_id && <small>with {agent_id === user ? "you" : <Name user={agent_id} />}</small>}
        {agent_id === user && !!unread && <Badge tone="info">{count(unread)} unread</Badge>}
      </a>
    </li>
  );
}

/** One customer's conversation. The agent can write in it only after taking it. */
function Customer({ id, team, pollMs }: { id: string; team: string; pollMs?: number }) {
  const [chat, [{ as }]] = [useChat(), useUrlQuery()];
  const conversation_id = id;
  const query = useQuery({
    queryKey: ["support", chat.user, id],
    queryFn: () => chat.call("GetConversation", { conversation_id }),
    refetchInterval: pollMs,
  });
  const { state, agent_id, rating } = query.data?.conversation?.support ?? {};
  const isOwn = state === "SUPPORT_STATE_OPEN" && agent_id === chat.user;

  // An assignment without an agent returns the conversation to the queue.
  type Change = [
    "AssignSupportConversation" | "CloseSupportConversation",
    contract.AssignSupportConversationRequest,
  ];
  const change = useMutation({
    mutationFn: ([method, request]: Change) => chat.call(method, request),
    onSettled: refresh,
  });

  // The changes that the agent can make now, by the labels of their buttons.
  const changes: Record<string, Change> = isOwn
    ? {
        Release: ["AssignSupportConversation", { conversation_id }],
        Close: ["CloseSupportConversation", { conversation_id }],
      }
    : state === "SUPPORT_STATE_WAITING"
      ? { Take: ["AssignSupportConversation", { conversation_id, agent_id: chat.user }] }
      : {};

  // The id is support:TEAM,CUSTOMER.
  const customer = id.slice(id.indexOf(",") + 1);

  return (
    <section className="card customer" aria-label="Conversation">
      <header>
        <div>
          <h2>
            <Name user={customer} />
          </h2>
          <small className="muted">
            {customer} · {enumWords(state, 2)}
            {agent_id && !isOwn && (
              <>
                {" "}
                · <Name user={agent_id} />
              </>
            )}
            {rating && ` · rated ${rating} of 5`}
          </small>
        </div>
        <div className="row">
          <a
            className="button back"
            aria-label="Back to the queue"
            href={href("support", undefined, { as, team })}
          >
            <ArrowLeft />
          </a>
          {Object.entries(changes).map(([label, one], index, all) => (
            <Button
              key={label}
              kind={index === all.length - 1 ? "primary" : undefined}
              aria-disabled={change.isPending}
              // The second click of a double click would hit the button that has replaced this one.
              onClick={event => change.isPending || event.detail > 1 || change.mutate(one)}
            >
              {label}
            </Button>
          ))}
        </div>
      </header>
      {change.error && <Failure error={change.error} />}
      <Loaded query={query} everyMs={pollMs}>
        {() => (isOwn ? <ConversationView id={id} /> : <Preview id={id} pollMs={pollMs} />)}
      </Loaded>
      {Object.keys(changes).length > 0 && (
        <details>
          <summary className="muted">Commands</summary>
          {Object.entries(changes).map(([label, [method, request]]) => (
            <Command key={label}>{callCommand(method, request, chat.user)}</Command>
          ))}
        </details>
      )}
    </section>
  );
}

/** The SDK's timeline follows only the user's own conversations, so the others are read with the queue. */
function Preview({ id, pollMs }: { id: string; pollMs?: number }) {
  const chat = useChat();
  const query = useInfiniteQuery({
    queryKey: ["support", chat.user, id, "messages"],
    queryFn: ({ pageParam: page_token }) => chat.call("ListMessages", { conversation_id: id, page_token }),
    ...PAGED,
    refetchInterval: pollMs,
    gcTime: 0,
  });
  return (
    <div className="preview" role="log" aria-label="Messages" tabIndex={0}>
      <Loaded query={query} everyMs={pollMs}>
        {({ pages }) => (
          <div className="stack">
            <More query={query} />
            {pages
              .flatMap(page => page.messages ?? [])
              .reverse()
              .map(message => !message.system && <MessageView key={message.seq} message={message} />)}
          </div>
        )}
      </Loaded>
    </div>
  );
}
