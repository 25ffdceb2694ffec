// Ties the life of a chat to a React component. Opening and closing are asynchronous, so the hook must never
// return the chat of an earlier user, and must close a chat that opens too late.
import { useCallback, useEffect, useRef, useState } from "react";
import type { Chat, ChatOptions } from "../api.ts";
import { openChat } from "../chat.ts";
import type { Store } from "../store/store.ts";

export interface OpenChatOptions extends Omit<ChatOptions, "store"> {
  /** Creates the user's store each time that the chat opens. Default: IndexedDB. */
  store?: (user: string) => Store | Promise<Store>;
}

export interface OpenedChat {
  /** Unset on a server, without options, while the store opens, and after an error. */
  readonly chat: Chat | undefined;
  /** Why the chat could not open. A missing network is no error: see `Chat.status`. */
  readonly error: Error | undefined;
  /** Opens the chat again. */
  retry(): void;
}

/**
 * Opens a user's chat, and closes it when the component unmounts or the options change. The functions among
 * the options may change their identity, and the chat calls the newest ones. It renders on a server, too.
 */
export function useOpenChat(options: OpenChatOptions | undefined): OpenedChat {
  const [attempt, setAttempt] = useState(0);
  const { user, endpoints, preferFirst, zone, platform, app, limits, token } = options ?? {};
  // The chat opens again when this key changes. Functions are left out, except for whether a token exists.
  const key =
    options && JSON.stringify([attempt, user, endpoints, preferFirst, zone, platform, app, limits, !token]);
  const [opened, setOpened] = useState<{ key: string; chat?: Chat; error?: Error }>();
  const latest = useRef(options);
  /** Resolves when the previous chat has closed. Only one chat may use a SQLite store at a time. */
  const closed = useRef<Promise<unknown>>(undefined);
  // This effect must precede the next one. React runs them in order, and the next one reads `latest`.
  useEffect(() => void (latest.current = options));

  useEffect(() => {
    if (!key) return;
    const first = latest.current!;
    let isCurrent = true;
    // A chat that closes must not get the token of the next user.
    const current = () => (isCurrent && latest.current) || first;
    async function open() {
      await closed.current;
      // StrictMode has ended this effect already.
      if (!isCurrent) return;
      return openChat({
        ...first,
        store: await first.store?.(first.user),
        token: first.token && (() => current().token!()),
        onError: error => (current().onError ?? console.error)(error),
      });
    }
    const opening = open();
    opening.then(
      chat => isCurrent && setOpened({ key, chat }),
      error => isCurrent && setOpened({ key, error }),
    );
    return () => {
      isCurrent = false;
      setOpened(undefined);
      // A failed start was reported above, and a failed close must not block the next chat.
      closed.current = opening.then(chat => chat?.close()).catch(() => {});
    };
  }, [key]);

  const retry = useCallback(() => setAttempt(count => count + 1), []);
  // The render with new options precedes the effect's cleanup, so the state may still have the old chat.
  const { chat, error } = opened && opened.key === key ? opened : { chat: undefined, error: undefined };

  return { chat, error, retry };
}
