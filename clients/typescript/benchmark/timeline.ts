// The memory of a page that scrolls back through 100,000 messages.
import { benchmark } from "./site.ts";

const MESSAGES = 100_000;
const IMPORT_MESSAGES = 500;
const SAMPLES = 5;

await benchmark(async ({ endpoint }, inBrowser) => {
  for (let first_seq = 1; first_seq <= MESSAGES; first_seq += IMPORT_MESSAGES) {
    const messages = Array.from({ length: IMPORT_MESSAGES }, (_, index) => ({
      sender_id: "bob",
      client_message_id: `m-${first_seq + index}`,
      content: { text: `This is message ${first_seq + index} of a long conversation.` },
      sent_at_ms: first_seq + index,
    }));
    const response = await fetch(`${endpoint}/carillon.v1.Backend/ImportMessages`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify({ conversation_id: "direct:alice,bob", first_seq, messages }),
    });
    if (!response.ok) throw new Error(`cannot import messages: ${await response.text()}`);
  }
  const samples = await inBrowser(tab =>
    tab.evaluate(
      async ({ endpoint, total, count }) => {
        const timeline = (await sdk.openChat({ endpoints: [endpoint], user: "alice" })).timeline("@bob");
        await sdk.until(timeline, ({ items }) => items.length);
        const began = performance.now();
        const samples = [];
        for (const scrolled of [
          1_000,
          ...Array.from({ length: count }, (_, index) => ((index + 1) * total) / count),
        ]) {
          while (timeline.getSnapshot().items[0]!.seq! > total - scrolled + 1) await timeline.loadOlder();
          gc!();
          const heapMb = ((performance as any).memory.usedJSHeapSize / 1e6).toFixed(1);
          const seconds = Math.round((performance.now() - began) / 1_000);
          samples.push(
            `${scrolled} messages: ${timeline.getSnapshot().items.length} items, heap ${heapMb} MB, ${seconds} s`,
          );
        }
        return samples;
      },
      { endpoint, total: MESSAGES, count: SAMPLES },
    ),
  );
  console.log(samples.join("\n"));
});
