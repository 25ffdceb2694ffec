// Creates three users with a post each. The app needs no backend of its own afterwards.
import { Client, v1 } from "@carillon/backend";

const endpoints = [`http://${process.env.CARILLON_ENDPOINTS}`];
const client = new Client({ endpoints, apiKey: "carillon_development" });
const image = { media: { url: `http://127.0.0.1:${process.env.PAGE_PORT}/sunrise.svg` }, width: 800, height: 340 };
const POSTS = {
  Bob: { text: "New tyres, and 80 km along the coast to try them #bikes" },
  Ann: { text: "First light over the bay #sunrise", attachments: [{ kind: { case: "image" as const, value: image } }] },
  Carol: { text: "For friends only #sunrise" },
};

for (const [name, content] of Object.entries(POSTS)) {
  const userId = name.toLowerCase();
  const conversationId = `posts:${userId}`;
  await client.backend.updateUsers({ users: [{ userId, update: { name } }] });
  await client.asUser(userId).sendMessage({ conversationId, content });
  // Without `replyPermission`, only the author can comment. Carol approves her followers.
  const joinRule = userId === "carol" ? v1.JoinRule.ON_REQUEST : v1.JoinRule.PUBLIC;
  const update = { replyPermission: v1.GroupPermission.EVERYONE, joinRule };
  await client.asUser(userId).updateConversation({ conversationId, update });
}
console.log("Ann, Bob and Carol have posted.");
