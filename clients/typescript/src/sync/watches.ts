// To watch is to tell the node which conversations and users are on the screen, so that it sends their
// changes, typing and presence. All tabs share the stream of the leading tab, which keeps one `Watches`.
import type { Connection } from "../connection/connection.ts";
import type { Signal } from "../context.ts";

/** The limits of a stream. */
const WATCHED_MAX = { conversations: 10, users: 200 };

type Lists = Extract<Signal, { type: "watch" }>;

/** Joins what the tabs have on their screens into the lists of one stream. The newest ids win. */
export class Watches {
  readonly #tabs = new Map<string, Lists>();
  /** The last lists that were sent, as JSON. */
  #sent = "";

  has = (id: string) => [...this.#tabs.values()].some(lists => lists.conversations.includes(id));

  hasUser = (id: string) => [...this.#tabs.values()].some(lists => lists.users.includes(id));

  /** Returns whether the tab is new. */
  set(lists: Lists) {
    // The deletion moves the tab to the end of the map, so its ids are the newest.
    const isNew = !this.#tabs.delete(lists.tab);
    this.#tabs.set(lists.tab, lists);
    return isNew;
  }

  delete(tab: string) {
    this.#tabs.delete(tab);
  }

  /** Sends the lists if they have changed, or `always`. The device is active if any tab is. */
  send(connection: Connection, always = false) {
    connection.setActive([...this.#tabs.values()].some(lists => lists.isActive));
    const [conversation_ids, user_ids] = (["conversations", "users"] as const).map(kind => {
      const newestFirst = [...this.#tabs.values()].flatMap(lists => lists[kind]).reverse();
      // Sorted, so that another order alone is no change.
      return [...new Set(newestFirst)].slice(0, WATCHED_MAX[kind]).sort();
    });
    // A node without the feature rejects the field, also if it is false.
    const feed = [...this.#tabs.values()].some(lists => lists.feed.length) || undefined;
    const watch = { conversation_ids, user_ids, feed, live_messages: true };
    const text = JSON.stringify(watch);
    if (always || text !== this.#sent) connection.watch(watch);
    this.#sent = text;
  }
}
