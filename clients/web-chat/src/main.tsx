// Starts the chat. The address names the user: ?as=alice, and optionally &with=bob. The installed
// app starts at ?last.
import { direct, openChat } from "@carillon/client";
import "@carillon/client/react/styles.css";
import { openRoute } from "@carillon/client/react/components";
import { StrictMode } from "react";
import { createRoot } from "react-dom/client";
import { App } from "./app.tsx";
import { endpoints } from "./endpoints.ts";
import { ErrorToast, reportError } from "./errors.tsx";
import { applyLanguage } from "./language.ts";
import { PushContext, startPush } from "./push.tsx";
import { applyTheme } from "./settings.tsx";
import { LAST_USER_KEY, SignIn } from "./sign-in.tsx";
import { readSetting, writeSetting } from "./storage.ts";
import { fetchToken } from "./token.ts";
import "./style.css";

const parameters = new URLSearchParams(location.search);
/** Set by `kubectl carillon demo`, a proxy that also signs tokens. Development mode trusts the user's id. */
const tokenUrl = document.querySelector<HTMLMetaElement>("meta[name=token-url]")?.content;

async function start(user: string) {
  const token = tokenUrl ? () => fetchToken(tokenUrl, user) : undefined;
  // Only the first endpoint is known to exist. The nodes spread their clients later.
  const connection = { endpoints: endpoints(tokenUrl), preferFirst: true };
  const chat = await openChat({ ...connection, user, token, app: "web-chat", onError: reportError });
  writeSetting(LAST_USER_KEY, user);
  const other = parameters.get("with");
  if (other && !location.hash) openRoute(direct(user, other), undefined, { replace: true });
  return (
    <PushContext value={startPush(chat, tokenUrl)}>
      <App chat={chat} />
    </PushContext>
  );
}

// No top-level await: a language's chunk imports this one, and would wait for it without end.
async function main() {
  applyTheme();
  // If a language cannot load, English stays.
  const language = applyLanguage().catch(console.warn);
  const user = parameters.get("as") ?? (parameters.has("last") && readSetting(LAST_USER_KEY));
  const page = user ? await start(user).catch(error => <SignIn error={error} />) : <SignIn />;
  await language;
  createRoot(document.getElementById("root")!).render(
    <StrictMode>
      {page}
      <ErrorToast />
    </StrictMode>,
  );
  // Only https and localhost have service workers. Without one, the page needs a network to open.
  navigator.serviceWorker?.register("service-worker.js").catch(console.warn);
}

main();
