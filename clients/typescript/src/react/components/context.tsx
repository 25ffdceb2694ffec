// The React context of all components: the chat, the texts, the formats, and the parts that an app has
// replaced. A new value renders every message again, so each field keeps its identity while it is equal.
import { createContext, useContext, useEffect, useMemo, useRef, useState, useSyncExternalStore } from "react";
import type { ReactNode } from "react";
import type { Chat, TimelineItem } from "../../api.ts";
import type { Attachment } from "../../contract.ts";
import { useOpenChat, type OpenChatOptions } from "../open.ts";
import { createFormats, type Formats } from "./formats.ts";
import type { Parts } from "./parts.tsx";
import { announceJump } from "./route.ts";
import { ENGLISH, type Texts } from "./texts.ts";

interface Presentation {
  /** A language, or replacements for English texts. Pass a constant: a new object renders all again. */
  texts?: Partial<Texts>;
  /** The language of dates, sizes and lists, such as "de". Default: that of `texts`, else the browser's. */
  locale?: string;
  /** `flat` shows all messages at the same side, with name and picture. Default: `bubbles`. */
  layout?: "bubbles" | "flat";
  /** Your components in place of ours. Define them outside of a component, or they lose their state. */
  parts?: Partial<Parts>;
  /** The hosts whose pictures load without a click, such as "cdn.example.com". Uploads always load. */
  mediaHosts?: readonly string[];
  /** Renders an attachment, such as a custom one. If it returns `undefined`, the default is shown. */
  renderAttachment?: (attachment: Attachment, item: TimelineItem) => ReactNode;
  /** Opens a conversation, and with `seq` a message. With it, users can copy and follow links to them. */
  onNavigate?: (id: string, seq?: number) => void;
  children: ReactNode;
}

interface Opening extends OpenChatOptions {
  chat?: undefined;
  /** What to show on the server, and while the chat opens. */
  loading?: ReactNode;
  /** What to show if the chat cannot open. Default: the error's text, and a button that tries again. */
  renderError?: (error: Error, retry: () => void) => ReactNode;
}

/** Either an open `chat`, or the options with which the provider opens and closes one. */
export type ChatProviderProps = Presentation & ({ chat: Chat } | Opening);

interface Environment extends Pick<Presentation, "layout" | "renderAttachment" | "onNavigate"> {
  chat: Chat;
  texts: Texts;
  formats: Formats;
  parts: Partial<Parts>;
  mediaHosts: readonly string[];
}

export const Context = createContext<Environment | undefined>(undefined);

/** A timer for midnight would be late after the device has slept, or has changed its time zone. */
const CLOCK_INTERVAL_MS = 10_000;
const midnightMs = () => new Date(Date.now()).setHours(0, 0, 0, 0);

function watchClock(listener: () => void) {
  const timer = setInterval(listener, CLOCK_INTERVAL_MS);
  document.addEventListener("visibilitychange", listener);
  return () => (clearInterval(timer), document.removeEventListener("visibilitychange", listener));
}

/** Gives the components inside of it their chat, their language and their parts. */
export function ChatProvider(props: ChatProviderProps) {
  const {
    texts: replaced,
    locale,
    layout,
    parts: given,
    mediaHosts: hosts,
    renderAttachment,
    onNavigate: navigate,
    children,
    ...rest
  } = props;

  // With a given `chat` these options are unused. A hook must run in each render, so it then gets
  // `undefined`.
  const { loading, renderError, ...options } = rest as Opening;
  const opened = useOpenChat(props.chat ? undefined : options);
  const chat = props.chat ?? opened.chat;
  const texts = useMemo(() => ({ ...ENGLISH, ...replaced }), [replaced]);
  // New formats render all times again, so that "8:15 PM" becomes "Yesterday".
  const today = useSyncExternalStore(watchClock, midnightMs, midnightMs);
  const formats = useMemo(() => createFormats(locale ?? texts.locale), [locale, texts, today]);
  const parts = useUnchanged(given ?? {});
  const mediaHosts = useUnchanged(hosts ?? []);
  const onNavigate = useNavigate(navigate);
  const value = useMemo(
    () => chat && { chat, texts, formats, layout, parts, mediaHosts, renderAttachment, onNavigate },
    [chat, texts, formats, layout, parts, mediaHosts, renderAttachment, onNavigate],
  );
  if (value) return <Context value={value}>{children}</Context>;
  if (!opened.error) return loading;
  if (renderError) return renderError(opened.error, opened.retry);

  return (
    <p className="carillon carillon-empty" role="alert" dir={texts.dir}>
      <span>{texts.error(opened.error)}</span>
      <button type="button" className="carillon-link-button" onClick={opened.retry}>
        {texts.retry}
      </button>
    </p>
  );
}

/** Returns a function that keeps its identity, and calls the app's newest `onNavigate`. */
function useNavigate(onNavigate: Presentation["onNavigate"]) {
  const latest = useRef(onNavigate);
  useEffect(() => void (latest.current = onNavigate));
  const [navigate] = useState(() => (id: string, seq?: number) => {
    announceJump(id, seq);
    latest.current?.(id, seq);
  });
  return onNavigate && navigate;
}

/** Returns the earlier object while its entries are the same, so that a literal in a prop costs nothing. */
function useUnchanged<Value extends object>(value: Value): Value {
  const [earlier, setEarlier] = useState(value);
  const [before, now] = [Object.entries(earlier).flat(), Object.entries(value).flat()];
  if (before.length === now.length && before.every((entry, index) => entry === now[index])) return earlier;
  // React allows a component to set its own state while it renders, and then renders it again.
  setEarlier(value);
  return value;
}

export function useEnvironment(): Environment {
  const environment = useContext(Context);
  if (!environment) throw new Error("a Carillon component has no chat: put it inside of <ChatProvider>");
  return environment;
}

/** Returns the texts, for the components that also work without a `ChatProvider`. */
export const useTexts = () => useContext(Context)?.texts ?? ENGLISH;

/** Returns the chat of the nearest `ChatProvider`. Throws without one. */
export function useChat(): Chat {
  return useEnvironment().chat;
}
