// Sends a message with the JavaScript client, and prints it when it arrives on the stream.
// Usage: proxy.mjs ENDPOINT USER TOKEN

import { Chat, text } from "../../node/gateway/src/web/generated/carillon.js";

const [endpoint, user, token] = process.argv.slice(2);
const chat = new Chat({ endpoints: [endpoint], user, token: async () => token });
await chat.call("ListConversations");
await chat.send(`@${user}`, text("through the proxy"));
for await (const { type, data } of chat) {
  if (type !== "message") continue;
  console.log(data.message.content.text);
  chat.close();
}
