// The open conversation is in the address, so that a reload and the back button work.
import { parseInviteLink } from "@carillon/client/messenger";
import { useMemo, useSyncExternalStore } from "react";

export interface Route {
  /** The open conversation, or the open thread, which shows beside its parent. */
  id?: string;
  /** The message to show. */
  seq?: number;
  /** The group and the code of an invite link. */
  invitation?: { id: string; inviteCode: string };
}

/** Sets the address. It drops an invitation. With `replace`, the back button skips the previous address. */
export function navigate({ id, seq }: Route, { replace = false } = {}) {
  const hash = `#${new URLSearchParams({ ...(id && { conversation: id }), ...(seq && { seq: String(seq) }) })}`;
  if (replace) location.replace(hash);
  else location.assign(hash);
}

/** Has the event `repeat` when the user opens the address that is open already. No `hashchange` follows then. */
export const routeEvents = new EventTarget();

export function open(id: string, seq?: number) {
  const before = location.hash;
  navigate({ id, seq });
  if (location.hash === before) routeEvents.dispatchEvent(new Event("repeat"));
}

function subscribe(listener: () => void) {
  addEventListener("hashchange", listener);
  return () => removeEventListener("hashchange", listener);
}

export function useRoute(): Route {
  const hash = useSyncExternalStore(subscribe, () => location.hash);
  return useMemo(() => {
    const parameters = new URLSearchParams(hash.slice(1));
    return {
      id: parameters.get("conversation") ?? undefined,
      seq: Number(parameters.get("seq")) || undefined,
      invitation: parseInviteLink(location.href),
    };
  }, [hash]);
}
