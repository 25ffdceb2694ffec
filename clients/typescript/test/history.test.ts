// Rare orders of arrival, in which a stored message would lack a change without a sign.
import { expect, test } from "vitest";
import type { ListMessagesRequest } from "../src/contract.ts";
import { historyOf, storeDelivery, storePage } from "../src/store/history.ts";
import type { Records } from "../src/store/records.ts";
import { SimulatedConversation } from "./support/conversation.ts";
import { newStore } from "./support/records.ts";

function begin() {
  const cluster = new SimulatedConversation();
  const entries = ["one", "two", "three"].map(text => cluster.append({ content: { text } }));
  const run = newStore();
  function respond(request: ListMessagesRequest) {
    const page = cluster.list(request, 1);
    return (records: Records) => storePage(records, { conversation_id: cluster.id, ...request }, page, 0);
  }
  return { cluster, entries, run, respond, history: () => run(records => historyOf(records, cluster.id)) };
}

test("a page that is older than the stored revision causes a read of the changes", async () => {
  const { cluster, run, respond, history } = begin();
  await run(respond({}));
  const late = respond({ before_seq: 3 });
  cluster.change(2, { content: { text: "second" } });
  await run(respond({ changed_after_revision: 0, min_seq: 3 }));
  await run(late);
  expect(await history()).toMatchObject({ spans: [[2, 3]], revision: 0, lastRevision: 1 });
});

test("a delivery that is older than a page joins no span", async () => {
  const { cluster, entries, run, respond, history } = begin();
  cluster.change(2, { content: { text: "second" } });
  await run(respond({}));
  await run(records => storeDelivery(records, entries[1]!));
  expect(await history()).toMatchObject({ spans: [[3, 3]], revision: 1 });
});

test("a placeholder replaces only a changed message, until the repair", async () => {
  const { cluster, entries, run, respond, history } = begin();
  const text = async () => (await run(records => records.message(cluster.id, 3)))?.content?.text;
  await run(respond({}));
  cluster.entries[2] = { conversation_id: cluster.id, seq: 3, deletion: { reason: "UNAVAILABLE" } };
  await run(respond({}));
  await run(records => storeDelivery(records, cluster.entries[2]!));
  expect(await text()).toBe("three");
  cluster.change(3, {});
  await run(respond({ changed_after_revision: 0, min_seq: 3 }));
  expect(await text()).toBeUndefined();
  // The timeline reads a history of an older epoch again.
  expect((await history()).epoch).toBeLessThan(0);
  cluster.entries[2] = entries[2]!;
  await run(respond({}));
  expect(await text()).toBe("three");
});
