import { createContext, useContext, useMemo, type ReactNode } from "react";
import type { Chat, TimelineItem } from "../../api.ts";
import type { Attachment } from "../../contract.ts";
import { createFormats, type Formats } from "./formats.ts";
import { ENGLISH, type Texts } from "./texts.ts";

export interface ChatProviderProps {
  chat: Chat;
  /** Replacements for the English texts. Pass a constant: a new object renders all components again. */
  texts?: Partial<Texts>;
  /** The language of dates, sizes and lists, such as "de". Default: the browser's. */
  locale?: string;
  /** Renders an attachment, such as a custom one. If it returns `undefined`, the default is shown. */
  renderAttachment?: (attachment: Attachment, item: TimelineItem) => ReactNode;
  children: ReactNode;
}

interface Environment extends Pick<ChatProviderProps, "chat" | "renderAttachment"> {
  texts: Texts;
  formats: Formats;
}

const Context = createContext<Environment | undefined>(undefined);

/** Gives the components inside of it their chat and their language. */
export function ChatProvider({ chat, texts, locale, renderAttachment, children }: ChatProviderProps) {
  const value = useMemo(
    () => ({ chat, renderAttachment, texts: { ...ENGLISH, ...texts }, formats: createFormats(locale) }),
    [chat, texts, locale, renderAttachment],
  );
  return <Context value={value}>{children}</Context>;
}

export function useEnvironment(): Environment {
  const environment = useContext(Context);
  if (!environment) throw new Error("a Carillon component has no chat: put it inside of <ChatProvider>");
  return environment;
}

/** Returns the chat of the nearest `ChatProvider`. Throws without one. */
export function useChat(): Chat {
  return useEnvironment().chat;
}
