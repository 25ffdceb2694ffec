import { readFileSync } from "node:fs";
import { Client, TokenSigner } from "@carillon/backend";

const endpoints = process.env.CARILLON_ENDPOINTS!.split(",");
const client = new Client({
  endpoints,
  apiKey: process.env.CARILLON_API_KEY,
  ca: readFileSync("ca.pem"),
});
await client.backend.updateUsers({ users: [{ userId: "acme", update: { name: "Acme" } }] });
const content = { text: "Welcome from Node.js!" };
await client.asUser("acme").sendMessage({ conversationId: "@alice", content });
client.close();
const signer = new TokenSigner({ privateKey: readFileSync("token-key.pem"), keyId: "key-1" });
console.log(await signer.mint("alice")); // for Alice's app
