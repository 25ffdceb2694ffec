import { openChat, threadId } from "@carillon/client";
import { useConversations, useSearch } from "@carillon/client/react";
import { ChatProvider } from "@carillon/client/react/components";
import { useFeed } from "@carillon/client/react/feed";
import { CommentsPanel, FeedView, FollowButton, FollowRequests, PostComposer, UserLine } from "@carillon/client/react/social";
import "@carillon/client/react/styles.css";
import "@carillon/client/react/social.css";
import { useState } from "react";
import { createRoot } from "react-dom/client";

const user = new URLSearchParams(location.search).get("as") ?? "bob";
const others = ["ann", "bob", "carol"].filter(id => id !== user);
const chat = await openChat({ endpoints: [import.meta.env.VITE_CARILLON_URL], user });
type Open = (threadId: string) => void;

/** The threads with a mention or with new comments. */
function Activity({ open }: { open: Open }) {
  const news = useConversations(chat, { filter: "threads" }).rows.filter(row => row.unread || row.mentions);
  return news.map(({ id, title, unread, root }) => (
    <button key={id} className="card activity" onClick={() => open(id)}>
      <b>{unread ? `New comments (${unread})` : `${title} mentioned you`}</b>
      <span>{root!.preview}</span>
    </button>
  ));
}

function Hits({ query, open }: { query: string; open: Open }) {
  const { items, loading, error, hasMore, loadMore } = useSearch(chat, query, { posts: true });
  return (
    <>
      {items.map(({ message: { conversation_id: id = "", seq = 0, sender_id = "" } = {}, snippet }) => (
        <div key={`${id} ${seq}`} className="card hit">
          <UserLine userId={sender_id} detail={snippet}>
            <button className="carillon-button" onClick={() => open(threadId(id, seq))}>Open</button>
          </UserLine>
        </div>
      ))}
      {!items.length && !loading && <p className="carillon-empty">{error?.message ?? "No posts found"}</p>}
      {hasMore && <button className="carillon-button" onClick={loadMore}>More posts</button>}
    </>
  );
}

function App() {
  const feed = useFeed(chat);
  const [query, setQuery] = useState("");
  const [thread, open] = useState<string>();
  return (
    <div className="carillon app">
      <header>
        <h1>Chime</h1>
        <input type="search" aria-label="Search posts" placeholder="Search #sunrise" onChange={event => setQuery(event.target.value)} />
      </header>
      <aside>
        <section className="card people">
          <b>People</b>
          {others.map(id => <UserLine key={id} userId={id}><FollowButton userId={id} /></UserLine>)}
        </section>
        <FollowRequests />
        <Activity open={open} />
      </aside>
      <main>
        {!query.trim() && <PostComposer feed={feed} />}
        {query.trim() ? <Hits query={query} open={open} /> : <FeedView feed={feed} onComments={open} />}
      </main>
      {thread && <CommentsPanel id={thread} onClose={() => open(undefined)} />}
    </div>
  );
}

createRoot(document.getElementById("root")!).render(
  <ChatProvider chat={chat} mediaHosts={[location.host]}>
    <App />
  </ChatProvider>,
);
