// Stores the messages of timelines. Pages, deliveries and changes may come in any order, also from several
// tabs. Each function keeps the two promises of a `History`:
//
// - Within a span, which is a range of `seq`, the store has each message that the user can see.
// - These messages have all edits, deletions and reactions through the history's revision.
//
// A `seq` is a message's position in its conversation. A revision numbers the conversation's changes. A page
// is a response of `ListMessages`, and a delivery is a message that the stream has brought.
//
// `pagedSeq` is the conversation's end at the last page. A delivery up to there may be a copy from before the
// history's revision. It would break the second promise, so it extends no span.
//
// The device's epoch grows when it misses inbox entries, which alone tell what the user has hidden. A history
// with a lower epoch is outdated, and the next page of messages replaces it.
import type * as contract from "../contract.ts";
import { changedBy, isGone, isListed, merge, withoutOriginal } from "../core/messages.ts";
import type { History, StoredMessage } from "../core/model.ts";
import { addSpan, spanAt, spansAfter } from "../core/spans.ts";
import { threadId } from "../ids.ts";
import { END, type Records } from "./records.ts";

/**
 * The length of `hiddenSeqs`, which keeps a late page from bringing back a message that the user has hidden.
 */
const HIDDEN_SEQS_MAX = 1_000;
/** The messages that a pruned conversation keeps. */
export const KEPT_MESSAGES = 200;

/** The user sees nothing through this `seq`. */
export const floorOf = (history: History) => Math.max(history.firstSeq - 1, history.hiddenThroughSeq);

/** The stored history, or an empty one that is not stored yet. */
export async function historyOf(records: Records, id: string): Promise<History> {
  const empty = { revision: 0, lastRevision: 0, lastSeq: 0, pagedSeq: 0, firstSeq: 1, hiddenThroughSeq: 0 };
  return (
    (await records.history(id)) ?? {
      id,
      spans: [],
      hiddenSeqs: [],
      storedSeq: 0,
      epoch: records.device.epoch,
      ...empty,
    }
  );
}

/** Changes a history, and deletes the messages that the user no longer sees. */
export async function changeHistory(records: Records, id: string, change: (history: History) => unknown) {
  const history = await historyOf(records, id);
  const floor = floorOf(history);
  await change(history);
  if (floorOf(history) > floor) records.deleteMessages(history, 0, floorOf(history));
  history.spans = spansAfter(history.spans, floorOf(history));
  records.putHistory(history);
}

/** The stored copy of a message. Beyond `storedSeq` there is none, so a new message needs no request. */
export const storedCopy = (
  records: Records,
  { id, storedSeq = END }: History,
  { seq = 0 }: contract.Message,
) => (seq > storedSeq ? undefined : records.message(id, seq));

/** Updates the copy of a thread's root, the message to which it replies, in the thread's row of the list. */
async function putRoot(records: Records, parent: string, message: StoredMessage) {
  const row = await records.row(threadId(parent, message.seq));
  if (row) records.putRow({ ...row, root: merge(row.root as StoredMessage, withoutOriginal(message)) }, row);
}

/**
 * Merges messages into the store. A span that lacks a message says that the user cannot see it, so only a
 * page adds messages there. A message that comes back from the cluster ends its outbox entry.
 */
