// Tests of `Timeline`, with scripted responses to ListMessages.

import assert from "node:assert/strict";
import { test } from "node:test";

import { Timeline } from "./carillon.js";

const conversation_id = "team";
const message = (seq, revision, more) =>
  ({ conversation_id, seq, content: {}, ...(revision && { annotations: { revision } }), ...more });
const liked = (seq, revision, count, own) =>
  message(seq, 0, { annotations: { revision, reactions: [{ reaction: "👍", count, own }] } });
const arrived = message => ({ type: "message", data: { message } });
const updated = (after_revision, revision, ...messages) =>
  ({ type: "messages_updated", data: { conversation_id, after_revision, revision, messages } });
const seqs = timeline => timeline.messages.map(one => one.seq);
const revisions = timeline => timeline.messages.map(one => one.annotations?.revision ?? 0);

/** A timeline with the messages 12 and 15 at revision 40. It must make exactly these calls: [request, response]. */
async function begin(context, ...calls) {
  const messages = [message(15), liked(12, 40, 1, true)];
  const page = { messages, covered_from: 12, covered_to: 16, last_seq: 16, revision: 40, next_page_token: "more" };
  calls.unshift([{}, page]);
  const call = async (_, request) => {
    const [expected, response] = calls.shift();
    assert.deepEqual(request, { conversation_id, ...expected });
    if (response instanceof Error) throw response;
    return response;
  };
  context.after(() => assert.deepEqual(calls, []));
  const timeline = new Timeline({ call }, conversation_id);
  await timeline.load();
  return timeline;
}

test("live changes need no call, and keep the user's own reactions", async context => {
  const timeline = await begin(context);
  await timeline.apply(updated(40, 40));
  await timeline.apply(updated(40, 43, liked(3, 41, 1), liked(12, 42, 2), liked(15, 43, 1)));
  const reactions = timeline.messages.map(one => one.annotations.reactions[0]);
  assert.deepEqual(reactions.map(one => [one.count, one.own]), [[2, true], [1, false]]);
  assert.equal(await timeline.apply(arrived({ conversation_id: "other", seq: 17 })), false);
});

test("missed changes are read in pages, also after a failed call", async context => {
  const timeline = await begin(context,
    [{ changed_after_revision: 40, min_seq: 12 }, { messages: [message(12, 41)], revision: 41, next_page_token: "a" }],
    [{ changed_after_revision: 41, min_seq: 12 }, new Error("away")],
    [{ changed_after_revision: 41, min_seq: 12 }, { messages: [message(15, 46)], revision: 46 }]);
  await assert.rejects(timeline.apply(updated(44, 44)), /away/);
  await timeline.apply(updated(44, 45, message(15, 45)));
  await timeline.apply(updated(45, 46, message(15, 46)));
  assert.deepEqual(revisions(timeline), [41, 46]);
});

test("messages are read again when the changes are too old", async context => {
  const timeline = await begin(context,
    [{ changed_after_revision: 40, min_seq: 12 }, { reset: true }],
    [{}, { messages: [message(90)], covered_from: 1, last_seq: 90, revision: 20_000 }]);
  await timeline.apply(updated(20_000, 20_000));
  assert.deepEqual([seqs(timeline), timeline.hasOlder], [[90], false]);
});

test("change is kept when it overtakes its message", async context => {
  const timeline = await begin(context);
  await timeline.apply(updated(40, 41, message(17, 41)));
  await timeline.apply(arrived(message(17)));
  assert.deepEqual(revisions(timeline), [40, 0, 41]);
});

test("unlisted, hidden and trimmed entries are not shown", async context => {
  const timeline = await begin(context);
  await timeline.apply(arrived({ conversation_id, seq: 15, deletion: { reason: "HIDDEN" } }));
  await timeline.apply(updated(40, 41, message(15, 41)));
  await timeline.apply(arrived(message(17)));
  await timeline.apply(arrived({ conversation_id, seq: 18, unlisted: true, system: { trimmed: { through_seq: 12 } } }));
  assert.deepEqual(seqs(timeline), [17]);
  await timeline.apply({ type: "state", data: { state: { conversation_id, hidden_through_seq: 18 } } });
  assert.deepEqual(seqs(timeline), []);
});

test("older and missed messages are read from the ends of the covered range", async context => {
  const timeline = await begin(context,
    [{ before_seq: 12 }, { messages: [message(4)], covered_from: 1, covered_to: 11 }],
    [{ after_seq: 16 }, { messages: [message(20)], covered_to: 22, next_page_token: "more" }],
    [{ after_seq: 22 }, { messages: [message(25)], covered_to: 30 }]);
  await timeline.load();
  await timeline.load();
  await timeline.apply({ type: "timeline_head", data: { conversation_id, last_seq: 30 } });
  assert.deepEqual(seqs(timeline), [4, 12, 15, 20, 25]);
});

test("a change of the history replaces all messages", async context => {
  const timeline = await begin(context, [{}, { messages: [message(12)], covered_from: 1, last_seq: 12 }]);
  assert.equal(await timeline.apply({ type: "history_changed", data: {} }), true);
  await timeline.apply(arrived(message(13)));
  assert.deepEqual([seqs(timeline), revisions(timeline)], [[12, 13], [0, 0]]);
});
