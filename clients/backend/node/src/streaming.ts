/**
 * Streams a message, as in docs/backend/streaming.md.
 *
 * A bot uses this for text that a language model is still writing. A reader can ask the bot to
 * stop; the cluster reports that only in its response to a piece of the text.
 */

import { createHash, randomUUID } from "node:crypto";
import { clone, create, toBinary, type MessageInitShape } from "@bufbuild/protobuf";
import type { ChatCalls } from "./client.js";
import { CarillonError } from "./errors.js";
import * as v1 from "./v1.js";

/** The pause between two pieces. A shorter one shows the text sooner, and costs more calls. */
const PIECE_INTERVAL_MS = 100;
/** How long a reader who has missed a piece, or has reloaded the page, waits for the whole text. */
const REPEAT_INTERVAL_MS = 2_000;
/** The contract's `content_bytes_max`, without the tag and the length of the text. */
const TEXT_BYTES_MAX = 65_532;
/**
 * A lower bound, so that splitting always advances. If the other fields leave less for the text,
 * the node rejects the message.
 */
const TEXT_BYTES_MIN = 1_024;
/** A longer status is cut, as docs/backend/streaming.md promises. It counts code points. */
const STATUS_CHARACTERS_MAX = 64;

/** More text, or what the sender does until the next text. */
export type Chunk = string | { status: string };

export interface StreamOptions {
  /** Decides whose stop counts. Default: each user's. */
  mayStop?: ((userId: string) => boolean) | undefined;
}

export interface Streamed {
  /** One response, or several if the text did not fit into one message. */
  sent: v1.SendMessageResponse[];
  stopped: boolean;
}

/**
 * Shows the text of `chunks` while it grows, and then sends it with the other fields of `request`.
 * The request's own text is sent only if the chunks have none.
 *
 * After a stop or an error of the iterator, it sends the text so far. It then throws the error,
 * unless a reader has asked to stop.
 * A generator that waits cannot be closed, so pass a function: its signal aborts at the end.
 */
export async function streamMessage(
  chat: ChatCalls,
  request: MessageInitShape<typeof v1.SendMessageRequestSchema>,
  chunks: AsyncIterable<Chunk> | ((signal: AbortSignal) => AsyncIterable<Chunk>),
  { mayStop = () => true }: StreamOptions = {},
): Promise<Streamed> {
  const writer = new Writer(chat, create(v1.SendMessageRequestSchema, request));
  const ended = new AbortController();
  const source = typeof chunks === "function" ? chunks(ended.signal) : chunks;
  const iterator = source[Symbol.asyncIterator]();

  // The result of the last read, or `undefined` while that read is still waiting.
  let next: PromiseSettledResult<IteratorResult<Chunk>> | undefined;
  let wake = () => {};
  // The next chunk and the timer both wake the loop below.
  // `Promise.race` would keep a reaction for each interval of a long wait.
  async function read() {
    next = undefined;
    // The inner function also turns a synchronous error of the iterator into a rejection.
    [next] = await Promise.allSettled([(async () => iterator.next())()]);
    wake();
  }

  const timer = setInterval(() => wake(), PIECE_INTERVAL_MS);
  let stopped = false;
  try {
    void read();
    while (!(stopped = (await writer.show()).some((id) => mayStop(id)))) {
      if (!next) await new Promise<void>((resolve) => (wake = resolve));
      // Only the timer has fired, so a piece may be due.
      if (!next) continue;
      if (next.status === "rejected" || next.value.done) break;
      await writer.add(next.value.value);
      void read();
    }
  } finally {
    clearInterval(timer);
    ended.abort();
    // Not awaited: a generator that waits would delay the final message until its next chunk.
    void Promise.allSettled([iterator.return?.()]);
  }

  const sent = await writer.finish();
  if (!stopped && next?.status === "rejected") throw next.reason;
  return { sent, stopped };
}

/**
 * The text that is in no message yet, and how much of it the readers have.
 * While the text grows, readers get pieces with the new text, which the cluster does not store.
 * A piece may be lost, so the whole text is repeated at intervals.
 */
