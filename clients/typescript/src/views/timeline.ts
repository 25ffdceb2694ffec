// The view of one conversation's messages, and the user's writes to it. A write goes into the outbox, the
// stored queue of changes that the cluster has not confirmed, and shows at once. The window is the range of
// messages that a snapshot has, and `seq` is a message's position. A page is a response of `ListMessages`.
//
// Two values of the device invalidate stored data. The epoch grows when the device misses inbox entries: the
// messages must be read again. The history generation changes when the cluster's data is rewound, as by a
// restore: a `seq` may then name another message. So each write carries the generation that the user saw.
// A partial message is one that a bot is still writing. The leading tab is the one tab that sends the outbox.
// A row is the conversation's line in the user's list, and only that of a thread has a `root`.
import type { Delivery, SendOptions, Timeline, TimelineItem, TimelineSnapshot } from "../api.ts";
import type { Context, Signal } from "../context.ts";
import type * as contract from "../contract.ts";
import { atTime, toItem, withChange } from "../core/messages.ts";
import type { Change, History, OutboxEntry, Send, StoredMessage, Summary } from "../core/model.ts";
import { repliesOf, toRow, withOutbox } from "../core/rows.ts";
import { CarillonError } from "../errors.ts";
import { randomId } from "../ids.ts";
import { MessageCache, readMissing } from "../store/cache.ts";
import { historyOf } from "../store/history.ts";
import { discard, enqueue, retry } from "../store/outbox.ts";
import type { Records } from "../store/records.ts";
import { around, AT_END, PAGE_ITEMS, readWindow, type Position, type Window } from "../store/window.ts";
import { MemberActivity } from "./members.ts";
import { PageLoader } from "./pages.ts";
import { Partials } from "./partials.ts";
import { LiveView, reuse, reuseFields } from "./view.ts";

/** A function that loads resolves after this many pages, also if the window still lacks some. */
const AWAITED_PAGES_MAX = 10;
/** The cluster's limit for the `seqs` of one request. */
const REPLIED_SEQS_MAX = 500;
/** A timeline asks again for the profiles of its senders after it has seen this many others. */
const ASKED_USERS_MAX = 5_000;
const SENT: Delivery = { state: "sent" };

const EMPTY: TimelineSnapshot = {
  items: [],
  hasOlder: false,
  hasNewer: false,
  typing: [],
  receipts: [],
  readSeq: 0,
  draft: undefined,
  row: undefined,
  loading: true,
  error: undefined,
};

/** What one transaction reads for a snapshot. */
interface Stored {
  epoch: number;
  generation: string | undefined;
  clockOffsetMs: number;
  history: History;
  summary: Summary | undefined;
  unreadReplies: number;
  outbox: OutboxEntry[];
  /** The newest entry that is known to exist. */
  lastSeq: number;
  window: Window;
  /** The unsent messages. Empty unless the window is at the end. */
  sends: (OutboxEntry & Send)[];
  /** The shown messages, and those to which they reply. */
  bySeq: Map<number, StoredMessage | undefined>;
  /** The replied messages that the store lacks. */
  missingSeqs: number[];
  profiles: Map<string, contract.Profile | undefined>;
}

/**
 * The live view of one conversation. Each snapshot comes from the store alone. If the store lacks messages,
 * `compute` starts a request, whose page goes into the store and causes the next snapshot.
 */
export class TimelineView extends LiveView<TimelineSnapshot> implements Timeline {
  readonly id: string;
  readonly #pages: PageLoader;
  readonly #cache: MessageCache;
  /** The stored profiles of the last snapshot. */
  #profiles = new Map<string, contract.Profile | undefined>();
  /** The users whose stored profiles have changed since. Unset: any may have, so all are read again. */
  #changedUsers: string[] | undefined;
  /** The message that the user reads after scrolling up. New messages must not push it out of the window. */
  #keptSeq: number | undefined;
  #members: MemberActivity;
  #partials: Partials;
  /** The history generation of the last snapshot. */
  #generation: string | undefined;
  /**
   * That generation at the time when the application asked for the running write. One field is enough,
   * because `inOrder` starts a conversation's next write only after the last one has ended.
   */
  #writeGeneration: string | undefined;
  #position: Position;
  /** What the application has asked of the window since the last snapshot began. */
  #moves: ((position: Position) => Position)[] = [];
  #lastSeq = 0;
  /** Whether the user's conversation list had this conversation at the last snapshot. */
  #isListed = false;
  #needsReceipts = true;
  /** What the leading tab last reported about the message that it sends, such as the upload's progress. */
  #inFlight: { id: string; delivery: Delivery } | undefined;
  /** The senders and the replied messages that were asked for. */
  #askedUsers = new Set<string>();
  #askedSeqs = new Set<number>();

