// The live view of the user's feed: the posts of followed authors and the messages of channels, newest first.
// Unlike a timeline it has no store. It holds a window of posts in memory, and reads them from the cluster.
import type { TimelineItem } from "../api.ts";
import type { Context, Signal } from "../context.ts";
import type { Content, Expiry, ListFeedResponse, Message } from "../contract.ts";
import { atTime, toItem } from "../core/messages.ts";
import { retryMs, type CarillonError } from "../errors.ts";
import type { Feed, FeedSnapshot } from "../feed.ts";
import { parentOf, randomId } from "../ids.ts";
import { PAGE_ITEMS } from "../store/window.ts";
import { isRejection, serial } from "../tasks.ts";
import { LiveView, reuse, reuseFields } from "./view.ts";

/** The calls of one read. Only pages that are empty, or cut by their bytes, need more than two. */
const PAGES_MAX = 50;
/** A digest is a hash of 6 bytes that changes with its message. This is its length in base64. */
// Six bytes need no padding, so digests can be joined and cut as text.
const DIGEST_CHARACTERS = 8;
/** The cluster rejects a request with more digests. */
const KNOWN_DIGESTS_MAX = 500;

type Post = Message & { digest: string };

/** The window has `size` items. They follow the first `skipped` ones from the page token `start`. */
interface Position {
  start: string;
  skipped: number;
  size: number;
}

const idOf = ({ conversation_id, seq }: Message) => `${conversation_id}#${seq}`;

/**
 * All messages of a page. It leaves out `known`, those that its request has named, and says where they go.
 */
function complete({ messages = [], digests = "", known_runs = [] }: ListFeedResponse, known: Post[]) {
  const posts = messages.map((message, index) => ({
    ...message,
    digest: digests.slice(index * DIGEST_CHARACTERS, (index + 1) * DIGEST_CHARACTERS),
  }));
  for (const { page_index = 0, known_index = 0, count = 0 } of known_runs)
    posts.splice(page_index, 0, ...known.slice(known_index, known_index + count));
  return posts;
}

/**
 * The cluster tells only that the feed has changed, so the view then reads its whole window again. The
 * request has a digest of each message that the view knows, and the response leaves these messages out.
 */
export class FeedView extends LiveView<FeedSnapshot> implements Feed {
  readonly #inTurn = serial();
  /** The wanted window. A move replaces the object, so it differs from `#shown.position` until it is read. */
  #position = this.#newest();
  /** The result of the last read, with the position at which it was. */
  #shown: { position?: Position; messages: Post[]; hasOlder: boolean } = { messages: [], hasOlder: false };
  /** The history generation of `#shown` and `#position`. It changes when the cluster's data is rewound. */
  #generation: string | undefined;
  /** The read that has not begun yet. */
  #next: Promise<void> | undefined;
  #error: CarillonError | undefined;
  #failures = 0;
  #retryAtMs: number | undefined;
  /** The senders whose missing profiles were requested. */
  #askedUsers = new Set<string>();
  #unwatch: (() => void) | undefined;

  constructor(context: Context) {
    super(context, { items: [], hasOlder: false, hasNewer: false, loading: true, error: undefined });
  }

  loadOlder = () => {
    // A list may call this for each frame in which it shows its end.
    if (this.#shown.hasOlder && this.#shown.position === this.#position) {
      const wanted = this.#position.size + this.#newest().size;
      const size = Math.min(wanted, this.context.limits.windowItemsMax);
      // A full window slides: it skips as many of its newest posts as it gains older ones.
      this.#position = { ...this.#position, skipped: wanted - size, size };
      this.refresh();
    }
    return this.#shown.position === this.#position ? Promise.resolve() : this.#read();
  };

  jumpToNewest = () => {
    this.#position = this.#newest();
    this.refresh();
    return this.#read();
  };

  post = async (content: string | Content, { expiry }: { expiry?: Expiry } = {}) => {
    const conversation_id = `posts:${this.context.user}`;
    if (typeof content === "string") content = { text: content };
    const request = { conversation_id, client_message_id: randomId(), content, expiry };
    const { seq } = await this.context.call("SendMessage", request);
    await (this.#position.start || this.#position.skipped ? this.jumpToNewest() : this.#read());
    return idOf({ conversation_id, seq });
  };

  repost = (
    { conversation, seq, content }: Pick<TimelineItem, "conversation" | "seq" | "content">,
    text?: string,
  ) => {
    // A repost that adds nothing of its own stands for its original, so that becomes the target.
    const [first, ...others] = content?.attachments ?? [];
    const target = (!content?.text && !others.length && first?.repost) || {
      conversation_id: conversation,
      seq,
    };
    const repost = { conversation_id: target.conversation_id, seq: target.seq };
    // The fallback names only the author, because a copy of the text would outlive the original.
    const fallback = `↻ ${repost.conversation_id?.replace("posts:", "@")}`;
    return this.post({ text, attachments: [{ fallback, repost }] });
  };

  follow = async (user_id: string) => {
    const { author } = await this.context.call("Follow", { user_id });
    await this.#read();
    return author?.state === "FOLLOW_STATE_FOLLOWING";
  };

  unfollow = async (user_id: string) => {
    await this.context.call("Unfollow", { user_id });
    await this.#read();
  };

  reload = () => this.#read();

  #newest(): Position {
    return { start: "", skipped: 0, size: Math.min(PAGE_ITEMS, this.context.limits.windowItemsMax) };
  }

