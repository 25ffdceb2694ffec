import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { Client } from "@carillon/backend";
import { PRODUCTS, SELLER } from "./products.ts";

const endpoints = [`http://${process.env.CARILLON_ENDPOINTS}`];
const client = new Client({ endpoints, apiKey: "carillon_development" });
// The shop owns each group, so neither the buyer nor the seller can change it.
const shop = client.asUser("shop");

async function buy(buyer: string, productId: string) {
  const product = PRODUCTS.find(({ id }) => id === productId);
  if (!product) throw new Error("the product does not exist");
  const { conversation } = await shop.createConversation({
    requestId: `${product.id}-${buyer}`, // a second click returns the same order
    name: product.name,
    memberIds: [buyer, SELLER],
    update: { attributes: { status: "paid" } },
  });
  return conversation!.conversationId;
}

async function ship(user: string, conversationId: string) {
  if (user !== SELLER) throw new Error("only the seller ships an order");
  const attributes = { status: "shipped" };
  await shop.updateConversation({ conversationId, update: { attributes } });
  // Only a message counts as unread, and notifies the buyer.
  const content = { text: "The order is on its way.", attributes };
  await shop.sendMessage({ conversationId, clientMessageId: "shipped", content });
  return conversationId;
}

const users = ["Shop", "Sam", "Bob"].map(name => ({ userId: name.toLowerCase(), update: { name } }));
await client.backend.updateUsers({ users });

createServer(async (request, response) => {
  try {
    // A real shop takes the user from its own session.
    const { user, id } = (await json(request)) as { user: string; id: string };
    response.end(await (request.url === "/api/ship" ? ship : buy)(user, id));
  } catch (error) {
    response.writeHead(400).end(String(error));
  }
}).listen(Number(process.env.PORT), "127.0.0.1", () => console.log("The shop is open."));
