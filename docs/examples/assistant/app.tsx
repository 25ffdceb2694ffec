import { ChatProvider, ConversationView } from "@carillon/client/react/components";
import "@carillon/client/react/styles.css";
import { createRoot } from "react-dom/client";

const user = new URLSearchParams(location.search).get("as") ?? "alice";

createRoot(document.querySelector("main")!).render(
  <ChatProvider endpoints={[import.meta.env.VITE_CARILLON_URL]} user={user}>
    <h1 style={{ margin: "1rem", fontSize: "1.1rem" }}>Assistant</h1>
    <ConversationView id="@assistant" />
  </ChatProvider>,
);
