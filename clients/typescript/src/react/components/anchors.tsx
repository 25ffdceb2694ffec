// The links in the text of a message.
import { useContext, type MouseEvent, type ReactNode } from "react";
import { parseConversationLink } from "../../messenger/links.ts";
import { Context } from "./context.tsx";
import { sharedPageUrl } from "./route.ts";

/** With a modifier key, the user asks the browser for a new tab, a window or a download. */
const isModified = (event: MouseEvent) => event.ctrlKey || event.metaKey || event.shiftKey || event.altKey;

/** A link that opens a new tab. With `onNavigate`, a link to a conversation of this page opens in place. */
export function Anchor({ href, children }: { href: string; children: ReactNode }) {
  const onNavigate = useContext(Context)?.onNavigate;
  function onClick(event: MouseEvent) {
    const target = href.split(/[?#]/)[0] === sharedPageUrl() && parseConversationLink(href);
    if (!target || !onNavigate || isModified(event)) return;
    event.preventDefault();
    onNavigate(target.id, target.seq);
  }
  return (
    <a href={href} dir="auto" title={href} target="_blank" rel="noreferrer" onClick={onClick}>
      {children}
    </a>
  );
}
