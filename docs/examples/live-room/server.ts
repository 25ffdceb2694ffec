import { createServer } from "node:http";
import { Client, v1 } from "@carillon/backend";

const conversationId = "final";
const client = new Client({ endpoints: [`http://${process.env.CARILLON_ENDPOINTS}`] });
await client.asUser("host").createConversation({
  conversationId,
  name: "The final",
  kind: v1.ConversationKind.ROOM,
  // The default of 1,000 entries would last two seconds after a goal.
  update: { retentionEntries: 50_000 },
});

// The rest plays the crowd. Your app has real people instead.
const FANS = 100;
const SENDS_IN_FLIGHT_MAX = 200;
const TICK_MS = 20;
const NAMES = ["ana", "ben", "chen", "dara", "emil", "farah", "goran"];
const CHEERS = ["What a goal!", "Come on, Reds!", "That was offside", "Best final in years", "What a save"];
let [rate, due, count, inFlight, tickedAtMs] = [2, 8, 0, 0, Date.now()];

async function cheer() {
  const fan = ++count % FANS;
  const content = { text: `${CHEERS[count % CHEERS.length]} (${count})` };
  inFlight++;
  await client
    .asUser(`${NAMES[fan % NAMES.length]}${fan}`)
    .sendMessage({ conversationId, content })
    .catch(error => error.reason === "SLOW_MODE" || console.error(error.message));
  inFlight--;
}

setInterval(() => {
  due += (rate * (Date.now() - tickedAtMs)) / 1_000;
  tickedAtMs = Date.now();
  for (; due >= 1; due--) if (inFlight < SENDS_IN_FLIGHT_MAX) cheer();
}, TICK_MS);

createServer((request, response) => {
  const wanted = /^\/api\/crowd\/(\d{1,3})$/.exec(request.url!)?.[1];
  if (wanted) rate = Number(wanted);
  response.writeHead(wanted ? 204 : 404).end();
}).listen(Number(process.env.PORT), "127.0.0.1", () => console.log("The crowd is in the room."));
