// Partial messages: the rules with a fake clock, and whole answers through a real node.
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, test, vi } from "vitest";
import type { Message, PartialMessage } from "../src/contract.ts";
import { toItem } from "../src/core/messages.ts";
import { toRow } from "../src/core/rows.ts";
import { direct, openChat, type Chat, type TimelineItem } from "../src/index.ts";
import { memoryStore } from "../src/memory.ts";
import { Partials } from "../src/views/partials.ts";
import { startCluster, type Cluster } from "./support/cluster.ts";
import { until } from "./support/until.ts";

vi.setConfig({ testTimeout: 300_000, hookTimeout: 120_000 });

test("the preview of Markdown has only its words", () => {
  const text = "# Menu\n- **Soup**, `a*b`\n  - [more](https://example.com)\n\n|x|y|\n|-|-|\n|1|2|";
  const preview = (markdown: boolean) =>
    toRow({ conversation_id: "team", last_message: { content: { text, markdown } } }, 0).preview;
  expect([preview(false), preview(true)]).toEqual([text, "Menu Soup, a*b more x y 1 2"]);
});

describe("rules", () => {
  beforeEach(() => void vi.useFakeTimers());
  afterEach(() => void vi.useRealTimers());

  function timeline() {
    const post = vi.fn();
    const partials = new Partials({ post });
    const window = { messages: [] as Message[], hasOlder: false, position: { isAtEnd: true } };
    const item = (message: Message) => toItem(message, "bob", undefined, { state: "sent" });
    const items = () => partials.addTo(window.messages.map(item), window, item);
    let seq = 0;
    return {
      post,
      partials,
      window,
      items,
      shown: () => items().map(({ text, partial }) => (partial ? `${text} (${partial.state})` : text)),
      piece: (text: string, offset = 0, client_message_id = "a") =>
        partials.onEvent({ sender_id: "bot", partial: { client_message_id, offset, text } }, seq),
      say: (sender_id: string, client_message_id: string, text: string) =>
        window.messages.push({ seq: ++seq, sender_id, client_message_id, content: { text } }),
    };
  }

  test("gaps and known text change nothing, and other text replaces all", () => {
    const { piece, shown } = timeline();
    piece("gap", 2);
    expect(shown()).toEqual([]);
    piece("🙂");
    piece(" At", 2);
    piece("At noon", 3);
    piece("🙂");
    piece("gap", 11);
    expect(shown()).toEqual(["🙂 At noon (streaming)"]);
    piece("No");
    expect(shown()).toEqual(["No (streaming)"]);
  });

  test("only its own message replaces an item, and late pieces change nothing", () => {
    const { piece, say, shown, items } = timeline();
    piece("At");
    const { id } = items()[0]!;
    say("eve", "a", "one");
    say("bot", "b", "two");
    expect(shown()).toEqual(["one", "two", "At (streaming)"]);
    say("bot", "a", "At noon");
    const before = items();
    expect(before.slice(2)).toMatchObject([{ id, seq: 3, text: "At noon", partial: undefined }]);
    piece("late");
    piece("late", 0, "b");
    expect(items()).toEqual(before);
  });

  test("an item outlasts a long wait, and is interrupted until its sender returns", () => {
    const { piece, say, shown } = timeline();
    for (let waitedMs = 0; waitedMs < 600_000; waitedMs += 2_000) {
      piece("Wait");
      vi.advanceTimersByTime(2_000);
      expect(shown()).toEqual(["Wait (streaming)"]);
    }
    vi.advanceTimersByTime(28_000);
    expect(shown()).toEqual(["Wait (interrupted)"]);
    piece("Again");
    expect(shown()).toEqual(["Again (streaming)"]);
    vi.advanceTimersByTime(30_000);
    say("bot", "new-id", "At noon");
    expect(shown()).toEqual(["At noon"]);
  });

  test("an item ends when the window has jumped over its message", () => {
    const { piece, say, shown, window } = timeline();
    piece("At");
    say("bot", "a", "At noon");
    say("eve", "b", "later");
    window.messages.shift();
    window.hasOlder = true;
    vi.advanceTimersByTime(30_000);
    expect(shown()).toEqual(["later"]);
  });

  test("a stop is repeated each second until the pieces end", () => {
    const { piece, partials, items, shown, post } = timeline();
    piece("At");
    partials.stop(items()[0]!.id);
    for (let count = 0; count < 25; count++) {
      vi.advanceTimersByTime(100);
      piece("At");
    }
    expect(shown()).toEqual(["At (stopping)"]);
    vi.advanceTimersByTime(60_000);
    expect(post).toHaveBeenCalledTimes(3);
  });

  test("a timeline has at most 20 partial items, and interrupted ones make room", () => {
    const { piece, shown } = timeline();
    for (let count = 0; count < 30; count++) piece("Old", 0, `m${count}`);
    vi.advanceTimersByTime(30_000);
    piece("New");
    expect(shown().slice(18)).toEqual(["Old (interrupted)", "New (streaming)"]);
  });
});

