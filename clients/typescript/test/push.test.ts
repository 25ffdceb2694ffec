// The notifications of React Native, against a real node. clients/web-chat/tests has those of browsers.
import { createPrivateKey, generateKeyPairSync } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { buffer } from "node:stream/consumers";
import { expect, test, vi } from "vitest";
import { openChat } from "../src/index.ts";
import { memoryStore } from "../src/memory.ts";
import { sqliteStore } from "../src/node.ts";
import { decryptNotification, describeNotification, nativePush, signOut } from "../src/push/index.ts";
import { decrypt, keyFileOf } from "../src/push/keys.ts";
import { unlessOutdated } from "../src/push/times.ts";
import { handleNotifications } from "../src/push/worker.ts";
import { startCluster } from "./support/cluster.ts";

vi.setConfig({ testTimeout: 120_000 });
const POLL = { timeout: 60_000 };

function keyStorage() {
  const texts = new Map<string, string>();
  return {
    texts,
    get: async (name: string) => texts.get(name),
    set: async (name: string, text: string) => texts.set(name, text),
    delete: async (name: string) => texts.delete(name),
  };
}

test("outdated payloads and badges are dropped, repetitions are quiet, and the times stay small", async () => {
  let stored = "damaged";
  const [load, save] = [async () => stored, async (text: string) => (stored = text)];
  const receive = (conversation_id: string, created_at_ms: number, seq: number) =>
    unlessOutdated({ conversation_id, created_at_ms, seq, badge: 1 }, load, save);
  for (let count = 0; count < 100; count++) await receive(`group-${count}`, 1, 1);
  expect(stored.length).toBeLessThanOrEqual(2_000);
  expect(await receive("team", 20, 8)).toMatchObject({ badge: 1 });
  expect(await receive("team", 19, 7)).toBeUndefined();
  expect(await receive("team", 21, 8)).toMatchObject({ quiet: true });
  expect(await receive("team", 22, 9)).not.toHaveProperty("quiet");
  expect(await receive("zoo", 19, 1)).toEqual({ conversation_id: "zoo", created_at_ms: 19, seq: 1 });
});

test("after a dismissal, a restarted worker neither rings again nor shows an outdated text", async ({
  onTestFinished,
}) => {
  onTestFinished(() => void vi.unstubAllGlobals());
  const [shown, listeners] = [[] as unknown[], new Map<string, (event: object) => void>()];
  let stored: Response | undefined;
  const cache = {
    match: async () => stored?.clone(),
    put: async (_: string, one: Response) => (stored = one),
  };
  vi.stubGlobal("caches", { open: async () => cache });
  vi.stubGlobal("addEventListener", listeners.set.bind(listeners));
  vi.stubGlobal("registration", {
    getNotifications: async () => [],
    showNotification: async (title: string, { body, silent }: NotificationOptions) =>
      shown.push([title, body, silent]),
  });
  for (const seq of [2, 1, 2, 3]) {
    handleNotifications({ url: () => "/" });
    const json = () => ({ kind: "MESSAGE", sender_id: "ann", text: `no. ${seq}`, seq, created_at_ms: seq });
    await new Promise(waitUntil => listeners.get("push")!({ data: { json }, waitUntil }));
  }
  expect(shown).toEqual([
    ["ann", "no. 2", false],
    ["New message", undefined, true],
    ["ann", "no. 2", true],
    ["ann", "no. 3", false],
  ]);
});

test("the example of RFC 8291 decrypts", async () => {
  const bytes = (text: string) => Buffer.from(text, "base64url");
  const point = bytes(
    "BCVxsr7N_eNgVRqvHtD0zTZsEc6-VV-JvLexhqUzORcxaOzi6-AYWXvTBHm4bjyPjs7Vd8pZGH6SRpkNtoIAiw4",
  );
  const [x, y] = [point.toString("base64url", 1, 33), point.toString("base64url", 33)];
  const jwk = { kty: "EC", crv: "P-256", x, y, d: "q1dXpw3UpT5VOmu_cf_v6ih07Aems3njxI-JWgLcM94" };
  const key = {
    public_key: point.toString("base64"),
    auth_secret: bytes("BTBZMqHH6r4Tts7J_aSIgg").toString("base64"),
    private_key: createPrivateKey({ key: jwk, format: "jwk" })
      .export({ type: "pkcs8", format: "der" })
      .toString("base64"),
  };
  const payload = bytes(
    "DGv6ra1nlYgDCS1FRnbzlwAAEABBBP4z9KsN6nGRTbVYI_c7VJSPQTBtkgcy27mlmlMoZIIgDll6e3vCYLocInmYWAmS6TlzAC8wEqKK6PBru3jl7A_" +
      "yl95bQpu6cVPTpK4Mqgkf1CXztLVBSt2Ks3oZwbuwXPXLWyouBWLVWGNWQexSgSxsj_Qulcy4a-fN",
  );
  expect(await decrypt(new Uint8Array(payload), key)).toBe("When I grow up, I want to be a watermelon");
});