class Writer {
  readonly #chat: ChatCalls;
  readonly #request: v1.SendMessageRequest;
  readonly #content: v1.Content;
  readonly #bytesMax: number;
  readonly #sent: v1.SendMessageResponse[] = [];
  #text = "";
  #status = "";
  /** How much of `#text` the readers have, in UTF-16 code units. */
  #offset = 0;
  #changed = false;
  /** The earliest time of the next piece. */
  #pieceAtMs = 0;
  /** When the whole text is due again. 0 forces that, which also resets `#offset`. */
  #repeatAtMs = 0;

  constructor(chat: ChatCalls, request: v1.SendMessageRequest) {
    this.#chat = chat;
    this.#request = clone(v1.SendMessageRequestSchema, request);
    this.#request.clientMessageId ||= randomUUID();
    this.#content = create(v1.ContentSchema, this.#request.content);
    const otherBytes = toBinary(v1.ContentSchema, this.#content).length;
    this.#bytesMax = Math.max(TEXT_BYTES_MAX - otherBytes, TEXT_BYTES_MIN);
  }

  /** Adds a chunk, and sends each message that is full. */
  async add(chunk: Chunk): Promise<void> {
    if (!chunk) return;
    const [text, status] = typeof chunk === "string" ? [chunk, ""] : ["", chunk.status];
    this.#text += text;
    this.#status = [...status].slice(0, STATUS_CHARACTERS_MAX).join("");
    this.#changed = true;

    // A full message ends after a line in its second half, or else between two characters.
    while (Buffer.byteLength(this.#text) > this.#bytesMax) {
      const { read } = new TextEncoder().encodeInto(this.#text, new Uint8Array(this.#bytesMax));
      const lineEnd = this.#text.lastIndexOf("\n", read - 1) + 1;
      const end = lineEnd > read / 2 ? lineEnd : read;
      await this.#send(this.#text.slice(0, end));
      this.#text = this.#text.slice(end);
    }
  }

  /** Sends a piece if one is due. Returns the users who ask to stop. */
  async show(): Promise<string[]> {
    const nowMs = performance.now();
    if (nowMs < this.#pieceAtMs || (nowMs < this.#repeatAtMs && !this.#changed)) return [];
    if (nowMs >= this.#repeatAtMs)
      [this.#offset, this.#repeatAtMs] = [0, nowMs + REPEAT_INTERVAL_MS];

    const { conversationId, clientMessageId } = this.#request;
    const { markdown } = this.#content;
    const text = wholeCharacters(this.#text.slice(this.#offset));
    const partial = { clientMessageId, offset: this.#offset, text, status: this.#status, markdown };
    this.#offset += text.length;
    this.#changed = false;

    try {
      // A piece must not delay the text for longer than its repetition would.
      const options = { timeoutMs: REPEAT_INTERVAL_MS };
      const response = await this.#chat.sendPartialMessage({ conversationId, partial }, options);
      return response.stoppedByIds;
    } catch (error) {
      // The next repetition repairs the gap.
      if (error instanceof CarillonError && error.retryable) return [];
      throw error;
    } finally {
      this.#pieceAtMs = performance.now() + PIECE_INTERVAL_MS;
    }
  }

  /** Sends the rest. A message cannot be empty, so the last resort is an ellipsis. */
  async finish(): Promise<v1.SendMessageResponse[]> {
    await this.#send(wholeCharacters(this.#text) || this.#content.text || "…");
    return this.#sent;
  }

  async #send(text: string): Promise<void> {
    const request = { ...this.#request, content: { ...this.#content, text } };
    this.#sent.push(await this.#chat.sendMessage(request));
    // The next id is a hash of this one. A bot that crashes and answers again with the same first
    // id thus repeats all ids, and the cluster stores no second copy.
    const hash = createHash("sha256").update(request.clientMessageId);
    this.#request.clientMessageId = hash.digest("hex");
    this.#repeatAtMs = 0;
  }
}

/** A chunk may end within a surrogate pair. Its first half then waits for the next chunk. */
const wholeCharacters = (text: string) => text.replace(/[\ud800-\udbff]$/, "");
