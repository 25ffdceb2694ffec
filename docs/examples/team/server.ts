// The app's backend. It decides who a user is, and with the prefix of the id, to which customer they belong.
import { createServer } from "node:http";
import { text } from "node:stream/consumers";
import { TokenSigner } from "@carillon/backend";
import { PEOPLE } from "./people.ts";
import "./seed.ts";

const signer = new TokenSigner({ secret: Buffer.from(process.env.TOKEN_SECRET!, "base64url") });

createServer(async (request, response) => {
  // A real backend takes the person from its own session, and never from the request's body.
  const wanted = await text(request);
  const person = PEOPLE.find(({ id }) => id === wanted);
  if (person) response.end(await signer.mint(person.id));
  else response.writeHead(401).end();
}).listen(Number(process.env.PORT), "127.0.0.1", () => console.log("Acme and Globex are ready."));
