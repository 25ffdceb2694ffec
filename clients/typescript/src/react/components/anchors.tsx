// The links in the text of a message.
import { useContext, type MouseEvent, type ReactNode } from "react";
import { conversationLink, parseConversationLink } from "../../messenger/links.ts";
import { Context } from "./context.tsx";
import { sharedPageUrl } from "./route.ts";

/** Opens a target in place. With a modifier key, the user asks the browser for a new tab or window instead. */
function follow(event: MouseEvent, open: () => void) {
  if (event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
  event.preventDefault();
  open();
}

/** A link that opens a new tab. With `onNavigate`, a link to a conversation of this page opens in place. */
export function Anchor({ href, children }: { href: string; children: ReactNode }) {
  const onNavigate = useContext(Context)?.onNavigate;
  function onClick(event: MouseEvent) {
    const target = href.split(/[?#]/)[0] === sharedPageUrl() && parseConversationLink(href);
    if (target && onNavigate) follow(event, () => onNavigate(target.id, target.seq));
  }
  return (
    <a href={href} dir="auto" title={href} target="_blank" rel="noreferrer" onClick={onClick}>
      {children}
    </a>
  );
}

/** A link to a group. It only opens the group, which then shows its real name, and never joins it. */
export function GroupLink({ id, children }: { id: string; children: ReactNode }) {
  const onNavigate = useContext(Context)?.onNavigate;
  if (!onNavigate) return children;
  return (
    <a
      href={conversationLink(sharedPageUrl(), id)}
      className="carillon-mention"
      dir="auto"
      onClick={event => follow(event, () => onNavigate(id))}
    >
      {children}
    </a>
  );
}
