// The layout of the demo chat: the conversation list, and beside it what the address names.
import { threadRoot, type Chat } from "@carillon/client";
import { useConversations, useStatus } from "@carillon/client/react";
import {
  ChatProvider,
  deferred,
  JoinDialog,
  openRoute,
  useChat,
  useRoute,
} from "@carillon/client/react/components";
import { useEffect, useRef } from "react";
import { ErrorBoundary } from "./errors.tsx";
import { useTexts } from "./language.ts";
import { Sidebar } from "./sidebar.tsx";
import { SignIn } from "./sign-in.tsx";

/** From this width on, the list and the conversation are side by side, as in style.css. */
const WIDE = "(width >= 44rem)";

/** Loads on first use, so that the list shows sooner. */
const Conversation = deferred(async () => (await import("./conversation.tsx")).Conversation);

/** The keys reset an error boundary for another conversation. A thread has its parent's, which stays open. */
export function App({ chat }: { chat: Chat }) {
  const texts = useTexts();
  // The address names the open conversation, a message in it to show, or an invitation to a group.
  const { id, seq, invitation, open } = useRoute();
  const { state, error } = useStatus(chat);
  // A sign-out in any tab closes the chat in all of them.
  if (state === "closed") return <SignIn user={chat.user} error={error} />;

  return (
    <ChatProvider chat={chat} texts={texts} mediaHosts={[location.host]} onNavigate={open}>
      <main className="carillon app" data-open={id !== undefined}>
        <Sidebar selectedId={id} />
        <section aria-label={texts.conversation}>
          {id ? (
            <ErrorBoundary key={threadRoot(id)?.conversation ?? id}>
              <Conversation id={id} seq={seq} />
            </ErrorBoundary>
          ) : (
            <p className="carillon-empty">{texts.chooseConversation}</p>
          )}
        </section>
        {invitation && (
          <ErrorBoundary key={invitation.id + invitation.inviteCode}>
            <JoinDialog
              {...invitation}
              onSelect={open}
              onClose={() => open(undefined, undefined, { replace: true })}
            />
          </ErrorBoundary>
        )}
        <ListEffects />
      </main>
    </ChatProvider>
  );
}

/** Shows the badge in the tab's title. On a wide screen, opens the first conversation at the start. */
function ListEffects() {
  const chat = useChat();
  const { rows, badge } = useConversations(chat);
  const started = useRef(false);
  useEffect(() => {
    document.title = `${badge ? `(${badge}) ` : ""}${chat.user} · Carillon`;
    return () => void (document.title = "Carillon");
  }, [chat, badge]);
  useEffect(() => {
    // Only the first list counts, so a user who closes the conversation later stays at the list.
    if (!rows[0] || started.current) return;
    started.current = true;
    if (!location.hash && matchMedia(WIDE).matches) openRoute(rows[0].id, undefined, { replace: true });
  }, [rows]);
  return null;
}