describe("with a node", () => {
  let cluster: Cluster;
  const chats: Chat[] = [];
  beforeAll(async () => void (cluster = await startCluster()));
  afterEach(() => Promise.all(chats.splice(0).map(chat => chat.close())));
  afterAll(() => cluster?.stop());

  /** A user asks the bot, whose answer has the id "answer". */
  async function ask(user: string) {
    const [bot, conversation_id, client_message_id] = [cluster.as("bot"), direct(user, "bot"), "answer"];
    const question = { conversation_id, client_message_id: "q", content: { text: "Count" } };
    await cluster.as(user)("SendMessage", question);
    const piece = (partial: PartialMessage) =>
      bot("SendPartialMessage", { conversation_id, partial: { client_message_id, ...partial } });
    const finish = (text: string) =>
      bot("SendMessage", { conversation_id, client_message_id, content: { text } });
    /** Repeats all text, as a bot does, until the condition holds. */
    const repeat = (text: string, holds: (stoppedBy?: string[]) => unknown) =>
      expect
        .poll(async () => holds((await piece({ text })).stopped_by_ids), { timeout: 60_000 })
        .toBeTruthy();
    /** Opens a device, and records the bot's items in each snapshot from their first one on. */
    async function open(text: string) {
      const chat = await openChat({ endpoints: [cluster.endpoint], user, store: memoryStore() });
      chats.push(chat);
      const timeline = chat.timeline(conversation_id);
      const seen: TimelineItem[][] = [];
      timeline.subscribe(({ items }) => {
        const ofBot = items.filter(item => !item.own);
        if (seen.length || ofBot.length) seen.push(ofBot);
      });
      await repeat(text, () => seen.length);
      return { timeline, seen };
    }
    return { piece, finish, repeat, open };
  }

  test("5,000 pieces show as one growing item, over a crash of the leader and a reload", async () => {
    const { piece, finish, repeat, open } = await ask("bob");
    const devices = [await open("")];
    let text = "";
    for (let count = 1; count <= 5_000; count++) {
      const offset = count % 200 ? text.length : 0;
      text += `🙂${count}`;
      await piece({ offset, text: text.slice(offset) });
      if (count === 1_250) await cluster.crash();
      if (count === 2_500) devices.push(await open(text));
    }
    await repeat(text, () => devices.every(({ seen }) => seen.at(-1)![0]?.text === text));
    expect(await finish(text)).toMatchObject({ seq: 2 });
    for (const { timeline, seen } of devices) {
      await until(timeline, ({ items }) => items[1]?.seq === 2);
      let before = seen[0]![0]!;
      for (const items of seen) {
        expect(items.map(item => item.id)).toEqual([before.id]);
        expect(items[0]!.text.startsWith(before.text)).toBe(true);
        before = items[0]!;
      }
      expect(before).toMatchObject({ text, partial: undefined });
    }
  });

  test("a stop reaches the bot, and all devices end with the same text", async () => {
    const { finish, repeat, open } = await ask("cy");
    const [phone, tablet] = [await open("One"), await open("One")];
    phone.timeline.stop(phone.seen[0]![0]!.id);
    await repeat("One, two", stoppedBy => stoppedBy?.includes("cy"));
    await finish("One, two");
    for (const { timeline } of [phone, tablet]) {
      const { items } = await until(timeline, ({ items }) => items[1]?.seq);
      expect(items.map(item => item.text)).toEqual(["Count", "One, two"]);
    }
  });
});
