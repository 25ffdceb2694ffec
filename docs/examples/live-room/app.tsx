import { useConversation, usePermissions } from "@carillon/client/react";
import { ChatProvider, ConversationView, useChat } from "@carillon/client/react/components";
import "@carillon/client/react/styles.css";
import { createRoot } from "react-dom/client";

const ROOM = "final";
const user = new URLSearchParams(location.search).get("as") ?? "alice";

function Stage() {
  const chat = useChat();
  const room = useConversation(chat, ROOM).value;
  const { changeSettings } = usePermissions(chat, ROOM);
  const setSlowMode = (slow_mode_s: number) =>
    chat.call("UpdateConversation", { conversation_id: ROOM, update: { slow_mode_s } }).catch(alert);
  return (
    <section className="stage">
      {/* Your video player goes here. */}
      <h1>Reds 2 : 1 Blues</h1>
      <p>{room?.participant_count ?? 1} watching</p>
      <fieldset>
        <legend>The crowd's messages a second</legend>
        {[0, 2, 50, 500].map(rate => (
          <button key={rate} value={rate} onClick={() => fetch(`/api/crowd/${rate}`, { method: "POST" })}>
            {rate}
          </button>
        ))}
      </fieldset>
      {changeSettings && (
        <button onClick={() => setSlowMode(room?.slow_mode_s ? 0 : 30)}>
          {room?.slow_mode_s ? "End slow mode" : "Start slow mode"}
        </button>
      )}
    </section>
  );
}

createRoot(document.querySelector("main")!).render(
  <ChatProvider user={user} layout="flat" endpoints={[import.meta.env.VITE_CARILLON_URL]}>
    <Stage />
    <ConversationView id={ROOM} />
  </ChatProvider>,
);
