import { openChat, threadId, threadRoot } from "@carillon/client";
import type { FeedItem } from "@carillon/client/feed";
import { useConversations, useNames, useSearch } from "@carillon/client/react";
import { ChatProvider, ConversationView, MessageContent } from "@carillon/client/react/components";
import { useFeed, type LiveFeed } from "@carillon/client/react/feed";
import "@carillon/client/react/styles.css";
import { useEffect, useState } from "react";
import { createRoot } from "react-dom/client";

const USERS = ["ann", "bob", "carol"];
const LIKE = "❤️";
const user = new URLSearchParams(location.search).get("as") ?? "bob";
const chat = await openChat({ endpoints: [import.meta.env.VITE_CARILLON_URL], user });
const Name = ({ id = "" }) => <b>{useNames(chat, [id])[0]}</b>;
type Open = (threadId: string) => void;

function Post({ post, feed, open }: { post: FeedItem; feed: LiveFeed; open: Open }) {
  const { conversation, seq, reactions, thread } = post;
  const likes = reactions.find(({ reaction }) => reaction.startsWith("❤"));
  const like = () => chat.timeline(conversation)[likes?.own ? "unreact" : "react"](seq, LIKE).catch(alert);
  return (
    <article className="post">
      <b>{post.senderName}</b>
      <div className="carillon">
        <MessageContent item={post} />
      </div>
      <div className="line">
        <button onClick={like}>{likes?.own ? "Unlike" : "Like"} ({likes?.count ?? 0})</button>
        <button onClick={() => open(threadId(conversation, seq))}>Comments ({thread?.replyCount ?? 0})</button>
        <button onClick={() => feed.repost(post).catch(alert)}>Repost</button>
      </div>
    </article>
  );
}

function Person({ id, feed, refreshes }: { id: string; feed: LiveFeed; refreshes: number }) {
  const [state, setState] = useState<string>();
  const read = () => chat.call("GetAuthor", { user_id: id }).then(({ author }) => setState(author?.state));
  useEffect(() => void read().catch(alert), [refreshes]);
  const undo = state === "FOLLOW_STATE_FOLLOWING" ? "Unfollow" : state === "FOLLOW_STATE_REQUESTED" && "Stop asking";
  const toggle = () => (undo ? feed.unfollow(id) : feed.follow(id)).then(read).catch(alert);
  return <button onClick={toggle}>{undo || "Follow"} <Name id={id} /></button>;
}

/** Requests to follow, and the threads with a mention or with new comments. */
function Activity({ open, refreshes }: { open: Open; refreshes: number }) {
  const news = useConversations(chat, { filter: "threads" }).rows.filter(row => row.unread || row.mentions);
  const [requests, setRequests] = useState<string[]>([]);
  const read = () => chat.call("ListFollowers", { requests: true }).then(page => setRequests(page.user_ids ?? []));
  useEffect(() => void read().catch(alert), [refreshes]);
  const decide = (call: "AddFollowers" | "RemoveFollowers", id: string) =>
    chat.call(call, { user_ids: [id] }).then(read).catch(alert);
  return (
    <section className="activity">
      {requests.map(id => (
        <p key={id} className="line">
          <Name id={id} /> wants to follow you
          <button onClick={() => decide("AddFollowers", id)}>Approve</button>
          <button onClick={() => decide("RemoveFollowers", id)}>Reject</button>
        </p>
      ))}
      {news.map(({ id, title, unread, root }) => (
        <p key={id} className="line">
          {unread ? `New comments (${unread}) on` : `${title} mentioned you in`}
          <button onClick={() => open(id)}>{root!.preview || "a post"}</button>
        </p>
      ))}
    </section>
  );
}

function Hits({ query, open }: { query: string; open: Open }) {
  const { items, loading, error, hasMore, loadMore } = useSearch(chat, query, { posts: true });
  return (
    <>
      {items.map(({ message: { conversation_id: id = "", seq = 0, sender_id } = {}, snippet }) => (
        <p key={`${id} ${seq}`} className="hit line">
          <Name id={sender_id} /> {snippet}
          <button onClick={() => open(threadId(id, seq))}>Comments</button>
        </p>
      ))}
      {!items.length && !loading && <p>{error?.message ?? "No posts found"}</p>}
      {hasMore && <button onClick={loadMore}>More posts</button>}
    </>
  );
}

function App() {
  const feed = useFeed(chat);
  const [query, setQuery] = useState("");
  const [thread, open] = useState<string>();
  // No event reports the likes and the comments of others, so the user asks for them.
  const [refreshes, setRefreshes] = useState(0);
  const refresh = () => (setRefreshes(refreshes + 1), feed.reload());
  async function post(fields: FormData) {
    const text = String(fields.get("text"));
    const mentioned_user_ids = USERS.filter(id => id !== user && new RegExp(`@${id}\\b`).test(text));
    await feed.post({ text, mentioned_user_ids }).catch(alert);
  }
  return (
    <main>
      <h1>Chime for <Name id={user} /></h1>
      <p className="line people">
        {USERS.map(id => id !== user && <Person key={id} {...{ id, feed, refreshes }} />)}
        <button onClick={refresh}>Refresh</button>
        <input type="search" aria-label="Search posts" placeholder="#sunrise" onChange={event => setQuery(event.target.value)} />
      </p>
      <form action={post}>
        <input name="text" aria-label="New post" placeholder="What is new? Try @ann or a #tag" required />
        <button>Post</button>
      </form>
      <Activity {...{ open, refreshes }} />
      {query.trim() ? <Hits {...{ query, open }} /> : feed.items.map(post => <Post key={post.id} {...{ post, feed, open }} />)}
      {!query && feed.hasOlder && <button onClick={feed.loadOlder}>Older posts</button>}
      {!query && feed.hasNewer && <button onClick={feed.jumpToNewest}>Newest posts</button>}
      {thread && (
        <div className="comments">
          <ConversationView id={thread} onSelect={id => open(threadRoot(id) && id)} />
        </div>
      )}
    </main>
  );
}

createRoot(document.getElementById("root")!).render(
  <ChatProvider chat={chat}>
    <App />
  </ChatProvider>,
);
