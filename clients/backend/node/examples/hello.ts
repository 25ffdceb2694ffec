import { Client } from "@carillon/backend";

const client = new Client({ endpoints: process.argv.slice(2) });
const hello = { conversationId: "@alice", content: { text: "Hello from Node.js!" } };
console.log((await client.asUser("acme").sendMessage(hello)).seq);
client.close();
