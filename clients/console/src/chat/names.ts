// Finds the users and groups that a person means by a name.
//
// The filter forms take a name where a call needs an id. Names are not unique, and users choose them freely,
// so a name must never silently replace an id.
import { call, type Method } from "../api.ts";
import { conversationId } from "../location.ts";

const PAGES_MAX = 5;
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

async function search(method: (typeof SEARCHES)[string], query: string) {
  const found: Meaning[] = [];
  let page_token: string | undefined;
  for (let pages = 0; pages < PAGES_MAX && (page_token || !pages); pages++) {
    const page = await call(method, { query, page_token }, { timeoutMs: SEARCH_MS });
    // The JSON of an empty page has neither list.
    if ("groups" in page)
      found.push(...page.groups!.map(one => ({ id: one.conversation_id, name: one.name })));
    if ("users" in page)
      found.push(...page.users!.map(one => ({ id: one.profile?.user_id, name: one.profile?.name })));
    page_token = page.next_page_token;
  }
  return found;
}

/**
 * The users or groups that the text in an input can mean. With several, the caller asks the person. A text
 * that can be an id always stays a choice, because any user can take another's id as a name.
 */
export async function meaningsOf(
  input: string,
  text: string,
  may: (method: Method) => boolean,
): Promise<Meaning[]> {
  const [method, id] = [SEARCHES[input], input === "conversation" ? conversationId(text) : text];
  if (!text || !method || !may(method)) return [{ id }];
  // If the search fails or finds this very id, the text is the id.
  const found = await search(method, text).catch(() => undefined);
  if (!found || found.some(one => one.id === id)) return [{ id }];
  const exact = found.filter(one => one.name?.toLowerCase() === text.toLowerCase());
  // Printable ASCII without spaces can be an id that the search does not know, such as a user without a
  // profile. Any other text is a name, and exact matches displace partial ones.
  const meanings = /^[!-~]+$/.test(id) ? [{ id }, ...exact] : exact.length ? exact : found;
  return meanings.slice(0, CHOICES_MAX);
}
