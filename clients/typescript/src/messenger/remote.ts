// Views of data that only the cluster has, such as the members of a group. A view makes its call again when
// its `Triggers` say that the data may have changed.
//
// The base class `LiveView` calls `onSignal` for each signal of the device, and then runs `compute`, one at a
// time. A trigger only makes `#dueAtMs` earlier, so several triggers cause one read. `refreshAt` sets the
// timer for it.
import type { Chat, View } from "../api.ts";
import type { Context, Signal } from "../context.ts";
import type * as contract from "../contract.ts";
import { CarillonError, retryMs } from "../errors.ts";
import { deviceOf } from "../internals.ts";
import { LiveView, reuseFields } from "../views/view.ts";

/** The shortest time between two reads that the cluster's events cause. */
const EVENT_INTERVAL_MS = 500;

export interface RemoteSnapshot<Value> {
  /** It stays while the view reads again, and after a transient error. */
  readonly value: Value | undefined;
  /** True until the first answer, unless the chat is offline. */
  readonly loading: boolean;
  /** Why the last read has failed, or why the chat is offline. Transient errors are retried. */
  readonly error: CarillonError | undefined;
}

/** A value that follows this device's changes, the cluster's events and each reconnect. */
export interface RemoteView<Value> extends View<RemoteSnapshot<Value>> {
  /** Reads again, for the changes that the cluster does not report. It never fails. */
  reload(): Promise<void>;
}

export type PagedSnapshot<Item> = RemoteSnapshot<{ items: readonly Item[]; hasMore: boolean }>;

export interface PagedView<Item> extends RemoteView<{ items: readonly Item[]; hasMore: boolean }> {
  /** Adds a page. Resolves when the snapshot has it, or its error. */
  loadMore(): Promise<void>;
}

/** What the stream has brought, in one form for inbox entries, large groups and changed messages. */
export interface News extends contract.InboxEntry {
  updated?: contract.MessagesUpdated;
  ephemeral?: contract.EphemeralEvent;
}

/** When a value may have changed. */
export interface Triggers<Value> {
  /** The methods whose calls change it. */
  calls?: RegExp;
  /** `value` is unset during a read, whose result may differ from the last one. */
  isChangedBy?(news: News, value: Value | undefined): unknown;
  /** For a list that is sorted by user id: whose entries such an event changes. Unset: maybe all. */
  usersOf?(news: News): string[] | undefined;
  /** The conversation to watch, because only watchers get its reactions, pins and receipts. */
  watched?: string;
  /** When it changes without an event. */
  changesAtMs?(value: Value): number | undefined;
}

function newsOf(signal: Signal): News | undefined {
  if (signal.type === "ephemeral") return { ephemeral: signal.event };
  if (signal.type !== "event") return;
  const { type, data } = signal.event;
  if (type === "timeline_message") return { message: data };
  if (type === "messages_updated") return { updated: data };
  if (type === "message" || type === "state" || type === "contact") return data;
}

interface Source<Value> extends Triggers<Value> {
  /** `changedUsers` is set if all changes since the last read have named their users. */
  read(changedUsers?: string[]): Promise<Value>;
  /** A copy to show until the cluster answers. */
  readStored?(): Promise<Value | undefined>;
}

export class Remote<Value> extends LiveView<RemoteSnapshot<Value>> implements RemoteView<Value> {
  readonly #source: Source<Value>;
  /** When to read next. */
  #dueAtMs = 0;
  /** The users whose entries have changed since the last read began. Unset: maybe all. */
  #changedUsers: string[] | undefined;
  #readAtMs = 0;
  #isReading = false;
  #failed = 0;
  #hasReadStored = false;

  constructor(context: Context, source: Source<Value>) {
    super(context, { value: undefined, loading: true, error: undefined });
    this.#source = source;
  }

  reload = () => this.readNow();

  readNow(changedUsers?: string[]) {
    this.#readBy(0, changedUsers);
    return this.refresh();
  }

