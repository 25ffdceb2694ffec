// Browser notifications: their setup, a banner that offers them, and the switch in the settings.
import type { Chat } from "@carillon/client";
import { webPush, type WebPush } from "@carillon/client/push";
import { usePush } from "@carillon/client/react";
import { openRoute, PushBanner } from "@carillon/client/react/components";
import { createContext, use, useState } from "react";
import { ErrorLine } from "./errors.tsx";
import { useTexts } from "./language.ts";
import { readSetting, writeSetting } from "./storage.ts";

const DISMISSED_KEY = "carillon-push-dismissed";

/** main.tsx always provides the value. */
export const PushContext = createContext<WebPush>(undefined!);

/** `tokenUrl` is where the page gets the user's tokens. Development mode needs none. */
export function startPush(chat: Chat, tokenUrl?: string): WebPush {
  // A scope has one subscription. With a scope for each user, alice and bob can share a browser.
  const scope = `push/${btoa(chat.user)}/`;
  // The worker opens the chat to renew the push target.
  const script = `service-worker.js?${new URLSearchParams({ user: chat.user, tokenUrl: tokenUrl ?? "" })}`;
  return webPush(chat, navigator.serviceWorker?.register(script, { scope }), {
    onClick: ({ conversation_id: id, seq }) => id && openRoute(id, seq),
  });
}

export function PushOffer() {
  const [isDismissed, setDismissed] = useState(() => Boolean(readSetting(DISMISSED_KEY)));
  const push = use(PushContext);
  function dismiss() {
    writeSetting(DISMISSED_KEY, "true");
    setDismissed(true);
  }
  return !isDismissed && <PushBanner push={push} onDismiss={dismiss} />;
}

export function PushSetting() {
  const texts = useTexts();
  const { state, error, enable, disable } = usePush(use(PushContext));
  if (state === "unavailable") return null;
  if (state === "blocked") return <p className="carillon-setting">{texts.notificationsBlocked}</p>;
  return (
    <>
      <label className="carillon-setting">
        {texts.notifyMe}
        <input
          type="checkbox"
          role="switch"
          checked={state !== "off"}
          onChange={() => (state === "off" ? enable() : disable())}
        />
      </label>
      <ErrorLine error={error} />
    </>
  );
}
