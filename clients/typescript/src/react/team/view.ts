// Keeps the open view in the page's address, as `useRoute` keeps the open conversation.
import { setAddress, useHash } from "../components/route.ts";

const VIEWS = ["threads", "mentions", "people", "channels", "search"] as const;

/** What the team chat can show in place of a conversation. */
export type TeamView = (typeof VIEWS)[number];

export const openView = (view: TeamView) => setAddress(new URL(`#view=${view}`, location.href));

export function useOpenView(): TeamView | undefined {
  const hash = useHash();
  return VIEWS.find(view => hash === `#view=${view}`);
}
