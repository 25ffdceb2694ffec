// Connects a bot of Chat SDK to Carillon. A thread is a conversation, and a message's id is CONVERSATION/SEQ.
import { streamMessage, WebhookError, type Client, type v1, type WebhookVerifier } from "@carillon/backend";
import { BaseFormatConverter, Message, NotImplementedError, parseMarkdown, stringifyMarkdown } from "chat";
import type { Adapter, ChatInstance, StreamChunk } from "chat";

class Markdown extends BaseFormatConverter {
  toAst = parseMarkdown;
  fromAst = stringifyMarkdown;
}
const format = new Markdown();
const conversationOf = (threadId: string) => threadId.slice("carillon:".length);
const posted = (threadId: string, seq: bigint) => ({ id: `${conversationOf(threadId)}/${seq}`, threadId, raw: {} });
const unsupported = () => Promise.reject(new NotImplementedError("add this call to adapter.ts"));

async function* toChunks(stream: AsyncIterable<string | StreamChunk>) {
  for await (const chunk of stream) {
    if (typeof chunk === "string") yield chunk;
    else if (chunk.type === "markdown_text") yield chunk.text;
    else if ("title" in chunk) yield { status: chunk.title };
  }
}

export function createAdapter(client: Client, verifier: WebhookVerifier, userName: string): Adapter<string> {
  const calls = client.asUser(userName);
  let bot: ChatInstance;
  const adapter: Adapter<string> = {
    name: "carillon",
    userName,
    initialize: async instance => void (bot = instance),
    encodeThreadId: conversationId => `carillon:${conversationId}`,
    decodeThreadId: conversationOf,
    channelIdFromThreadId: threadId => threadId,
    fetchThread: async id => ({ id, channelId: id, metadata: {} }),
    renderFormatted: stringifyMarkdown,
    editMessage: unsupported,
    deleteMessage: unsupported,
    addReaction: unsupported,
    removeReaction: unsupported,
    startTyping: async () => {}, // A streamed answer has a status instead.

    parseMessage(raw: v1.Message) {
      const { conversationId, seq, senderId: userId, body } = raw;
      const content = body.case === "content" ? body.value : undefined;
      const pair = /^direct:(.*),(.*)/.exec(conversationId)?.slice(1);
      return new Message({
        ...posted(adapter.encodeThreadId(conversationId), seq),
        formatted: format.parseIncoming(content?.text ?? "").formatted,
        text: content?.text ?? "",
        raw,
        isMention: !!content && (pair ?? content.mentionedUserIds).includes(userName),
        author: { userId, userName: userId, fullName: userId, isBot: "unknown", isMe: userId === userName },
        metadata: { dateSent: new Date(Number(raw.sentAtMs)), edited: raw.editedAtMs > 0 },
        attachments: [],
      });
    },

    async handleWebhook(request, options) {
      try {
        for (const { event } of verifier.events(await request.text(), request.headers)) {
          // The webhook has the messages of all users. The bot gets only those that address it.
          const message = event.case === "messageCreated" ? adapter.parseMessage(event.value) : undefined;
          if (message?.isMention) void bot.processMessage(adapter, message.threadId, message, options);
        }
        return new Response();
      } catch (error) {
        return new Response(null, { status: error instanceof WebhookError ? 401 : 500 });
      }
    },

    async fetchMessages(threadId, { limit: pageSize, cursor: pageToken, direction } = {}) {
      const start = direction === "forward" ? { case: "afterSeq" as const, value: 0n } : undefined;
      const page = await calls.listMessages({ conversationId: conversationOf(threadId), start, pageSize, pageToken });
      const messages = (start ? page.messages : page.messages.reverse()).map(adapter.parseMessage);
      return { messages, nextCursor: page.nextPageToken || undefined };
    },

    async postMessage(threadId, message) {
      const content = { text: format.renderPostable(message), markdown: typeof message !== "string" };
      const { seq } = await calls.sendMessage({ conversationId: conversationOf(threadId), content });
      return posted(threadId, seq);
    },

    async stream(threadId, stream, options) {
      const request = { conversationId: conversationOf(threadId), content: { text: "*No answer.*", markdown: true } };
      const mayStop = (userId: string) => userId === options?.recipientUserId;
      const { sent, stopped } = await streamMessage(calls, request, toChunks(stream), { mayStop });
      if (stopped) await bot.abortTurn(threadId);
      return posted(threadId, sent[0]!.seq);
    },
  };
  return adapter;
}