async function putMessages(
  records: Records,
  history: History,
  messages: contract.Message[],
  source: "page" | "entry" | "change" = "change",
) {
  const { id } = history;
  const { user } = records.device;
  const stored = await Promise.all(messages.map(message => storedCopy(records, history, message)));
  const outbox = messages.some(message => message.sender_id === user) ? await records.outboxHead(id) : [];
  for (const [index, received] of (messages as StoredMessage[]).entries()) {
    const { seq } = received;
    const sent = outbox.find(entry => entry.kind === "send" && entry.id === received.client_message_id);
    const isSent = sent && received.sender_id === user;
    if (isSent) records.deleteOutboxEntry(sent);

    if (received.deletion?.reason === "UNAVAILABLE") {
      // UNAVAILABLE: the cluster cannot read the message now. A stored copy in a span is still valid, because
      // a deletion would have arrived as a change. So it stays, unless this is such a change.
      if (source !== "change" && stored[index] && spanAt(history.spans, seq)) continue;
      history.hasUnavailable = true;
    }
    if (received.annotations?.thread) await putRoot(records, id, received);
    // The user has hidden the message, or the retention has removed it. Neither leaves a placeholder.
    if (isGone(received)) {
      records.deleteMessages(history, seq, seq);
      history.hiddenSeqs = [...history.hiddenSeqs, seq].slice(-HIDDEN_SEQS_MAX);
    }

    // Store only what the timeline shows.
    if (!isListed(received) || seq <= floorOf(history) || history.hiddenSeqs.includes(seq)) continue;
    if (!stored[index] && source !== "page" && spanAt(history.spans, seq)) continue;
    records.putMessage(history, {
      ...merge(stored[index], withoutOriginal(received)),
      // With its former place in the outbox, the message stays on the screen while earlier ones are missing.
      ...(isSent && { outboxPlace: sent.place }),
    });
  }
}

/** Stores an entry of the inbox or of the stream. */
export function storeDelivery(records: Records, message: contract.Message) {
  const seq = message.seq!;
  return changeHistory(records, message.conversation_id!, async history => {
    // A system message about an edit or a deletion contains the changed message.
    const changed = changedBy(message);
    const trimmedSeq = message.system?.trimmed?.through_seq ?? 0;
    history.firstSeq = Math.max(history.firstSeq, trimmedSeq + 1);
    history.lastSeq = Math.max(history.lastSeq, seq);
    if (changed) await putRoot(records, history.id, changed as StoredMessage);
    if (changed && (await records.message(history.id, changed.seq!)))
      await putMessages(records, history, [changed]);
    await putMessages(records, history, [message], "entry");
    if (seq > history.pagedSeq) history.spans = addSpan(history.spans, seq, seq);
  });
}

/**
 * Stores a live message if it continues a span. Any other one waits for its inbox entry: it would show a gap,
 * which causes a request, or be older than a page. The row and the cursor follow only the inbox.
 */
export async function storeLiveMessage(records: Records, message: contract.Message) {
  const seq = message.seq!;
  const history = await historyOf(records, message.conversation_id!);
  const end = history.spans.findLast(([from]) => from <= seq)?.[1] ?? floorOf(history);
  if (seq === end + 1 && seq > history.pagedSeq) await storeDelivery(records, message);
}

/**
 * Stores an acknowledged message as it was sent. The cluster's copy replaces it. `mayDiffer`: the cluster may
 * have stored another content, and no inbox entry is sure to bring that.
 */
export function storeSent(records: Records, message: StoredMessage, mayDiffer: boolean) {
  const { seq } = message;
  return changeHistory(records, message.conversation_id!, async history => {
    history.lastSeq = Math.max(history.lastSeq, seq);
    if (await records.message(history.id, seq)) return;
    await putMessages(records, history, [message]);
    // If no inbox entry will correct it, it stays outside of the spans until a frame or a page does.
    const isNext = !mayDiffer && seq > history.pagedSeq && (seq === 1 || spanAt(history.spans, seq - 1));
    if (isNext) history.spans = addSpan(history.spans, seq, seq);
  });
}

/** Stores a frame of a watched conversation. Messages that have not arrived yet are stored, too. */
export function storeUpdate(records: Records, frame: contract.MessagesUpdated) {
  const { after_revision = 0, revision = 0, messages = [] } = frame;
  return changeHistory(records, frame.conversation_id!, async history => {
    await putMessages(records, history, messages);
    // After a missed frame the revision stays behind `lastRevision`, so the timeline asks for the changes.
    if (after_revision <= history.revision) history.revision = Math.max(history.revision, revision);
    history.lastRevision = Math.max(history.lastRevision, revision);
  });
}

