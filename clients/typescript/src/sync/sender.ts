// Sends the outbox. Each conversation has two queues: its messages, and its other entries. A queue sends one
// entry at a time. Entries keep their order, except that a message waits for no read position and no draft.
//
// The outbox has the user's writes that the cluster has not confirmed. It is in the store, so any tab adds
// entries, and only the leading tab runs a `Sender`. An entry leaves in the transaction that stores its
// effect, so no view loses or doubles it. Retries are safe: a message has its id, and other changes have a
// key.
import type { Call, KeptKey } from "../connection/api.ts";
import type { Connection } from "../connection/connection.ts";
import type { Context } from "../context.ts";
import type * as contract from "../contract.ts";
import { revisionOf } from "../core/messages.ts";
import { OUTBOX_SCHEME, type OutboxEntry, type OutboxFile, type Send } from "../core/model.ts";
import { withRead, withUpdate } from "../core/rows.ts";
import { CarillonError, retryMs } from "../errors.ts";
import { transfer } from "../files.ts";
import { threadRoot } from "../ids.ts";
import { noteSentDraft, restoreRefusedDraft } from "../store/drafts.ts";
import { setEditDraft } from "../store/edit-drafts.ts";
import { storePage, storeSent } from "../store/history.ts";
import type { Records } from "../store/records.ts";
import { isRejection, pause } from "../tasks.ts";

/** Limits the concurrent requests after a long time offline. Further queues stay in `#waiting`. */
const QUEUES_IN_FLIGHT_MAX = 16;
/** A draft waits this long for the next key. */
const DRAFT_DELAY_MS = 400;
/** The attempts after an error that is not marked as transient, but usually ends soon. */
const ATTEMPTS_MAX = 4;
/** After `RETRY_TOO_OLD`: the pages in which to look for the message, and how wrong the clock may be. */
const SEARCHED_PAGES_MAX = 20;
const SEARCHED_PAGE_MESSAGES = 500;
const CLOCK_ERROR_MS = 86_400_000;
/** The smallest progress of an upload that the views show. */
const PROGRESS_STEP = 0.01;

type SendEntry = OutboxEntry & Send;

export class Sender {
  readonly #context: Context;
  readonly #connection: Connection;
  readonly #unlisten: () => void;
  /** The queues that may have work: "m" for messages or "o" for other entries, and the conversation's id. */
  readonly #waiting = new Set<string>();
  /** The queues that are being sent, with the entry in flight and the means to cancel it. */
  readonly #running = new Map<string, { entry?: OutboxEntry; abort: AbortController }>();
  /** The unfinished upload of each conversation. A retry uses it again, because each new one costs budget. */
  readonly #uploads = new Map<
    string,
    { key: string; failed: number; created: contract.CreateUploadResponse }
  >();
  /** The key of each conversation's unfinished change. All its attempts have it, also on a later stream. */
  readonly #keys = new Map<string, KeptKey & { place: OutboxEntry["place"] }>();
  readonly #stopped = new AbortController();

