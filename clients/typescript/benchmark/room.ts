// How far a page with the components is behind a busy room, while its user types.
// The variables RATE, DURATION_S and SLOWDOWN change the messages a second, the time, and the page's processor.
import { setTimeout as sleep } from "node:timers/promises";
import { Connection } from "../src/connection/connection.ts";
import { showRoom } from "../test/support/browser.ts";
import { benchmark, median } from "./site.ts";

const { RATE = 500, DURATION_S = 60, SLOWDOWN = 1 } = process.env;
const WRITERS = 100;
const SAMPLES = 5;
const KEY_INTERVAL_MS = 150;
const SETTLING_MS = 200;
const TICK_MS = 10;

const spread = (ms: number[]) => `${median(ms).toFixed()} ms (at most ${Math.max(...ms).toFixed()})`;

await benchmark(async ({ endpoint, as }, inBrowser) => {
  const request = { request_id: "1", name: "Live", kind: "CONVERSATION_KIND_ROOM" } as const;
  const id = (await as("host")("CreateConversation", request)).conversation!.conversation_id!;
  const writers = Array.from(
    { length: WRITERS },
    (_, index) => new Connection({ endpoints: [endpoint], user: `fan-${index}` }),
  );
  const say = (writer: Connection) => writer.send(id, { text: `What a goal! [${Date.now()}]` });
  await Promise.all(writers.map(say));
  await inBrowser(async tab => {
    await showRoom(tab, endpoint, "alice", id);
    const tools = await tab.context().newCDPSession(tab);
    await tools.send("Emulation.setCPUThrottlingRate", { rate: Number(SLOWDOWN) });
    await tools.send("Performance.enable", { timeDomain: "threadTicks" });
    await tab.locator(".carillon-input").focus();
    await say(writers[0]!);
    await sleep(SETTLING_MS);
    const began = performance.now();
    const seconds = () => (performance.now() - began) / 1_000;
    let [sent, stored] = [0, 0];
    const count = () => stored++;
    const timer = setInterval(() => {
      while (sent < seconds() * Number(RATE)) say(writers[sent++ % WRITERS]!).then(count, () => {});
    }, TICK_MS);
    for (let sample = 1; sample <= SAMPLES; sample++) {
      const behindMs = [];
      do {
        await Promise.all([tab.keyboard.press("a"), sleep(KEY_INTERVAL_MS)]);
        behindMs.push(await tab.evaluate(() => Date.now() - room.lowest()));
      } while (seconds() < (sample * Number(DURATION_S)) / SAMPLES);
      const [keysMs, transactions] = await tab.evaluate(
        () => (gc!(), [room.keysMs.splice(0), room.transactions] as const),
      );
      const { metrics } = await tools.send("Performance.getMetrics");
      const metric = (name: string) => metrics.find(one => one.name === name)!.value;
      console.log(
        `${seconds().toFixed()} s, ${stored} messages: behind ${spread(behindMs)}, key ${spread(keysMs)}, ` +
          `${transactions} transactions, CPU ${metric("TaskDuration").toFixed(1)} s, ` +
          `heap ${(metric("JSHeapUsedSize") / 1e6).toFixed(1)} MB`,
      );
    }
    clearInterval(timer);
  }).finally(() => writers.forEach(writer => writer.close()));
});
