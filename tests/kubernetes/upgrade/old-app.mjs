// An app with an older TypeScript SDK, for operator/baseline.rs: node old-app.mjs SDK_SOURCE_DIRECTORY
// Ann writes to Bob all the time. Each line of the input is a command in JSON, and gets a line that begins with "ok".
// A failure ends the process. Node.js runs the SDK's sources as they are, so nothing is built.
import { deepStrictEqual, ok } from "node:assert";
import dns from "node:dns";
import { createInterface } from "node:readline";
import { setDefaultCACertificates } from "node:tls";

const { openChat } = await import(`${process.argv[2]}/index.ts`);
const { sqliteStore } = await import(`${process.argv[2]}/node.ts`);

const SEND_INTERVAL_MS = 3_000;
const WAIT_LIMIT_MS = 120_000;
/** A timeline keeps the messages of hours. */
const WINDOW_ITEMS_MAX = 10_000;

let ann, bob, outgoing, incoming, list, writer;
const sent = [];

/** Waits for a snapshot of a view that passes a check, and returns it. */
function until(view, what, isReached) {
  const { promise, resolve, reject } = Promise.withResolvers();
  const fail = () => reject(new Error(`waited in vain for ${what}: ${JSON.stringify(view.getSnapshot())}`));
  const look = snapshot => isReached(snapshot) && resolve(snapshot);
  const [timer, unsubscribe] = [setTimeout(fail, WAIT_LIMIT_MS), view.subscribe(look)];
  look(view.getSnapshot());
  return promise.finally(() => (clearTimeout(timer), unsubscribe()));
}

const texts = ({ items }) => items.filter(item => item.kind === "content").map(item => item.text);

function write() {
  const text = `message ${sent.length}`;
  sent.push(text);
  return outgoing.send(text);
}

async function start({ users, token, endpoint, ip, ca }) {
  // The certificates have the name of the Service, which only Pods can resolve.
  const { lookup } = dns;
  dns.lookup = (_, ...rest) => lookup(ip, ...rest);
  setDefaultCACertificates([ca]);
  const open = user =>
    openChat({
      endpoints: [endpoint],
      user,
      token: () => token,
      store: sqliteStore(":memory:"),
      limits: { windowItemsMax: WINDOW_ITEMS_MAX },
      onError(error) {
        console.error(error);
        process.exit(1);
      },
    });
  [ann, bob] = await Promise.all(users.map(open));
  [outgoing, incoming] = [ann.timeline(`@${bob.user}`), bob.timeline(`@${ann.user}`)];
  list = bob.conversations();
  writer = setInterval(write, SEND_INTERVAL_MS);
  return check();
}

async function check() {
  await write();
  const expected = [...sent];
  const shown = await until(incoming, expected.at(-1), snapshot => texts(snapshot).includes(expected.at(-1)));
  deepStrictEqual(texts(shown).slice(0, expected.length), expected);
  return `Bob has ${expected.length} messages`;
}

async function read_all({ threads, reply }) {
  clearInterval(writer);
  await check();
  const hasUnread = (rows, id) => rows.some(row => row.id === id && row.unread === 1);
  const { rows, badge } = await until(list, "the threads", ({ rows }) => threads.every(id => hasUnread(rows, id)));
  ok(badge >= threads.length, `the badge is ${badge}`);
  for (const { id } of rows) {
    const timeline = id === incoming.id ? incoming : bob.timeline(id);
    const shown = await until(timeline, `the messages of ${id}`, one => !one.loading && texts(one).length > 0);
    if (threads.includes(id)) deepStrictEqual([texts(shown), shown.error], [[reply], undefined]);
    await timeline.markRead();
  }
  await until(list, "badge 0", ({ badge, unreadTotal }) => badge + unreadTotal === 0);
  // The list shows a read mark before the cluster has it.
  const deadline = Date.now() + WAIT_LIMIT_MS;
  while ((await bob.call("ListConversations", {})).badge) {
    ok(Date.now() < deadline, "the cluster's badge is not 0");
    await new Promise(resolve => setTimeout(resolve, 200));
  }
  return `Bob has read ${rows.length} rows, from badge ${badge} to 0`;
}

for await (const line of createInterface({ input: process.stdin })) {
  const command = JSON.parse(line);
  console.log(`ok: ${await { start, check, read_all }[command.op](command)}`);
}
process.exit();
