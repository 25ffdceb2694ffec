// Decides which `ListMessages` request an open timeline makes next, and when. A response is a page.
//
// The stored `History` has spans, the ranges of messages that the store has completely. It also has the
// revision through which they include edits, deletions and reactions. Only the stream reports later changes.
// After a break, such as a reconnect, the stored messages are therefore unverified until a page has come.
//
// The device's epoch grows when it misses inbox entries. Messages of an older epoch must be read again.
import type { Context } from "../context.ts";
import type { ListMessagesRequest, ListMessagesResponse } from "../contract.ts";
import type { History } from "../core/model.ts";
import { CarillonError, retryMs } from "../errors.ts";
import { storePage } from "../store/history.ts";
import { isRejection } from "../tasks.ts";
import { isEqual } from "./view.ts";

/** Reads the pages that an open timeline lacks into the store, one at a time. */
export class PageLoader {
  /** The request in flight. It never fails. */
  running: Promise<void> | undefined;
  error: CarillonError | undefined;
  /** The time before which the last request is not repeated. */
  retryAtMs = 0;
  readonly #context: Context;
  readonly #id: string;
  /** Whether a page has told the conversation's end and revision since the last break. */
  #isVerified = false;
  /** Counts the breaks, so that a page which was requested before one verifies nothing. */
  #breaks = 0;
  #last: ListMessagesRequest | undefined;
  /** How often `#last` was repeated in a row, for the back-off. */
  #repeats = 0;

  constructor(context: Context, id: string) {
    this.#context = context;
    this.#id = id;
  }

  /** The timeline may have missed changes, or the user may have joined its conversation. */
  onBreak() {
    this.#isVerified = false;
    this.#breaks++;
    this.#last = undefined;
  }

  /**
   * Chooses the next request. `restart` reads the window again if the stored messages are of an old epoch, or
   * if there are none. Otherwise their changes come first, and then `missing`, which adds messages.
   */
  next(
    history: History,
    epoch: number,
    missing: ListMessagesRequest | undefined,
    restart: ListMessagesRequest,
  ) {
    // The start of the stored messages. Unset: there are none.
    const min_seq = history.spans[0]?.[0];
    if (history.epoch < epoch || (!min_seq && !this.#isVerified)) return restart;

    // `lastRevision` is the newest revision that is known to exist.
    const lacksChanges = min_seq && (!this.#isVerified || history.revision < history.lastRevision);
    return lacksChanges ? { changed_after_revision: history.revision, min_seq } : missing;
  }

  /** Starts a request, unless it must wait. Calls `onDone` after it. */
  start(
    request: ListMessagesRequest | undefined,
    epoch: number,
    onDone: (page?: ListMessagesResponse) => void,
  ) {
    // The timeline lacks nothing, so an earlier failure no longer matters.
    if (!request) this.#last = this.error = undefined;
    if (!request || this.running || this.#context.status.state !== "online") return;
    // If the timeline wants the same request again, the last one has failed or has not helped. It waits for
    // the back-off, or after a rejection for the next break.
    const isRepeat = isEqual(request, this.#last);
    if (isRepeat && (isRejection(this.error) || Date.now() < this.retryAtMs)) return;
    this.#repeats = isRepeat ? this.#repeats + 1 : 0;
    this.#last = request;
    this.running = this.#load({ conversation_id: this.#id, ...request }, epoch).then(page => {
      this.running = undefined;
      this.retryAtMs = Date.now() + Math.max(retryMs(this.#repeats), this.error?.retryDelayMs ?? 0);
      onDone(page);
    });
  }

  async #load(request: ListMessagesRequest, epoch: number) {
    const breaks = this.#breaks;
    try {
      const page = await this.#context.call("ListMessages", request);
      await this.#context.write(records => storePage(records, request, page, epoch));
      const hasAllChanges = request.changed_after_revision === undefined || !page.next_page_token;
      // `reset`: the cluster cannot list the changes. The stored messages are dropped, and must be read
      // again.
      this.#isVerified = breaks === this.#breaks && hasAllChanges && !page.reset;
      this.error = undefined;
      return page;
    } catch (error) {
      if (error instanceof CarillonError) this.error = error;
      else this.#context.report(error);
      return undefined;
    }
  }
}