  protected override onOpen() {
    this.#onBreak();
    return () => this.#watch(false);
  }

  #watch(isOn: boolean) {
    this.#unwatch?.();
    this.#unwatch = isOn ? this.context.watch("feed", this.context.user) : undefined;
  }

  /** The view may have missed changes. */
  #onBreak() {
    this.#watch(this.context.status.features.includes("feeds"));
    this.#askedUsers.clear();
    this.#read();
  }

  protected onSignal(signal: Signal) {
    if (signal.type === "statusChanged") this.#onBreak();
    else if (signal.type === "event" && signal.event.type === "feed_changed") this.#read();
    else if (signal.type === "changed") {
      const { all, outboxes, profiles } = signal.changes;
      // No frame reports the user's reactions and comments, which a timeline sends.
      // `outboxes` names the conversations whose outbox has changed. A comment is in a thread of its post.
      const written = new Set([...outboxes].map(parentOf));
      if (this.#shown.messages.some(message => written.has(message.conversation_id!))) this.#read();
      return all || profiles.size > 0;
    }
    return signal.type === "statusChanged";
  }

  /** Resolves when a read that begins after this call is in the snapshot. One read runs at a time. */
  #read(): Promise<void> {
    if (!this.isOpen || this.context.status.state !== "online") return Promise.resolve();
    return (this.#next ??= this.#inTurn(async () => {
      this.#next = this.#retryAtMs = undefined;
      const position = this.#position;
      try {
        const shown = await this.#readWindow(position);
        // A move or a restore has replaced the position, and causes another read.
        if (position !== this.#position) return;
        this.#position = (this.#shown = shown).position;
        this.#error = undefined;
        this.#failures = 0;
      } catch (error) {
        this.#error = error as CarillonError;
        // A rejection would only recur. For other errors, `compute` sets the timer of the retry.
        if (!isRejection(error)) this.#retryAtMs = Date.now() + retryMs(this.#failures++, this.#error);
      }
      if (this.#error?.reason !== "CLOSED") await this.refresh();
    }));
  }

  /**
   * Reads the posts at a position. The result's position starts at the token after the skipped posts, so
   * later reads skip nothing.
   */
  async #readWindow({ start, skipped, size }: Position) {
    const known = this.#shown.messages.filter(post => post.digest).slice(0, KNOWN_DIGESTS_MAX);
    const known_digests = known.map(post => post.digest).join("") || undefined;
    const messages: Post[] = [];
    let page_token = start;
    for (let pages = 0; pages < PAGES_MAX && messages.length < size; pages++) {
      // A page of only the skipped posts ends with the token at which the window starts.
      const page_size = skipped || size - messages.length;
      const page = await this.context.call("ListFeed", { page_token, page_size, known_digests });
      const found = complete(page, known);
      page_token = page.next_page_token ?? "";
      // If the feed ends among the skipped posts, they are shown instead of an empty window.
      if (skipped && page_token) [start, skipped] = [page_token, skipped - found.length];
      else messages.push(...found);
      if (!page_token) break;
    }
    return { position: { start, skipped: 0, size }, messages, hasOlder: Boolean(page_token) };
  }

  protected async compute(previous: FeedSnapshot) {
    const { context } = this;
    let shown = this.#shown;
    const senders = [...new Set(shown.messages.map(message => message.sender_id ?? ""))];
    const { device, profiles } = await context.read(async records => ({
      device: records.device,
      profiles: new Map(await Promise.all(senders.map(async id => [id, await records.profile(id)] as const))),
    }));
    const { historyGeneration, clockOffsetMs = 0 } = device;
    const { state } = context.status;
    const nowMs = Date.now();

    // After a restore, the shown posts and the page token may name other messages.
    if (this.#generation && this.#generation !== historyGeneration) {
      shown = this.#shown = { messages: [], hasOlder: false };
      this.#position = this.#newest();
      this.#read();
    }
    this.#generation = historyGeneration;

    if (this.#retryAtMs && this.#retryAtMs <= nowMs) this.#read();
    if (this.isOpen && state === "online") {
      const unknown = senders.filter(id => id && !profiles.get(id));
      for (const id of unknown) if (!this.#askedUsers.has(id)) context.fetchProfile(id);
      this.#askedUsers = new Set(unknown);
    }

    // Expired posts vanish without a read. They expire by the cluster's clock.
    const messages = shown.messages.filter(message => atTime(message, nowMs + clockOffsetMs).content);
    const expiries = messages.map(({ expires_at_ms: atMs }) => atMs && atMs - clockOffsetMs);
    this.refreshAt([...expiries, this.#retryAtMs], nowMs);
    const items = messages.map(message => ({
      ...toItem(message, context.user, profiles.get(message.sender_id ?? ""), { state: "sent" }),
      id: idOf(message),
      conversation: message.conversation_id!,
      seq: message.seq!,
    }));
    const mayLoad = !this.#error && (state === "online" || state === "connecting");
    return reuseFields(previous, {
      items: reuse(previous.items, items),
      hasOlder: shown.hasOlder,
      hasNewer: Boolean(shown.position?.start),
      loading: mayLoad && shown.position !== this.#position,
      error: this.#error,
    });
  }
}
