import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { text } from "node:stream/consumers";
import { createOpenAICompatible } from "@ai-sdk/openai-compatible";
import { Client, WebhookVerifier } from "@carillon/backend";
import { createMemoryState } from "@chat-adapter/state-memory";
import { streamText } from "ai";
import { Chat, type Message, type StreamChunk, type Thread } from "chat";
import { toAiMessages } from "chat/ai";
import { createAdapter } from "./adapter.ts";

const HISTORY_MESSAGES_MAX = 20;
const { env } = process;
const baseURL = env.OPENAI_BASE_URL ?? "http://127.0.0.1:8080/v1";
const provider = createOpenAICompatible({ name: "model", baseURL, apiKey: env.OPENAI_API_KEY });
const model = provider(env.OPENAI_MODEL ?? "default");

const client = new Client({ endpoints: [`http://${env.CARILLON_ENDPOINTS}`] });
const verifier = new WebhookVerifier(readFileSync("webhook-secret", "utf8"));
const carillon = createAdapter(client, verifier, "assistant");
const bot = new Chat({
  userName: "assistant",
  adapters: { carillon },
  state: createMemoryState(),
  // A question that comes during an answer waits for its end.
  concurrency: { strategy: "queue", queueEntryTtlMs: 3_600_000 },
  logger: "warn",
});

async function* answer(thread: Thread, questions: Message[]): AsyncGenerator<string | StreamChunk> {
  const content = questions.map(question => question.text).join("\n\n");
  if (!content.trim()) return yield "I can read only text.";
  yield { type: "plan_update", title: "Thinking…" };
  const history = await carillon.fetchMessages(thread.id, { limit: HISTORY_MESSAGES_MAX });
  const messages = await toAiMessages(history.messages.filter(({ id }) => !questions.some(one => one.id === id)));
  messages.push({ role: "user", content });
  for await (const part of streamText({ model, messages, abortSignal: thread.signal }).fullStream) {
    if (part.type === "text-delta") yield part.text;
    if (part.type === "error") yield "\n\n**The model failed.** Check `OPENAI_BASE_URL` and the server's log.";
  }
}

// If several questions have waited, Chat SDK calls this only for the last one.
bot.onNewMention(async (thread, question, context) => {
  await thread.post(answer(thread, [...(context?.skipped ?? []), question]));
});

createServer(async (request, response) => {
  const body = await text(request).catch(() => "");
  const post = new Request("http://localhost/", { method: "POST", headers: request.headers as HeadersInit, body });
  response.writeHead((await bot.webhooks.carillon(post)).status).end();
}).listen(Number(env.PORT), "127.0.0.1", () => console.log(`The assistant asks the model at ${baseURL}.`));
