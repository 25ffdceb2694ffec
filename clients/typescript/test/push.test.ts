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
import { decrypt } from "../src/push/keys.ts";
import { startCluster } from "./support/cluster.ts";

vi.setConfig({ testTimeout: 120_000 });
const POLL = { timeout: 60_000 };

function keyStorage() {
  let text: string | undefined;
  return {
    get: async () => text,
    set: async (value: string) => (text = value),
    delete: async () => (text = undefined),
  };
}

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
  await nativePush(ann, keys).setPushTarget(target);
  ann.resume();
  await expect.poll(() => targets("ann"), POLL).toBe(1);
  const message = { conversation_id: "@ann", client_message_id: "1", content: { text: "a secret" } };
  await cluster.as("carol")("SendMessage", message);
  await expect.poll(() => payloads.length, POLL).toBeGreaterThan(0);
  const notification = await decryptNotification(payloads[0]!.toString("base64"), keys);
  expect(describeNotification(notification!)).toMatchObject({ title: "carol", body: "a secret" });

  const offline = vi.spyOn(globalThis, "fetch").mockRejectedValue(new Error("no network"));
  expect(await signOut(ann)).toBe(false);
  offline.mockRestore();
  expect(await decryptNotification(payloads[0]!, keys)).toBeUndefined();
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