  constructor(context: Context, id: string, aroundSeq?: number) {
    super(context, EMPTY);
    this.id = id;
    this.#pages = new PageLoader(context, id);
    this.#cache = new MessageCache(id);
    this.#members = new MemberActivity(context, id);
    this.#partials = new Partials(context);
    this.#position = this.#positionAt(aroundSeq);
  }

  loadOlder = () => this.#move(position => ({ ...position, older: this.#pageItems, newer: 0 }));
  loadNewer = () => this.#move(position => ({ ...position, older: 0, newer: this.#pageItems }));
  jumpTo = (seq?: number) => this.#move(() => this.#positionAt(seq));
  keep = (seq?: number) => void (this.#keptSeq = seq);

  send = async (content: string | contract.Content, { replyTo, expiry }: SendOptions = {}) => {
    const id = randomId();
    if (typeof content === "string") content = { text: content };
    if (replyTo) content = { ...content, reply_to_seq: replyTo };
    await this.#change({ kind: "send", id, content, expiry, writtenAtMs: Date.now() });
    this.#members.onSend();
    // Show the new message: release the kept one, and replace all pending moves by a jump to the end.
    this.keep();
    this.#moves = [position => (position.isAtEnd ? position : AT_END)];
    if (this.isOpen) this.refresh();
    return id;
  };

  edit = (seq: number, content: string | contract.Content) =>
    this.#write(async records => {
      if (typeof content === "string") {
        const stored = await records.message(this.id, seq);
        if (!stored)
          throw new CarillonError(
            "not_found",
            `cannot edit message ${seq}: load it first`,
            "MESSAGE_NOT_FOUND",
          );
        const message = (await records.outbox(this.id)).reduce(withChange, stored);
        // Keep the attachments. The formatting belongs to the old text.
        content = { ...message.content, text: content, styles: undefined, markdown: undefined };
      }
      await this.#enqueue(records, { kind: "edit", seq, content });
    });
  delete = (seq: number) => this.#change({ kind: "delete", seq });
  react = (seq: number, reaction: string) => this.#change({ kind: "react", seq, reaction });
  unreact = (seq: number, reaction: string) => this.#change({ kind: "unreact", seq, reaction });
  retry = (id: string) => this.#write(records => retry(records, this.id, id));
  discard = (id: string) => this.#write(records => discard(records, this.id, id));
  setTyping = (typing?: boolean) => this.#members.setTyping(typing !== false);

  stop = (id: string) => {
    this.#partials.stop(id);
    if (this.isOpen) this.refresh();
  };

  markRead = async (through?: number) => {
    const { items, readSeq, row } = this.getSnapshot();
    // As an event handler, this function gets an event instead of a `seq`.
    const seq = typeof through === "number" ? through : items.findLast(item => item.seq)?.seq;
    // A room has no member list, and counts nothing as unread.
    if (row?.summary.kind === "CONVERSATION_KIND_ROOM") return;
    // The user has left the thread, and only watches it.
    if (row?.root && row.summary.state?.hidden) return;
    if (seq && (seq > readSeq || row?.markedUnread)) await this.#change({ kind: "read", seq });
    // A mention in a post marks its thread, which may have no reply yet.
    else if (row?.root && row.markedUnread)
      await this.#change({ kind: "state", update: { marked_unread: false } });
  };

  setDraft: Timeline["setDraft"] = (text, { replyTo, replacesAtMs } = {}) =>
    this.#change({ kind: "draft", update: { draft: { text, reply_to_seq: replyTo } }, replacesAtMs });

  get #pageItems() {
    return Math.min(PAGE_ITEMS, this.context.limits.windowItemsMax);
  }

  #positionAt(seq?: number) {
    return Number.isSafeInteger(seq) && seq! >= 0 ? around(seq!, this.context.limits.windowItemsMax) : AT_END;
  }

  /** Moves the window. Resolves when the snapshot has the pages that the new position needs. */
  async #move(move: (position: Position) => Position) {
    this.#moves.push(move);
    await this.refresh();
    for (let pages = 0; this.#pages.running && pages < AWAITED_PAGES_MAX; pages++) {
      await this.#pages.running;
      await this.refresh();
      if (this.#pages.error) return;
    }
  }

  #enqueue(records: Records, change: Change) {
    return enqueue(records, this.id, change, this.context.limits.outboxEntriesMax, this.#writeGeneration);
  }

  #write(work: (records: Records) => Promise<void>) {
    // The snapshot of a closed view does not follow the store.
    const generation = this.isOpen ? this.#generation : undefined;
    return this.context.inOrder(this.id, () => {
      this.#writeGeneration = generation;
      return this.context.write(work, "durable");
    });
  }

  #change(change: Change) {
    return this.#write(records => this.#enqueue(records, change));
  }

  protected override onOpen() {
    this.#onBreak();
    return this.context.watch("conversations", this.id);
  }

  /**
   * A break is any time after which the view may have missed changes. It asks again for all that it has asked
   * for.
   */
  #onBreak() {
    this.#pages.onBreak();
    this.#needsReceipts = true;
    this.#changedUsers = undefined;
    this.#askedUsers.clear();
    this.#askedSeqs.clear();
  }

  protected onSignal(signal: Signal) {
    const { id } = this;
    if (signal.type === "changed") {
      const { all, rows, timelines, outboxes, profiles } = signal.changes;
      // Anything in the store may have changed, so check the messages and read the stored profiles again.
      // Receipts and repeated requests matter only after a break of the stream, which is `statusChanged`.
      if (all) {
        this.#pages.onBreak();
        this.#changedUsers = undefined;
      }
      this.#changedUsers?.push(...profiles);
      return all || rows.has(id) || timelines.has(id) || outboxes.has(id) || profiles.size > 0;
    }
    if (signal.type === "statusChanged") this.#onBreak();
    else if (signal.type === "delivery" && signal.conversation === id) this.#inFlight = signal;
    else if (signal.type === "ephemeral" && signal.event.conversation_id === id) {
      this.#members.onEvent(signal.event, this.#lastSeq);
      this.#partials.onEvent(signal.event, this.#lastSeq);
    } else return false;
    return true;
  }

  /** Reads all that a snapshot shows in one transaction, so that no message is both sent and unsent. */
  async #read(records: Records, position: Position): Promise<Stored> {
    const { id } = this;
    if (!this.#changedUsers || !this.isOpen) this.#profiles.clear();
    for (const user of this.#changedUsers ?? []) this.#profiles.delete(user);
    this.#changedUsers = [];

    const [history, summary, outbox] = await Promise.all([
      historyOf(records, id),
      records.row(id),
      records.outbox(id),
    ]);
    const { last_seq = 0, hidden_through_seq = 0 } = summary?.state ?? {};
    // The conversation's row in the list may know more than the history. This changes only the local copy.
    history.hiddenThroughSeq = Math.max(history.hiddenThroughSeq, hidden_through_seq);
    const lastSeq = Math.max(history.lastSeq, last_seq);

    await this.#cache.update(records, history);
    const readAt = (at: Position) =>
      readWindow(records, history, at, lastSeq, this.context.limits.windowItemsMax, this.#cache);
    let window = await readAt(position);

    // If new messages have pushed the kept one out, the window stops following the end.
    const keptSeq = this.#keptSeq ?? -1;
    if (position.isAtEnd && position.from <= keptSeq && keptSeq < window.position.from)
      window = await readAt({ ...position, isAtEnd: false });
    // Unsent messages follow the newest one, so only a window at the end shows them. `beyondGap` has this
    // device's acknowledged messages that follow others which the store still lacks.
    const sends = window.position.isAtEnd ? outbox.filter(entry => entry.kind === "send") : [];
    const shown = [...window.messages, ...window.beyondGap];

    // Add the replied messages that are outside of the window.
    const bySeq = new Map<number, StoredMessage | undefined>(shown.map(message => [message.seq, message]));
    const repliedSeqs = new Set([...shown, ...sends].flatMap(({ content }) => content?.reply_to_seq ?? []));
    const outside = [...repliedSeqs].filter(seq => !bySeq.has(seq) && seq > history.hiddenThroughSeq);
    for (const [seq, message] of await this.#cache.pick(records, outside)) bySeq.set(seq, message);

    const senders = new Set([
      records.device.user,
      ...this.#partials.senders,
      ...[...bySeq.values()].flatMap(message => message?.sender_id ?? []),
    ]);
    const profiles = await readMissing(this.#profiles, [...senders], user => records.profile(user));
    this.#profiles = profiles;

    const missingSeqs = outside.filter(seq => !bySeq.get(seq));
    return {
      epoch: records.device.epoch,
      generation: records.device.historyGeneration,
      clockOffsetMs: records.device.clockOffsetMs ?? 0,
      history,
      summary,
      unreadReplies: repliesOf(records.device.unreadReplies, id),
      outbox,
      lastSeq,
      window,
      sends,
      bySeq,
      missingSeqs,
      profiles,
    };
  }

  #delivery(entry: OutboxEntry & Send): Delivery {
    if (entry.rejection) return { state: "rejected", ...entry.rejection };
    const news = this.#inFlight?.id === entry.id ? this.#inFlight.delivery : undefined;
    if (entry.files?.some(file => !file.url))
      return news?.state === "preparing" ? news : { state: "preparing", progress: 0 };
    // The sender stores `firstAttemptMs` before its first attempt, and reports "queued" after a failed one.
    const isSending =
      entry.firstAttemptMs && this.context.status.state === "online" && news?.state !== "queued";
    return { state: isSending ? "sending" : "queued" };
  }

  protected async compute(previous: TimelineSnapshot) {
    const { context } = this;
    // Take both before the read. A page that ends or a move that comes during it causes another snapshot.
    const wasRunning = this.#pages.running;
    const position = this.#moves.splice(0).reduce((moved, move) => move(moved), this.#position);
    const stored = await context.read(records => this.#read(records, position));
    const { history, summary, outbox, window, bySeq, profiles, epoch, clockOffsetMs } = stored;
    const isOnline = context.status.state === "online";
    const nowMs = Date.now();

    this.#position = window.position;
    this.#lastSeq = stored.lastSeq;
    if (this.#generation && this.#generation !== stored.generation) {
      // Receipts only grow, so those of the old history would stay.
      this.#members = new MemberActivity(context, this.id);
      this.#partials = new Partials(context);
      this.#onBreak();
    }
    this.#generation = stored.generation;

    // The user has joined the conversation, so a page that was rejected may succeed now.
    const isListed = Boolean(summary && !summary.state?.hidden);
    if (isListed && !this.#isListed && this.#pages.error) this.#pages.onBreak();
    this.#isListed = isListed;

    // Ask for the next page. The window's own messages come before those to which they reply.
    const unasked = stored.missingSeqs.filter(seq => !this.#askedSeqs.has(seq)).slice(0, REPLIED_SEQS_MAX);
    const replied = unasked.length ? { seqs: { seqs: unasked } } : undefined;
    // The request that fills the window from nothing, if the store has no valid messages. It aims at the
    // wanted position, because without messages `window` may have moved. The first `seq` is 1.
    const restart = position.isAtEnd ? {} : { around_seq: Math.max(1, position.to) };
    const request = this.#pages.next(history, epoch, window.missing ?? replied, restart);
    // A page that was running during the read may have changed what is missing. Its end causes a refresh.
    if (this.isOpen && !wasRunning) {
      this.#pages.start(request, epoch, page => {
        if (request === replied && !this.#pages.error) {
          // Mark the `seqs` as asked, so that one which the cluster never returns causes no loop. A page has
          // them in ascending order, and may end early. The next request then asks for the rest.
          const through = page?.next_page_token ? (page.messages?.at(-1)?.seq ?? 0) : Infinity;
          this.#askedSeqs = new Set(stored.missingSeqs.filter(seq => seq <= through));
        }
        this.refresh();
      });
    }

    // Profiles and receipts wait until no page is missing.
    if (this.isOpen && isOnline && !request) {
      // A stored profile may be outdated: the cluster announces no changes of profiles.
      for (const sender of profiles.keys()) if (!this.#askedUsers.has(sender)) context.fetchProfile(sender);
      // The limit bounds the memory of a long-lived view. The shown senders are added again at once.
      if (this.#askedUsers.size > ASKED_USERS_MAX) this.#askedUsers.clear();
      for (const sender of profiles.keys()) this.#askedUsers.add(sender);
      // Only members read receipts, and a large group has too many.
      if (this.#needsReceipts && isListed && !summary?.state?.large) {
        this.#needsReceipts = false;
        this.#members.readReceipts().then(() => this.refresh());
      }
    }

    const items = this.#toItems(stored, nowMs + clockOffsetMs, isOnline);

    const typing = this.#members.typing(window.messages, nowMs);

    // These times change the snapshot without a signal.
    const expiries = [...bySeq.values()].map(
      message => message?.expires_at_ms && message.expires_at_ms - clockOffsetMs,
    );
    const retryAtMs = request && isOnline && !this.#pages.running ? this.#pages.retryAtMs : 0;
    this.refreshAt(
      [...expiries, ...this.#members.typingEndsMs, ...this.#partials.interruptionsMs, retryAtMs],
      nowMs,
    );

    const current = withOutbox(summary ?? { conversation_id: this.id }, outbox);
    const { error } = this.#pages;
    const mayLoad = isOnline || context.status.state === "connecting";
    return reuseFields(previous, {
      items: reuse(previous.items, items),
      hasOlder: window.hasOlder,
      hasNewer: window.hasNewer,
      typing,
      receipts: this.#members.receipts,
      readSeq: current.state?.read_seq ?? 0,
      draft: current.state?.draft,
      row: summary && toRow(current, nowMs + clockOffsetMs, stored.unreadReplies),
      loading: Boolean(request && mayLoad && !error && !window.messages.length),
      error,
    });
  }

  /**
   * The window's messages with the unsent changes applied, then the unsent messages, then the partial ones.
   */
  #toItems(stored: Stored, clusterNowMs: number, isOnline: boolean) {
    const { summary, outbox, window, bySeq, profiles } = stored;
    const { user } = this.context;

    const changes = outbox.filter(entry => entry.kind !== "send");
    const present = (message: StoredMessage) => changes.reduce(withChange, atTime(message, clusterNowMs));
    const profileOf = ({ sender_id: sender = "" }: contract.Message) =>
      profiles.get(sender) ?? (summary?.other_user?.user_id === sender ? summary.other_user : undefined);
    const item = (message: contract.Message, delivery: Delivery): TimelineItem => {
      const target = bySeq.get(message.content?.reply_to_seq ?? 0);
      const repliedTo = target && toItem(present(target), user, profileOf(target), SENT);
      return toItem(message, user, profileOf(message), delivery, repliedTo);
    };

    // A sent message beyond a gap still shows as unsent, in its place of the outbox, until the gap is filled.
    const unsent = [
      ...window.beyondGap.map(
        message => [message.outboxPlace!, item(message, { state: isOnline ? "sending" : "queued" })] as const,
      ),
      ...stored.sends.map(entry => {
        const { id: client_message_id, content, writtenAtMs: sent_at_ms } = entry;
        return [
          entry.place,
          item({ sender_id: user, client_message_id, content, sent_at_ms }, this.#delivery(entry)),
        ] as const;
      }),
    ].sort(([one], [other]) => one - other);

    const items = [
      ...window.messages.map(message => item(present(message), SENT)),
      ...unsent.map(([, one]) => one),
    ];
    return this.#partials.addTo(items, window, message => item(message, { state: "sending" }));
  }
}