  /** Asks for a read at `atMs` or earlier. With 0 the read is due at once. */
  #readBy(atMs: number, changedUsers?: string[]) {
    this.#dueAtMs = Math.min(this.#dueAtMs, atMs);
    // One change without named users makes the list unknown, and it stays so until the next read.
    this.#changedUsers = changedUsers && this.#changedUsers?.concat(changedUsers);
  }

  protected override onOpen() {
    this.#readBy(0);
    const { watched } = this.#source;
    if (watched) return this.context.watch("conversations", watched);
  }

  protected onSignal(signal: Signal) {
    const { calls, isChangedBy, usersOf } = this.#source;
    const news = newsOf(signal);
    // Events may be missed while the chat is offline, so each change of the status makes a read due.
    if (signal.type === "statusChanged" || (signal.type === "changed" && signal.changes.all)) this.#readBy(0);
    else if (signal.type === "called" && calls?.test(signal.method)) this.#readBy(0, signal.users);
    else if (news && isChangedBy?.(news, this.#isReading ? undefined : this.getSnapshot().value))
      this.#readBy(this.#readAtMs + EVENT_INTERVAL_MS, usersOf?.(news));
    else return false;
    return true;
  }

  protected async compute(previous: RemoteSnapshot<Value>): Promise<RemoteSnapshot<Value>> {
    if (!this.#hasReadStored) {
      this.#hasReadStored = true;
      const value = await this.#source.readStored?.().catch(() => undefined);
      // Show the stored copy first. A failure to read it is ignored, because the cluster's answer follows.
      if (value) return (this.refresh(), { value, loading: false, error: undefined });
    }
    const { state, error } = this.context.status;
    if (state !== "online") return { ...previous, loading: state === "connecting" && !previous.value, error };
    const next = this.#dueAtMs <= Date.now() ? await this.#read(previous) : previous;
    // `refreshAt` takes only times after 0. A trigger during the read may have set 0, which means at once.
    this.refreshAt([Math.max(1, this.#dueAtMs)], 0);
    return next;
  }

  async #read(previous: RemoteSnapshot<Value>) {
    // These are reset before the call, so that a trigger during the call causes another read.
    const changedUsers = this.#changedUsers;
    this.#changedUsers = [];
    this.#dueAtMs = Infinity;
    this.#readAtMs = Date.now();
    this.#isReading = true;
    try {
      const value = await this.#source.read(changedUsers);
      this.#failed = 0;
      this.#dueAtMs = Math.min(this.#dueAtMs, this.#source.changesAtMs?.(value) ?? Infinity);
      return reuseFields<RemoteSnapshot<Value>>(previous, { value, loading: false, error: undefined });
    } catch (error) {
      this.#changedUsers = undefined;
      // `LiveView` reports any other error, and runs `compute` again. The read must be due then.
      if (!(error instanceof CarillonError)) throw ((this.#dueAtMs = 0), error);
      if (error.isTransient) this.#readBy(Date.now() + retryMs(++this.#failed, error));
      // After a rejection the user may no longer see the value.
      return { value: error.isTransient ? previous.value : undefined, loading: false, error };
    } finally {
      this.#isReading = false;
    }
  }
}

export const remote = <Value>(chat: Chat, source: Source<Value>): RemoteView<Value> =>
  new Remote(deviceOf(chat), source);

/** A loaded page. In a list of users, it has the ids from its `from` up to that of the next page. */
interface Page<Item> {
  /** It leads to a position at or before `from`. */
  token: string | undefined;
  from: string;
  items: Item[];
}

const userOf = (item: unknown) => (item as { user_id?: string }).user_id ?? "";

/**
 * A view of a call's first pages. With `usersOf`, it reads only the pages of the changed users again. Other
 * lists read all pages again, so that they have no gaps or duplicates.
 *
 * For example, pages start at the users "", "kim" and "sam". If "lea" joins, only the second page is read
 * again. It keeps its bounds and grows, so the other pages stay valid.
 */
export function paged<Item>(
  chat: Chat,
  readPage: (token: string | undefined) => Promise<[items: Item[], next: string | undefined]>,
  triggers: Triggers<{ items: readonly NoInfer<Item>[] }>,
): PagedView<Item> {
  let pages: Page<Item>[] = [];
  let nextToken: string | undefined;
  // `loadMore` asks for one page more than is shown. It names no changed users, so the loaded pages stay.
  let [wantedPages, shownPages] = [1, 0];

  /** Reads a page's items up to the user `end`. The last page has no end, and tells the next token. */
  async function fill(page: Page<Item>, end?: string) {
    const items: Item[] = [];
    let { token } = page;
    // A filter may leave a response empty.
    do {
      const [found, next] = await readPage(token);
      // Lists without user ids pass this filter, because their `from` and `userOf` are both "".
      items.push(...found.filter(item => userOf(item) >= page.from));
      token = next;
    } while (token && (!items.length || (end && userOf(items.at(-1)) < end)));
    page.items = items.filter(item => !end || userOf(item) < end);
    if (!end) nextToken = token;
  }

  const view = new Remote<{ items: readonly Item[]; hasMore: boolean }>(deviceOf(chat), {
    ...triggers,
    async read(changedUsers) {
      if (!changedUsers || !triggers.usersOf) [pages, nextToken] = [[], undefined];
      for (const [index, page] of pages.entries()) {
        const end = pages[index + 1]?.from;
        if (changedUsers?.some(user => user >= page.from && (!end || user < end))) await fill(page, end);
      }
      while (!pages.length || (nextToken && pages.length < wantedPages)) {
        const page: Page<Item> = { token: nextToken, from: "", items: [] };
        await fill(page);
        // The first page starts at "", so that it also covers users before its first item.
        if (!pages.length) pages.push(page);
        else if (page.items.length) pages.push({ ...page, from: userOf(page.items[0]) });
      }
      shownPages = pages.length;
      return { items: pages.flatMap(page => page.items), hasMore: Boolean(nextToken) };
    },
  });
  return Object.assign(view, { loadMore: () => ((wantedPages = shownPages + 1), view.readNow([])) });
}
