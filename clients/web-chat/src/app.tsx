import { useConversations } from "@carillon/client/react";
import { ConversationView, useChat } from "@carillon/client/react/components";
import { useEffect, useRef } from "react";
import { ErrorBoundary, ErrorToast } from "./errors.tsx";
import { Header } from "./header.tsx";
import { navigate, useRoute } from "./route.ts";
import { Sidebar } from "./sidebar.tsx";

/** From this width on, the list and the conversation are side by side, as in style.css. */
const WIDE = "(width >= 44rem)";

export function App() {
  const { id, seq } = useRoute();
  return (
    <main className="carillon app" data-open={id !== undefined}>
      <Sidebar selectedId={id} />
      <section aria-label="Conversation">
        {id ? (
          <ErrorBoundary key={id}>
            <ConversationView
              id={id}
              around={seq}
              renderHeader={timeline => <Header timeline={timeline} />}
            />
          </ErrorBoundary>
        ) : (
          <p className="carillon-empty">Choose a conversation, or start a new one.</p>
        )}
      </section>
      <ListEffects />
      <ErrorToast />
    </main>
  );
}

/** Shows the unread total in the tab's title. On a wide screen, opens the first conversation at the start. */
function ListEffects() {
  const chat = useChat();
  const { rows, unreadTotal } = useConversations(chat);
  const started = useRef(false);
  useEffect(() => {
    document.title = `${unreadTotal ? `(${unreadTotal}) ` : ""}${chat.user} · Carillon`;
  }, [chat, unreadTotal]);
  useEffect(() => {
    if (!rows[0] || started.current) return;
    started.current = true;
    if (!location.hash && matchMedia(WIDE).matches) navigate({ id: rows[0].id }, { replace: true });
  }, [rows]);
  return null;
}
