// Starts the chat. The address names the user: ?as=alice, and optionally &with=bob.
import { direct, openChat } from "@carillon/client";
import { ChatProvider } from "@carillon/client/react/components";
import "@carillon/client/react/styles.css";
import { StrictMode } from "react";
import { createRoot } from "react-dom/client";
import { App } from "./app.tsx";
import { reportError } from "./errors.tsx";
import { navigate } from "./route.ts";
import { applyTheme } from "./settings.tsx";
import { SignIn } from "./sign-in.tsx";
import "./style.css";

const parameters = new URLSearchParams(location.search);

/** The nodes of `carillon dev` use consecutive ports. Behind a proxy only the page's own node is reachable. */
function endpoints(): string[] {
  const isLocal = ["localhost", "127.0.0.1", "[::1]"].includes(location.hostname);
  const isDirect = isLocal && location.port && location.pathname === "/";
  const ports = isDirect ? [1, 2, -1, -2].map(step => Number(location.port) + step) : [];
  return [new URL(".", location.href).href, ...ports.map(port => `http://${location.hostname}:${port}`)];
}

async function start(user: string) {
  // Development mode trusts the user's id. Your app adds `token`, which fetches one from your backend.
  const chat = await openChat({ endpoints: endpoints(), user, app: "web-chat", onError: reportError });
  const other = parameters.get("with");
  if (other && !location.hash) navigate({ id: direct(user, other) }, { replace: true });
  return (
    <ChatProvider chat={chat}>
      <App />
    </ChatProvider>
  );
}

applyTheme();
const user = parameters.get("as");
const page = user ? await start(user).catch(error => <SignIn error={error} />) : <SignIn />;
createRoot(document.getElementById("root")!).render(<StrictMode>{page}</StrictMode>);
// Only https and localhost have service workers. Without one, the page needs a network to open.
navigator.serviceWorker?.register("service-worker.js").catch(console.warn);
