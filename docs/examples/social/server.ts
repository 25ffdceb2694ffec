// Creates three users with a post each. The app needs no backend of its own afterwards.
import { Client, v1 } from "@carillon/backend";

const endpoints = [`http://${process.env.CARILLON_ENDPOINTS}`];
const client = new Client({ endpoints, apiKey: "carillon_development" });
const POSTS = { Ann: "First light over the bay #sunrise", Bob: "New tyres #bikes", Carol: "For friends only #sunrise" };

for (const [name, text] of Object.entries(POSTS)) {
  const userId = name.toLowerCase();
  const conversationId = `posts:${userId}`;
  await client.backend.updateUsers({ users: [{ userId, update: { name } }] });
  await client.asUser(userId).sendMessage({ conversationId, content: { text } });
  // Without `replyPermission`, only the author can comment. Carol approves her followers.
  const joinRule = userId === "carol" ? v1.JoinRule.ON_REQUEST : v1.JoinRule.PUBLIC;
  const update = { replyPermission: v1.GroupPermission.EVERYONE, joinRule };
  await client.asUser(userId).updateConversation({ conversationId, update });
}
console.log("Ann, Bob and Carol have posted.");
