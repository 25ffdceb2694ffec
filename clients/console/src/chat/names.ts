// Finds the users and groups that a person means by a name.
//
// The filter forms take a name where a call needs an id. Names are not unique, and users choose them freely,
// so a name must never silently replace an id.
import { call, type Method } from "../api.ts";
import { conversationId } from "../location.ts";

/** After this many pages the person sees what is found so far, while the search goes on. */
const QUIET_PAGES_MAX = 5;
const PAGES_MAX = 500;
const CHOICES_MAX = 20;
/** An id must also work while shards are down, so the search has a short timeout. */
const SEARCH_MS = 3_000;

export interface Meaning {
  id?: string;
  name?: string;
}

/** The search for the inputs with each `name`. */
const SEARCHES: Record<string, "Backend.SearchGroups" | "Backend.SearchUsers"> = {
  conversation: "Backend.SearchGroups",
  user: "Backend.SearchUsers",
  sender: "Backend.SearchUsers",
};

export interface Meanings {
  meanings: Meaning[];
  /** `running` and `stopped` have not looked everywhere, so there may be further meanings. */
  state: "complete" | "running" | "stopped";
}

/**
 * Yields the users or groups that the text in an input can mean: those so far while a long search runs, and
 * last the result. With several, the caller asks the person. A text that can be an id always stays a choice,
 * because any user can take another's id as a name.
 */
export async function* meaningsOf(
  input: string,
  text: string,
  may: (method: Method) => boolean,
): AsyncGenerator<Meanings, void> {
  const [method, id] = [SEARCHES[input], input === "conversation" ? conversationId(text) : text];
  const onlyId: Meanings = { meanings: [{ id }], state: "complete" };
  if (!text || !method || !may(method)) return yield onlyId;
  // Printable ASCII without spaces can be an id that the search does not know, such as a user without a
  // profile. Any other text is a name, and exact matches displace partial ones.
  const canBeId = /^[!-~]+$/.test(id);
  const found: Meaning[] = [];
  function soFar(state: Meanings["state"]) {
    const exact = found.filter(one => one.name?.toLowerCase() === text.toLowerCase());
    const meanings = canBeId ? [{ id }, ...exact] : exact.length ? exact : found;
    return { meanings: meanings.slice(0, CHOICES_MAX), state };
  }

  for (let pages = 1, page_token: string | undefined; pages <= PAGES_MAX; pages++) {
    const page = await call(method, { query: text, page_token }, { timeoutMs: SEARCH_MS }).catch(() => {});
    // If the search fails at once, or finds this very id, the text is the id.
    if (!page) return yield canBeId && pages === 1 ? onlyId : soFar("stopped");
    // The JSON of an empty page has neither list.
    if ("groups" in page)
      found.push(...page.groups!.map(one => ({ id: one.conversation_id, name: one.name })));
    if ("users" in page)
      found.push(...page.users!.map(one => ({ id: one.profile?.user_id, name: one.profile?.name })));
    if (found.some(one => one.id === id)) return yield onlyId;
    if (!(page_token = page.next_page_token)) return yield soFar("complete");
    if (pages >= QUIET_PAGES_MAX) yield soFar("running");
  }
  yield soFar("stopped");
}
