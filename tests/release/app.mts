// An app that uses only the packed SDKs: Alice sends a message, and Bob receives it.
// Usage: node app.mts ENDPOINT SECRET-FILE
import { readFileSync } from "node:fs";
import { TokenSigner } from "@carillon/backend";
import { openChat } from "@carillon/client";
import { sqliteStore } from "@carillon/client/node";

const [endpoint, secretFile] = process.argv.slice(2);
const signer = new TokenSigner({ secret: readFileSync(secretFile) });
const open = (user: string) =>
  openChat({ endpoints: [endpoint], user, token: () => signer.mint(user), store: sqliteStore(`${user}.db`) });
const [alice, bob] = await Promise.all([open("alice"), open("bob")]);

const received = new Promise<string>(resolve =>
  bob.timeline("@alice").subscribe(({ items }) => items[0] && resolve(items[0].text)),
);
await alice.timeline("@bob").send("Hello, Bob!");
console.log(await received);
await Promise.all([alice.close(), bob.close()]);
