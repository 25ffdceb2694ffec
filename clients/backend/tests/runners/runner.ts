// Runs the commands of the tests with the Node.js package. ../runner.py describes them.

import { existsSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout } from "node:timers/promises";
import { fromJson, toJson } from "@bufbuild/protobuf";
import * as carillon from "@carillon/backend";
import { v1 } from "@carillon/backend";

type Command = Record<string, any>;

async function call(command: Command) {
  const { endpoints, api_key: apiKey, ca, timeout_ms: timeoutMs } = command;
  const client = new carillon.Client({ endpoints, apiKey, ca, timeoutMs });
  try {
    const calls = client.withAudit({ reason: command.reason, actor: command.actor });
    const withoutUser = { ...calls.backend, ...calls.moderation };
    const service = "user" in command ? calls.asUser(command.user) : withoutUser;
    const methods = [...v1.Chat.methods, ...v1.Backend.methods, ...v1.Moderation.methods];
    const method = methods.find(({ name }) => name === command.method)!;
    const request = fromJson(method.input, command.request);
    const responses = [];
    for (let i = 0; i < command.times; i++) {
      responses.push(toJson(method.output, await Reflect.get(service, method.localName)(request)));
    }
    return responses;
  } finally {
    client.close();
  }
}

async function stream(command: Command) {
  const { endpoints, api_key: apiKey, ca, timeout_ms: timeoutMs } = command;
  const client = new carillon.Client({ endpoints, apiKey, ca, timeoutMs });
  let onEnd = () => {};
  const ended = new Promise<void>((resolve) => (onEnd = resolve));
  async function* chunks(signal: AbortSignal) {
    try {
      for (const step of command.steps as string[]) {
        if (step === "fail") throw new Error("the model failed");
        while (step === "endless") yield await setTimeout(10, ".");
        if (step.startsWith("status:")) yield { status: step.slice(7) };
        // The last code unit comes alone, also if it is half of a character.
        else if (!step.startsWith("wait:")) yield* [step.slice(0, -1), step.slice(-1)];
        else while (!existsSync(step.slice(5))) await setTimeout(10, undefined, { signal });
      }
    } finally {
      onEnd();
    }
  }
  try {
    const request = fromJson(v1.SendMessageRequestSchema, command.request);
    const options = { mayStop: (id: string) => id === command.stopper };
    const chat = client.asUser(command.user);
    const { sent, stopped } = await carillon.streamMessage(chat, request, chunks, options);
    return { seqs: sent.map(({ seq }) => Number(seq)), stopped };
  } finally {
    await ended;
    client.close();
  }
}

function mint(command: Command) {
  const { private_key: privateKey, key_id: keyId, issuer, audience } = command;
  const secret = command.secret && Buffer.from(command.secret);
  const signer = new carillon.TokenSigner({ privateKey, secret, keyId, issuer, audience });
  return signer.mint(command.user, { lifetimeS: command.lifetime_s, deviceId: command.device_id });
}

function events({ secrets, body, headers }: Command) {
  const found = new carillon.WebhookVerifier(...secrets).events(
    Buffer.from(body, "base64"),
    headers,
  );
  return found.map((event) => toJson(v1.WebhookEventSchema, event));
}

function review({ secrets, body, headers }: Command) {
  const verifier = new carillon.WebhookVerifier(...secrets);
  const { text } = verifier.review(Buffer.from(body, "base64"), new Headers(headers)).content!;
  if (text.startsWith("reject:")) return carillon.rejectMessage(text.replace("reject:", ""));
  if (text.startsWith("replace:"))
    return carillon.replaceContent({ text: text.replace("replace:", "") });
  return carillon.acceptMessage();
}

async function run(command: Command) {
  const operations: Record<string, (command: Command) => unknown> = {
    call,
    stream,
    mint,
    events,
    review,
  };
  try {
    return { ok: await operations[command.op]!(command) };
  } catch (error) {
    const message = String(error);
    if (error instanceof carillon.CarillonError) {
      const { code, reason, metadata, retryable, retryDelayMs = 0 } = error;
      return {
        error: "call",
        message,
        code,
        reason,
        metadata,
        retryable,
        retry_delay_ms: retryDelayMs,
        request_id: error.requestId,
      };
    }
    return { error: error instanceof carillon.WebhookError ? "webhook" : "argument", message };
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  console.log(JSON.stringify(await run(JSON.parse(line))));
}
