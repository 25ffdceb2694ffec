// Starts the chat. The address names the user: ?as=alice, and optionally &with=bob. The installed
// app starts at ?last.
import { direct, openChat } from "@carillon/client";
import { ChatProvider } from "@carillon/client/react/components";
import "@carillon/client/react/styles.css";
import { StrictMode } from "react";
import { createRoot } from "react-dom/client";
import { App } from "./app.tsx";
import { reportError } from "./errors.tsx";
import { PushContext, startPush } from "./push.tsx";
import { navigate } from "./route.ts";
import { applyTheme } from "./settings.tsx";
import { LAST_USER_KEY, SignIn } from "./sign-in.tsx";
import { readSetting, writeSetting } from "./storage.ts";
import { fetchToken } from "./token.ts";
import "./style.css";

const parameters = new URLSearchParams(location.search);
/** Set by `kubectl carillon demo`, a proxy that also signs tokens. Development mode trusts the user's id. */
const tokenUrl = document.querySelector<HTMLMetaElement>("meta[name=token-url]")?.content;

/** The nodes of `carillon dev` use consecutive ports. Behind a proxy only the page's own node is reachable. */
function endpoints(): string[] {
  const isLocal = ["localhost", "127.0.0.1", "[::1]"].includes(location.hostname);
  const isDirect = isLocal && !tokenUrl && location.port && location.pathname === "/";
  const ports = isDirect ? [1, 2, -1, -2].map(step => Number(location.port) + step) : [];
  return [new URL(".", location.href).href, ...ports.map(port => `http://${location.hostname}:${port}`)];
}

async function start(user: string) {
  const token = tokenUrl ? () => fetchToken(tokenUrl, user) : undefined;
  // Only the first endpoint is known to exist. The nodes spread their clients later.
  const connection = { endpoints: endpoints(), preferFirst: true };
  const chat = await openChat({ ...connection, user, token, app: "web-chat", onError: reportError });
  writeSetting(LAST_USER_KEY, user);
  const other = parameters.get("with");
  if (other && !location.hash) navigate({ id: direct(user, other) }, { replace: true });
  return (
    <ChatProvider chat={chat}>
      <PushContext value={startPush(chat, tokenUrl)}>
        <App />
      </PushContext>
    </ChatProvider>
  );
}

applyTheme();
const user = parameters.get("as") ?? (parameters.has("last") && readSetting(LAST_USER_KEY));
const page = user ? await start(user).catch(error => <SignIn error={error} />) : <SignIn />;
createRoot(document.getElementById("root")!).render(<StrictMode>{page}</StrictMode>);
// Only https and localhost have service workers. Without one, the page needs a network to open.
navigator.serviceWorker?.register("service-worker.js").catch(console.warn);
