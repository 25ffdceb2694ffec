// Live messages and their inbox entries. model.test.ts has the other orders of arrival.
import { expect, test } from "vitest";
import { afterInboxEntry, withRead } from "../src/core/rows.ts";
import { historyOf, storeDelivery, storeLiveMessage } from "../src/store/history.ts";
import { SimulatedConversation } from "./support/conversation.ts";
import { newStore } from "./support/records.ts";

test("a live message is stored at once, but leaves no trace after a gap", async () => {
  const cluster = new SimulatedConversation();
  const [one, two, three] = ["one", "two", "three"].map(text => cluster.append({ content: { text } }));
  const run = newStore();
  const history = () => run(records => historyOf(records, cluster.id));
  await run(records => storeLiveMessage(records, one!));
  await run(records => storeLiveMessage(records, three!));
  expect(await history()).toMatchObject({ spans: [[1, 1]], lastSeq: 1 });
  await run(records => storeDelivery(records, two!));
  await run(records => storeLiveMessage(records, three!));
  expect(await history()).toMatchObject({ spans: [[1, 3]], lastSeq: 3 });
});

test("the entry of a message that the user has read changes no count, and needs no list", () => {
  const row = withRead({ conversation_id: "team", state: { last_seq: 1, unread: 1 } }, 2);
  const message = { seq: 2, sender_id: "bob", content: { text: "two" } };
  for (const unread of [undefined, 2]) {
    expect(afterInboxEntry(row, { message, unread }, "alice")).toMatchObject({
      summary: { last_message: message, state: { unread: 0 } },
      isStale: false,
    });
  }
});
