// Gives both customers their people, their channels and a morning's messages.
import { Client, v1 } from "@carillon/backend";
import { PEOPLE } from "./people.ts";

const endpoints = [`http://${process.env.CARILLON_ENDPOINTS}`];
const client = new Client({ endpoints, apiKey: "carillon_development" });
const users = PEOPLE.map(({ id, name, role }) => ({ userId: id, update: { name, status: { text: role } } }));
await client.backend.updateUsers({ users });
const [ann, bob, carla, dev, mia, eve, finn] = PEOPLE.map(({ id }) => id);

const PRIVATE = { historyVisibility: v1.HistoryVisibility.FROM_START };
const PUBLIC = { ...PRIVATE, joinRule: v1.JoinRule.PUBLIC };
const WITH_PREVIEW = { ...PUBLIC, allowPreview: true };

/** Creates a group that its first member owns. The group "acme.general" has the name "general". */
async function channel(conversationId: string, update: typeof PRIVATE, [owner, ...memberIds]: string[]) {
  const name = conversationId.split(".")[1];
  await client.asUser(owner).createConversation({ requestId: name, conversationId, name, memberIds, update });
}

/** Sends a message, in which "@Ann Lee" mentions Ann. Returns its position. */
async function say(sender: string, conversationId: string, text: string) {
  const mentioned = PEOPLE.filter(({ name }) => text.includes(`@${name}`));
  const styles = mentioned.map(({ id, name }) => ({
    start: text.indexOf(`@${name}`),
    length: name.length + 1,
    style: { case: "userId" as const, value: id },
  }));
  const content = { text, styles, mentionedUserIds: mentioned.map(({ id }) => id) };
  return (await client.asUser(sender).sendMessage({ conversationId, content })).seq;
}

await channel("acme.general", PUBLIC, [ann, bob, carla, dev, mia]);
await channel("acme.engineering", PUBLIC, [bob, ann, dev]);
await channel("acme.random", PUBLIC, [dev, ann, bob, carla, mia]);
await channel("acme.design", WITH_PREVIEW, [carla, dev]);
await channel("acme.support", PUBLIC, [mia, bob]);
await channel("acme.hiring", PRIVATE, [ann, carla]);
await channel("globex.general", PUBLIC, [eve, finn]);

await say(mia, "acme.general", "Good morning! Northwind has renewed for two years. They love the new reports.");
const plan = await say(ann, "acme.general", "Version 2.4 ships on Thursday. Is anything still in the way?");
const thread = `thread:${plan},acme.general`;
await say(bob, thread, "The database migration is done. It took four minutes on staging.");
await say(dev, thread, "Both app stores have approved the build.");
await say(carla, thread, "The screenshots for the release notes follow after lunch.");
const news = await say(carla, "acme.general", "The new sign-up is live. It has three steps, not seven.");
for (const user of [ann, bob, dev, mia]) {
  await client.asUser(user).addReaction({ conversationId: "acme.general", seq: news, reaction: "🎉" });
}
await say(bob, "acme.general", "Nice work, @Carla Ruiz. Twice as many people finish it since yesterday.");
await say(dev, "acme.general", "I will show offline mode at Friday's demo. Bring your phones!");
await say(mia, "acme.general", "Customers ask for that every week!");
await say(bob, "acme.engineering", "@Ann Lee may we move the billing update to next week?");
await say(dev, "acme.random", "Ramen at noon, anyone?");
await say(carla, "acme.design", "The dark theme is ready for review.");
await say(mia, "acme.support", "The queue is empty, for the first time this year.");
await say(ann, "acme.hiring", "Two interviews for the designer role on Monday.");
await say(ann, `@${carla}`, "Thanks for the quick review!");
await say(mia, `@${ann}`, "I have sent you the notes from the Northwind call.");
await say(bob, `@${ann}`, "Do you have ten minutes for the roadmap today?");
await say(finn, "globex.general", "The offer for Initech is signed.");
client.close();