// A test of clients/sdk decrypts the payload of this example with its file.
test("the shared key is a file of the native SDKs", async () => {
  const example = readFileSync(new URL("../../conformance/push-key.json", import.meta.url), "utf8");
  const { key, file } = JSON.parse(example);
  expect(Buffer.from(await keyFileOf(key)).toString("base64")).toBe(file);
});

test("an app that is not active gets notifications, and cannot read them after an offline sign-out", async ({
  onTestFinished,
}) => {
  const payloads: Buffer[] = [];
  const provider = createServer(async (request, response) => {
    payloads.push(await buffer(request));
    response.writeHead(201).end();
  });
  await once(provider.listen(0, "127.0.0.1"), "listening");
  const target = { web_push_url: `http://127.0.0.1:${(provider.address() as AddressInfo).port}/phone` };
  const directory = mkdtempSync(`${tmpdir()}/carillon-push-`);
  const cluster = await startCluster(pushSections(directory));
  onTestFinished(async () => {
    await cluster.stop();
    provider.close().closeAllConnections();
    rmSync(directory, { recursive: true });
  });
  const endpoints = [cluster.endpoint];
  const targets = async (user: string) =>
    ((await cluster.as(user)("ListDevices", {})).devices ?? []).filter(device => device.push_target).length;

  const keys = keyStorage();
  const ann = await openChat({ endpoints, user: "ann", store: sqliteStore(`${directory}/ann.db`) });
  ann.setActive(false);
  // The platform reports its token before the chat is online.
  await ann.suspend();
  const shareKey = vi.fn();
  await nativePush(ann, keys, { shareKey }).setPushTarget(target);
  expect(shareKey.mock.calls).toEqual([[await keyFileOf(JSON.parse(keys.texts.get("carillon-key")!))]]);
  ann.resume();
  await expect.poll(() => targets("ann"), POLL).toBe(1);
  const message = { conversation_id: "@ann", client_message_id: "1", content: { text: "a secret" } };
  await cluster.as("carol")("SendMessage", message);
  await expect.poll(() => payloads.length, POLL).toBeGreaterThan(0);
  const notification = await decryptNotification(payloads[0]!.toString("base64"), keys);
  expect(describeNotification(notification!)).toMatchObject({ title: "carol", body: "a secret" });
  expect(notification!.quiet).toBeFalsy();
  expect(await decryptNotification(payloads[0]!, keys)).toMatchObject({ quiet: true });

  const offline = vi.spyOn(globalThis, "fetch").mockRejectedValue(new Error("no network"));
  expect(await signOut(ann)).toBe(false);
  offline.mockRestore();
  expect(await decryptNotification(payloads[0]!, keys)).toBeUndefined();
  expect([...keys.texts]).toEqual([]);
  expect(shareKey).toHaveBeenLastCalledWith(undefined);
  for (const file of readdirSync(directory))
    expect(readFileSync(`${directory}/${file}`, "latin1")).not.toContain("a secret");

  const bob = await openChat({ endpoints, user: "bob", store: memoryStore() });
  onTestFinished(async () => void (await bob.close()));
  const push = nativePush(bob, keys);
  await push.setPushTarget(target);
  await expect.poll(async () => [await targets("ann"), await targets("bob")], POLL).toEqual([0, 1]);

  // The cluster deletes the target, as after a provider's 410. The app runs on, and connects a day later.
  const { devices = [] } = await cluster.as("bob")("ListDevices", {});
  await cluster.as("bob")("SetPushTarget", { device_id: devices.find(one => one.push_target)!.device_id });
  await bob.suspend();
  const now = Date.now;
  const later = vi.spyOn(Date, "now").mockImplementation(() => now() + 25 * 3_600_000);
  onTestFinished(() => later.mockRestore());
  bob.resume();
  await expect.poll(() => targets("bob"), POLL).toBe(1);
  await push.deletePushTarget();
  await expect.poll(() => targets("bob"), POLL).toBe(0);

  // The node finds the target valid, and only lacks the webhook.
  const unencrypted = push.setPushTarget({ webhook_token: "token", unencrypted: true });
  await expect(unencrypted).rejects.toMatchObject({ reason: "PUSH_NOT_CONFIGURED" });
  expect([...keys.texts]).toEqual([]);
});

/** The configuration of Web Push with a new key, for a provider on this machine. */
function pushSections(directory: string) {
  const { privateKey } = generateKeyPairSync("ec", { namedCurve: "P-256" });
  writeFileSync(`${directory}/vapid.pem`, privateKey.export({ type: "pkcs8", format: "pem" }));
  return `[push]
delay = "100ms"
allowed_private_hosts = ["127.0.0.1"]
[push.web]
key_file = "${directory}/vapid.pem"
subject = "mailto:tests@example.com"
`;
}