  constructor(context: Context, connection: Connection) {
    this.#context = context;
    this.#connection = connection;
    this.#unlisten = context.listen(signal => {
      if (signal.type === "changed") for (const id of signal.changes.outboxes) this.#wake(id);
      if (signal.type === "changed" ? signal.changes.all : signal.type === "statusChanged") this.#wakeAll();
    });
  }

  stop() {
    this.#stopped.abort();
    this.#unlisten();
    for (const { abort } of this.#running.values()) abort.abort();
  }

  get #isOnline() {
    return !this.#stopped.signal.aborted && this.#context.status.state === "online";
  }

  get #hasDraftVersions() {
    return this.#context.status.features.includes("draft_versions");
  }

  /** Wakes each conversation that has entries. Retries if the store fails. */
  async #wakeAll() {
    for (let tried = 0; this.#isOnline; tried++) {
      try {
        const entries = await this.#context.read(records => records.outbox());
        return new Set(entries.map(entry => entry.conversation)).forEach(id => this.#wake(id));
      } catch (error) {
        this.#context.report(error);
        await pause(retryMs(tried), this.#stopped.signal);
      }
    }
  }

  /** Marks both queues of a conversation as waiting, after a change of its outbox. */
  #wake(id: string) {
    for (const queue of ["m" + id, "o" + id]) {
      this.#waiting.add(queue);
      const { entry, abort } = this.#running.get(queue) ?? {};
      // The entry in flight may have been discarded or replaced.
      if (entry) {
        const stored = this.#context.read(records => records.outboxEntry(entry));
        stored.then(found => found || abort!.abort(), this.#context.report);
      }
    }
    this.#startWaiting();
  }

  #startWaiting() {
    for (const queue of this.#waiting) {
      if (!this.#isOnline || this.#running.size >= QUEUES_IN_FLIGHT_MAX) return;
      if (this.#running.has(queue)) continue;
      this.#waiting.delete(queue);
      this.#sendNext(queue).finally(() => {
        this.#running.delete(queue);
        this.#startWaiting();
      });
    }
  }

  /** Sends the first entry of a queue that is not rejected. The change of the outbox wakes the next. */
  async #sendNext(queue: string) {
    const ofMessages = queue[0] === "m";
    const context = this.#context;
    const running: { entry?: OutboxEntry; abort: AbortController } = { abort: new AbortController() };
    const { signal } = running.abort;
    this.#running.set(queue, running);
    for (let tried = 1; this.#isOnline && !signal.aborted; tried++) {
      try {
        // The history generation changes when the cluster's data is rewound. One transaction then changes it
        // and the outbox, so each `seq` in these entries belongs to this generation.
        const [outbox, generation] = await context.read(
          async records =>
            [await records.outboxHead(queue.slice(1)), records.device.historyGeneration] as const,
        );
        const entries = outbox.filter(entry => !entry.rejection);
        // Take the first entry that this queue must wait for. If that belongs to the other queue, stop: its
        // end wakes this one.
        const entry = entries.find(({ kind }) => !ofMessages || (kind !== "read" && kind !== "draft"));
        if (!entry || (entry.kind === "send") !== ofMessages) return;
        running.entry = entry;
        // The next key replaces the draft, which aborts the signal. Other entries must not wait for that.
        if (entry.kind === "draft" && entries.length === 1) await pause(DRAFT_DELAY_MS, signal);
        if (signal.aborted) break;
        return await this.#attempt(entry, generation, signal).catch(error =>
          this.#onError(entry, error, tried),
        );
      } catch (error) {
        if (!(error instanceof CarillonError)) context.report(error);
        await pause(retryMs(tried, error as CarillonError), signal);
      }
    }
    // The stream has ended, or the entry was cancelled. The queue starts again as soon as it can.
    this.#waiting.add(queue);
  }

  /** Changes the store, unless the entry has left the outbox meanwhile. */
  #ifQueued(entry: OutboxEntry, work: (records: Records) => unknown) {
    return this.#context.write(async records => {
      const isQueued = Boolean(await records.outboxEntry(entry));
      if (isQueued) await work(records);
      return isQueued;
    });
  }

  /**
   * Deletes an entry, and runs `work` in the same transaction. Returns whether the entry was still queued.
   */
  #finish(entry: OutboxEntry, work?: (records: Records) => unknown) {
    // Nothing is left to cancel, so `#wake` need not look for the entry.
    for (const running of this.#running.values()) if (running.entry === entry) delete running.entry;
    if (entry.kind !== "send") this.#keys.delete(entry.conversation);
    return this.#ifQueued(entry, records => {
      records.deleteOutboxEntry(entry);
      return work?.(records);
    });
  }

  /** A rejected token or the end of the stream says nothing about an entry, which waits for the next login. */
  #isRejection(error: unknown): error is CarillonError {
    return isRejection(error) && error.code !== "unauthenticated" && !this.#connection.isClosed;
  }

  /** Ends an entry after a rejection. Throws the errors after which it is retried. */
  async #onError(entry: OutboxEntry, error: unknown, tried: number) {
    if (!this.#isRejection(error)) throw error;
    const { reason, message, metadata } = error;
    // The attempts with an expired key can no longer take effect, so the entry gets a new one.
    if (reason === "IDEMPOTENCY_KEY_EXPIRED") throw error;
    // Only a response tells whether the cluster has taken a draft. In a new place the entry has a new key.
    if (reason === "ALREADY_APPLIED" && entry.kind === "draft" && this.#hasDraftVersions)
      return void (await this.#finish(entry, records => records.putOutboxEntry(entry, true)));
    // After HISTORY_CHANGED the entry's `seq` may name another message. After ALREADY_APPLIED an earlier
    // attempt has succeeded, and the inbox brings its effect.
    const endsSilently = reason === "HISTORY_CHANGED" || reason === "ALREADY_APPLIED";
    if (endsSilently && entry.kind !== "send") return void (await this.#finish(entry));

    // The user's list has a conversation only shortly after its first message.
    const isUnlisted = reason === "CONVERSATION_NOT_FOUND" && (entry.kind === "read" || "update" in entry);
    if (isUnlisted && tried < ATTEMPTS_MAX) throw error;

    // The cluster no longer has an upload, so the next attempt uploads the files again.
    if (entry.kind === "send" && reason === "MEDIA_NOT_FOUND" && entry.files && tried < ATTEMPTS_MAX) {
      for (const file of entry.files) delete file.url;
      await this.#ifQueued(entry, records => records.putOutboxEntry(entry));
      throw error;
    }

    // A rejected message stays, for the user to retry or discard. A draft stays on this device if it is too
    // long, or if its conversation has no messages. A rejected edit becomes a draft, so that its text is not
    // lost. Other entries end with a report, except a read position or a draft of an unlisted conversation.
    if (entry.kind === "send" || (entry.kind === "draft" && entry.update.draft?.text)) {
      await this.#ifQueued(entry, records =>
        records.putOutboxEntry({ ...entry, rejection: { reason, message, metadata } }),
      );
    } else if (entry.kind === "edit") {
      const { conversation, seq, content } = entry;
      const draft = {
        conversation,
        seq,
        content,
        text: content.text ?? "",
        rejection: { reason, message, metadata },
      };
      if (!(await this.#finish(entry, records => setEditDraft(records, conversation, seq, draft)))) return;
      this.#context.post({ type: "editRejected" });
      this.#context.report(error);
    } else if ((await this.#finish(entry)) && !(isUnlisted && entry.kind !== "state"))
      this.#context.report(error);
  }

  /** Sends an entry once. After a success, one transaction deletes it and stores its effect. */
  async #attempt(entry: OutboxEntry, generation: string | undefined, signal: AbortSignal): Promise<void> {
    const { read } = this.#context;
    const conversation_id = entry.conversation;
    if (entry.kind === "send") return this.#send(entry, signal);

    // All attempts of an entry have the same idempotency key.
    // One key for each conversation is enough, because its queue sends one change at a time. `place` is the
    // entry's position in the outbox, and so tells a retry from the next entry.
    let kept = this.#keys.get(conversation_id);
    if (kept?.place !== entry.place) kept = { place: entry.place };
    this.#keys.set(conversation_id, kept);
    const call: Call = (method, request) => this.#context.call(method, request, generation, kept);

    if (entry.kind === "read") {
      const request = { conversation_id, read_seq: entry.seq };
      const { read_seq = 0, unread = 0 } = await this.#connection.markRead(request, generation);
      await this.#finish(entry, async records => {
        const row = await records.row(conversation_id);
        if (row) records.putRow(withRead(row, read_seq, unread), row);
      });
    } else if ("update" in entry) {
      /** The fields of the conversation's row in the list that the entry changes, as comparable text. */
      const stateOf = async (records: Records) => {
        const state = (await records.row(conversation_id))?.state ?? {};
        return JSON.stringify(Object.keys(entry.update).map(name => state[name as keyof typeof state]));
      };
      const before = await read(stateOf);
      const isDraft = entry.kind === "draft";
      if (isDraft && !(await this.#ifQueued(entry, records => noteSentDraft(records, entry)))) return;
      const version = isDraft && this.#hasDraftVersions && { replaces_draft_at_ms: entry.replacesAtMs };
      const { state } = await call("UpdateConversationState", {
        conversation_id,
        ...entry.update,
        ...version,
      });
      // The cluster's draft has its version, and may be that of another device.
      const update = isDraft ? { draft: state?.draft } : entry.update;
      await this.#finish(entry, async records => {
        const row = await records.row(conversation_id);
        // If the row has changed, the inbox was faster than the response, and may have brought a later state.
        if (row && before === (await stateOf(records))) records.putRow(withUpdate(row, update), row);
        if (isDraft) restoreRefusedDraft(records, entry, state?.draft);
      });
    } else {
      const { kind, seq } = entry;
      const target = { conversation_id, seq };
      const { revision = 0 } = await ("reaction" in entry
        ? call(kind === "react" ? "AddReaction" : "DeleteReaction", { ...target, reaction: entry.reaction })
        : "content" in entry
          ? call("EditMessage", { ...target, content: entry.content })
          : call("DeleteMessage", target));
      // The views show the entry's effect until the store has the changed message.
      const [stored, epoch] = await read(
        async records => [await records.message(conversation_id, seq), records.device.epoch] as const,
      );
      const request = { conversation_id, seqs: { seqs: [seq] } };
      // A reaction always needs the page: frames for all watchers do not say which reactions are the user's.
      const isCurrent = !stored || (revisionOf(stored) >= revision && !("reaction" in entry));
      const page = isCurrent ? undefined : await call("ListMessages", request);
      await this.#finish(entry, async records => {
        if (page) await storePage(records, request, page, epoch);
        const row = await records.row(conversation_id);
        const message = await records.message(conversation_id, seq);
        if (message && row?.last_message?.seq === seq && !("reaction" in entry)) {
          records.putRow({ ...row, last_message: message }, row);
        }
      });
    }
  }

  /**
   * Uploads a message's files, and sends it. Each step is stored in `entry`, so that a retry continues there.
   */
  async #send(entry: SendEntry, signal: AbortSignal) {
    const { conversation: conversation_id, id: client_message_id, expiry } = entry;
    const save = (change: Partial<Send>) =>
      this.#ifQueued(entry, records => records.putOutboxEntry(Object.assign(entry, change)));

    // The stored content keeps the addresses of the outbox. Only the sent copy has those of the cluster.
    let json = JSON.stringify(entry.content);
    for (const file of entry.files ?? []) {
      // Upload the file, and store its address. Either step finds out if the user has discarded the entry.
      if (!file.url && !((file.url = await this.#upload(entry, file, signal)) && (await save({})))) return;
      json = json.replaceAll(`"${OUTBOX_SCHEME + file.key}"`, `"${file.url}"`);
    }

    // The time is stored before the first attempt, so that the cluster can judge a retry after a restart.
    if (!entry.firstAttemptMs && !(await save({ firstAttemptMs: Date.now() }))) return;
    if (signal.aborted) return;

    const content: contract.Content = JSON.parse(json);
    const show = (state: "sending" | "queued") =>
      this.#context.post({
        type: "delivery",
        conversation: conversation_id,
        id: client_message_id,
        delivery: { state },
      });
    let ack: contract.SendMessageResponse | undefined;
    show("sending");
    try {
      ack = await this.#connection.send(conversation_id, content, {
        client_message_id,
        expiry,
        first_attempt_ms: entry.firstAttemptMs,
        signal,
        // `#sendNext` retries a node's transient errors, so the item shows as queued in between.
        retriesErrors: false,
      });
    } catch (error) {
      if (!this.#isRejection(error)) show("queued");
      if (!isRejection(error) || error.reason !== "RETRY_TOO_OLD") throw error;

      // The cluster can no longer recognise a duplicate. So the message goes again only if no page has it.
      ack = await this.#findSent(entry, error);
      // Without the old time it counts as a new message. The change of the outbox wakes the queue again.
      if (!ack) return void (await save({ firstAttemptMs: undefined }));
    }

    const { seq = 0, sent_at_ms = 0, duplicate = false } = ack;
    const message = {
      conversation_id,
      seq,
      sender_id: this.#context.user,
      client_message_id,
      sent_at_ms,
      content,
      expires_at_ms:
        expiry?.after_seconds && !expiry.starts_on_read
          ? sent_at_ms + expiry.after_seconds * 1_000
          : undefined,
    };
    await this.#finish(entry, async records => {
      // A filter or a review may have changed the content. The inbox brings the cluster's copy, but not that
      // of a large group or a room. A room need not have a row in the list; its id has no ":", unlike that of
      // a direct conversation. A full thread takes no further member, so the sender has no visible row of it.
      const row = await records.row(conversation_id);
      const lacksInbox = threadRoot(conversation_id)
        ? !row || row.state?.hidden
        : row
          ? row.state?.large || row.kind === "CONVERSATION_KIND_ROOM"
          : !conversation_id.includes(":");
      // The last argument says that the cluster's copy may differ, and that no inbox entry is sure to bring
      // it.
      await storeSent(records, { ...message, outboxPlace: entry.place }, lacksInbox || duplicate);
      // The next message follows at once, and then needs no transaction before its attempt.
      const [next] = await records.outbox(conversation_id, 1);
      if (next?.kind === "send" && !next.firstAttemptMs && !next.files && !next.rejection && this.#isOnline)
        records.putOutboxEntry({ ...next, firstAttemptMs: Date.now() });
    });
  }

  /** Returns the file's address in the cluster, unless the entry was discarded. */
  async #upload(entry: SendEntry, file: OutboxFile, signal: AbortSignal): Promise<string | undefined> {
    const { conversation, id, files = [] } = entry;
    const { key, mime_type, size_bytes } = file;
    const { call, read, post } = this.#context;
    const bytes = await read(records => records.file(key));
    if (!bytes) return;

    let shown = 0;
    const onProgress = (part: number) => {
      const sum = (partOf: (one: OutboxFile) => number) =>
        files.reduce((total, one) => total + one.size_bytes * partOf(one), 0);
      const progress = sum(one => (one === file ? part : one.url ? 1 : 0)) / sum(() => 1);
      if (progress - shown < PROGRESS_STEP) return;
      post({
        type: "delivery",
        conversation,
        id,
        delivery: { state: "preparing", progress: (shown = progress) },
      });
    };

    let target = this.#uploads.get(conversation);
    const isRetry = target?.key === key;
    if (!target || !isRetry)
      target = { key, failed: 0, created: await call("CreateUpload", { mime_type, size_bytes }) };
    // Only a failure that is no rejection puts the upload back, so a rejected URL is never used again.
    this.#uploads.delete(conversation);
    try {
      return await transfer(target.created, bytes, onProgress, signal);
    } catch (thrown) {
      const error = thrown as CarillonError;
      // The URL of an earlier attempt may have expired.
      if (isRejection(thrown)) return isRetry ? this.#upload(entry, file, signal) : Promise.reject(error);
      this.#uploads.set(conversation, target);
      // The first failures are transient, so the queue retries.
      if (signal.aborted || (++target.failed < ATTEMPTS_MAX && error.code === "unavailable")) throw error;
      // If the cluster answers, only the media store is out of reach, and the later messages must not wait.
      // The new error has no retry delay, so it rejects the entry. If the call fails, the queue retries.
      target.failed = 0;
      await call("GetServerInfo", {});
      throw new CarillonError(error.code, error.message, error.reason);
    }
  }

  /** Looks for a message that the cluster may have stored long ago. Throws `error` if it cannot tell. */
  async #findSent(entry: SendEntry, error: CarillonError) {
    const { call, user } = this.#context;
    const request = { conversation_id: entry.conversation, page_size: SEARCHED_PAGE_MESSAGES };
    for (let pages = 0, page_token: string | undefined; pages < SEARCHED_PAGES_MAX; pages++) {
      const { messages = [], next_page_token }: contract.ListMessagesResponse = await call("ListMessages", {
        ...request,
        page_token,
      });
      const found = messages.find(
        message => message.sender_id === user && message.client_message_id === entry.id,
      );
      if (found) return { seq: found.seq, sent_at_ms: found.sent_at_ms, duplicate: true };
      // Pages go back in time. Once they are older than the first attempt, the message was not stored.
      if (!next_page_token || messages.at(-1)?.sent_at_ms! < entry.firstAttemptMs! - CLOCK_ERROR_MS) return;
      page_token = next_page_token;
    }
    throw error;
  }
}
