// Pages, deliveries, frames and acknowledgements reach the store late, in any order, or never. Each window
// must be free of holes and duplicates, and in the end equal to the cluster's conversation.
// SEED=n repeats one run; RUNS=n plays more.
import assert from "node:assert/strict";
import { test } from "vitest";
import type { ListMessagesRequest } from "../src/contract.ts";
import { spanAt } from "../src/core/spans.ts";
import {
  historyOf,
  storeDelivery,
  storeLiveMessage,
  storePage,
  storeSent,
  storeUpdate,
} from "../src/store/history.ts";
import { enqueue } from "../src/store/outbox.ts";
import type { Records } from "../src/store/records.ts";
import { MessageCache } from "../src/store/cache.ts";
import { around, AT_END, readWindow } from "../src/store/window.ts";
import { SimulatedConversation } from "./support/conversation.ts";
import { newStore } from "./support/records.ts";

const STEPS = 150;
const ITEMS_MAX = 12;
const PAGE_SIZE = 5;
const SETTLING_PAGES_MAX = 500;

type Work = (records: Records) => Promise<unknown>;

async function play(seed: number) {
  let state = Math.imul(seed, 2_654_435_761);
  const below = (count: number) =>
    Math.floor(((state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0) / 2 ** 32) * count);
  const cluster = new SimulatedConversation();
  const { id } = cluster;
  const direct = newStore();
  const inBatch = <Result>(work: (records: Records) => Promise<Result>) =>
    direct(records => records.batch(() => work(records)));
  const run = seed % 2 ? direct : inBatch;
  const cache = new MessageCache(id);
  /** The inbox, the live messages and the frames each keep their order. Responses do not. */
  const [inbox, live, frames, responses]: [Work[], Work[], Work[], Work[]] = [[], [], [], []];
  const written: string[] = [];
  let position = AT_END;

  function deliver(message: (typeof cluster.entries)[0]) {
    if (below(8)) inbox.push(records => storeDelivery(records, message));
    if (message.content && below(8)) live.push(records => storeLiveMessage(records, message));
  }
  const anyContent = () => cluster.visible.filter(entry => entry.content).at(-1 - below(below(2) ? 3 : 40));
  const fetchPage = (request: ListMessagesRequest): Work => {
    const page = cluster.list(request, PAGE_SIZE);
    return records => storePage(records, { conversation_id: id, ...request }, page, 0);
  };
  const changesRequest = async () => {
    const { revision, spans } = await run(records => historyOf(records, id));
    return { changed_after_revision: revision, min_seq: spans[0]?.[0] ?? 1 };
  };

  /** Reads the window, and checks it. */
  const look = () =>
    run(async records => {
      const history = await historyOf(records, id);
      const readWith = (one: MessageCache) =>
        readWindow(records, history, position, history.lastSeq, ITEMS_MAX, one);
      await cache.update(records, history);
      const window = await readWith(cache);
      assert.deepEqual(window, await readWith(new MessageCache(id)), "the cache differs from the store");
      position = window.position;
      const seqs = window.messages.map(message => message.seq);
      const inRange = cluster.visible.filter(({ seq }) => seqs[0]! <= seq && seq <= seqs.at(-1)!);
      assert.deepEqual(
        seqs.filter(seq => !cluster.hidden.has(seq)),
        inRange.map(entry => entry.seq),
      );
      assert.ok(seqs.length <= ITEMS_MAX);
      const unsent = (await records.outbox(id)).flatMap(entry => (entry.kind === "send" ? entry.id : []));
      const ids = [
        ...unsent,
        ...[...window.messages, ...window.beyondGap].flatMap(message => message.client_message_id ?? []),
      ];
      assert.equal(new Set(ids).size, ids.length, "a message is doubled");
      const messages = await records.messages(id, 0, cluster.entries.length);
      const stored = new Set(messages.map(message => message.client_message_id));
      for (const { seq, annotations } of messages.filter(({ seq }) => spanAt(history.spans, seq))) {
        // The next page of changes brings a message that has changed after the revision.
        const lastChange = cluster.changedSeqs.lastIndexOf(seq) + 1;
        const promised = lastChange <= history.revision ? lastChange : 0;
        assert.ok(
          cluster.hidden.has(seq) || (annotations?.revision ?? 0) >= promised,
          `${seq} lacks a change`,
        );
      }
      for (const own of written) {
        const isHidden = cluster.entries.some(
          entry => entry.client_message_id === own && cluster.hidden.has(entry.seq),
        );
        assert.ok(unsent.includes(own) || stored.has(own) || isHidden, `${own} is lost`);
      }
      return window;
    });

  async function send() {
    const entry = (await run(records => records.outbox(id)))[0];
    if (entry?.kind !== "send") return;
    const sent = {
      conversation_id: id,
      sender_id: "alice",
      client_message_id: entry.id,
      content: entry.content,
    };
    const earlier = cluster.entries.find(message => message.client_message_id === entry.id);
    const { seq } = earlier ?? cluster.append(sent);
    if (!earlier) deliver({ ...sent, seq });
    if (!below(4)) return;
    responses.push(async records => {
      if (!(await records.outboxEntry(entry))) return;
      records.deleteOutboxEntry(entry);
      await storeSent(records, { ...sent, seq, outboxPlace: entry.place }, Boolean(earlier));
    });
  }

  const receive = (queue: Work[], index = 0) => run(queue.splice(index, 1)[0] ?? (async () => {}));
  const say = () => deliver(cluster.append({ sender_id: "bob", content: { text: "said" } }));
  const steps: ((step: number) => unknown)[] = [
    say,
    say,
    send,
    step => {
      const own = `own${step}`;
      written.push(own);
      return run(records =>
        enqueue(records, id, { kind: "send", id: own, content: { text: own }, writtenAtMs: 0 }, STEPS),
      );
    },
    step => {
      const seq = anyContent()?.seq;
      if (!seq) return;
      const frame = cluster.change(
        seq,
        below(5)
          ? { content: { text: `edit${step}` } }
          : { content: undefined, deletion: { reason: "SENDER" } },
      );
      if (below(4)) frames.push(records => storeUpdate(records, frame));
      // A reaction has no entry.
      if (below(2))
        deliver(
          cluster.append({
            unlisted: true,
            system: { message_edited: { seq, message: frame.messages![0] } },
          }),
        );
    },
    () => {
      const seq = below(4) ? undefined : anyContent()?.seq;
      const entry = seq && cluster.hide(seq);
      if (entry) inbox.push(records => storeDelivery(records, entry));
    },
    () => receive(inbox),
    () => receive(inbox),
    () => receive(inbox),
    () => receive(live),
    () => receive(live),
    () => receive(frames),
    () => receive(responses, below(responses.length)),
    () => receive(responses, below(responses.length)),
    async () => responses.push(fetchPage((await look()).missing ?? {})),
    async () => below(2) && responses.push(fetchPage(await changesRequest())),
    () => {
      const jump = around(1 + below(cluster.entries.length), ITEMS_MAX);
      position = [AT_END, jump, { ...position, older: 4, newer: 0 }, { ...position, older: 0, newer: 4 }][
        below(4)
      ]!;
    },
  ];
  // Each run has its own weights, so that some have a slow inbox, and others slow responses.
  const weighted = steps.flatMap(step => Array<typeof step>([0, 1, 1, 4][below(4)]!).fill(step));
  for (let backlog = below(30); backlog >= 0; backlog--) say();
  for (let step = 0; step < STEPS; step++) {
    await (weighted[below(weighted.length)] ?? say)(step);
    await look();
  }

  // The network heals: all arrives, and the timeline does what it does after each reconnect.
  for (const queue of [responses, inbox, live, frames]) while (queue.length) await receive(queue);
  for (let pages = 0, isVerified = false; ; pages++) {
    assert.ok(pages < SETTLING_PAGES_MAX, "the timeline does not settle");
    const { revision, lastRevision } = await run(records => historyOf(records, id));
    const request: ListMessagesRequest | undefined =
      !isVerified || revision < lastRevision ? await changesRequest() : (await look()).missing;
    if (!request) break;
    await run(fetchPage(request));
    isVerified ||= !cluster.list(request, PAGE_SIZE).next_page_token;
  }
  const shown = ({ seq, content, deletion }: (typeof cluster.entries)[0]) => [
    seq,
    content?.text,
    deletion?.reason,
  ];
  await run(async records => {
    for (const [from, to] of (await historyOf(records, id)).spans) {
      const expected = cluster.visible.filter(({ seq }) => from <= seq && seq <= to);
      assert.deepEqual((await records.messages(id, from, to)).map(shown), expected.map(shown));
    }
  });
  const { messages, hasOlder, hasNewer } = await look();
  if (!hasOlder) assert.equal(messages[0]?.seq, cluster.visible[0]?.seq);
  if (!hasNewer) assert.equal(messages.at(-1)?.seq, cluster.visible.at(-1)?.seq);
}

test(
  "windows have no holes, and the store converges, in any order of arrival",
  { timeout: 600_000 },
  async () => {
    const first = Number(process.env.SEED ?? 1);
    for (let seed = first; seed < first + Number(process.env.RUNS ?? (process.env.SEED ? 1 : 120)); seed++) {
      await play(seed).catch(cause => Promise.reject(new Error(`SEED=${seed}`, { cause })));
    }
  },
);
