// One user sends numbers to another with the JavaScript client, while nodes fail. Usage: talk.mjs
// COUNT ENDPOINT... Prints "begun" after the first messages, and then the result, each as a line of
// JSON.

import { setTimeout as pause } from "node:timers/promises";

import { Chat, direct, text } from "../../node/gateway/src/web/generated/carillon.js";

const TIMEOUT_MS = 60_000, PACE_MS = 5;
setTimeout(() => process.exit(1), TIMEOUT_MS).unref();

const [count, ...endpoints] = process.argv.slice(2);
const [from, to] = ["from", "to"].map(name => `${name}-${process.pid}`);
const [speaker, listener] = [from, to].map(user => new Chat({ endpoints, user, preferFirst: true }));
const say = told => console.log(JSON.stringify(told));

async function speak() {
  const answers = [];
  for (let number = 0; number < count; number++) {
    answers.push(speaker.send(direct(from, to), text(String(number))));
    await pause(PACE_MS);
    if (number === Math.floor(count / 4)) say("begun");
  }
  return Promise.all(answers);
}

async function listen() {
  const heard = [];
  let streams = 0;
  for await (const { type, data } of listener) {
    if (type === "connected") streams++;
    if (type === "message" && heard.push(Number(data.message.content.text)) >= count) return { heard, streams };
  }
}

const [stored, { heard, streams }] = await Promise.all([speak(), listen()]);
say({ seqs: stored.map(one => one.seq), heard, streams });
speaker.close();
listener.close();