/** The range of which a page has all messages. The last page reaches the conversation's end or its start. */
function coverage(request: contract.ListMessagesRequest, page: contract.ListMessagesResponse) {
  const { before_seq, after_seq, around_seq } = request;
  const { covered_from = END, covered_to = 0, last_seq = 0, next_page_token: hasMore } = page;
  if (after_seq !== undefined) return [after_seq + 1, hasMore ? covered_to : last_seq] as const;
  const to = around_seq === undefined ? Math.min(last_seq, (before_seq ?? END) - 1) : covered_to || last_seq;
  return [hasMore ? covered_from : 1, to] as const;
}

/**
 * Stores a response of `ListMessages`. `epoch` is the device's epoch before the request. A page of a newer
 * epoch replaces the stored messages.
 */
export async function storePage(
  records: Records,
  request: contract.ListMessagesRequest,
  page: contract.ListMessagesResponse,
  epoch: number,
) {
  const { messages = [], revision = 0, last_seq = 0 } = page;
  const { changed_after_revision: afterRevision, min_seq = 0 } = request;
  await records.putProfiles(page.profiles ?? []);
  await changeHistory(records, request.conversation_id!, async history => {
    // A page of a later epoch has been stored while this one was in flight.
    if (epoch < history.epoch) return;

    // A request asks for a range of messages, for the changes after a revision, or for single `seqs`.
    const isRange = afterRevision === undefined && !request.seqs;
    // `reset`: the cluster cannot list the changes, so all stored messages may be outdated.
    if (page.reset || (isRange && epoch > history.epoch)) {
      // Those after the page's end stay: they have arrived while it was in flight, so they are current.
      records.deleteMessages(history, 0, last_seq);
      Object.assign(history, { spans: spansAfter(history.spans, last_seq), revision, epoch });
      if (page.reset) history.lastRevision = revision;
    }

    history.firstSeq = page.first_seq ?? 1;
    history.lastSeq = Math.max(history.lastSeq, last_seq);
    history.lastRevision = Math.max(history.lastRevision, revision);
    await putMessages(records, history, messages, isRange ? "page" : "change");
    // Single messages say nothing about a range or about other changes.
    if (request.seqs) return;

    // A page of changes advances the revision, and adds no span.
    history.pagedSeq = Math.max(history.pagedSeq, last_seq);
    if (afterRevision !== undefined) {
      // No revision reports that an unavailable message is readable again. An epoch below each of the
      // device's makes the timeline read all messages again.
      if (history.hasUnavailable) Object.assign(history, { epoch: -1, hasUnavailable: false });
      // Another page may have added messages meanwhile, which this request did not ask about.
      const isComplete = afterRevision <= history.revision && min_seq <= (history.spans[0]?.[0] ?? END);
      if (isComplete) history.revision = Math.max(history.revision, revision);
      return;
    }

    // The page has all messages of its range, so a stored one that it lacks is no longer visible.
    const [from, to] = coverage(request, page);
    const listed = new Set(messages.map(message => message.seq));
    for (const { seq } of await records.messages(history.id, from, to)) {
      if (!listed.has(seq)) records.deleteMessages(history, seq, seq);
    }
    // A page that was in flight for long lacks the changes that were stored meanwhile. With the lower
    // revision, the timeline asks for them again.
    history.revision = history.spans.length ? Math.min(history.revision, revision) : revision;
    history.spans = addSpan(history.spans, from, to);
  });
}

/** The most messages that a history can have in its spans. */
export const sizeOf = (history: History) => history.spans.reduce((sum, [from, to]) => sum + to - from + 1, 0);

/** Deletes all but the newest messages of a conversation. */
export async function prune(records: Records, id: string) {
  // `true` reads the newest first, so this is the newest message that is not kept.
  const dropped = (await records.messages(id, 0, END, KEPT_MESSAGES + 1, true))[KEPT_MESSAGES];
  if (!dropped) return;
  await changeHistory(records, id, history => {
    records.deleteMessages(history, 0, dropped.seq);
    history.spans = spansAfter(history.spans, dropped.seq);
  });
}
