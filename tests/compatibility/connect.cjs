// Calls a node with Connect-ES, for test_connect.py. It fails with the first broken promise.
const assert = require("node:assert/strict");
const { randomUUID } = require("node:crypto");
const { once } = require("node:events");
const { readFileSync } = require("node:fs");
const http2 = require("node:http2");
const { createFileRegistry, fromBinary } = require("@bufbuild/protobuf");
const { FileDescriptorSetSchema } = require("@bufbuild/protobuf/wkt");
const { Code, createClient } = require("@connectrpc/connect");
const { compressionGzip, createConnectTransport, createGrpcTransport } = require("@connectrpc/connect-node");

const [scenario, web, grpc, user, token] = process.argv.slice(2);
const headers = token ? { authorization: `Bearer ${token}` } : { "carillon-user": user };
const Chat = createFileRegistry(fromBinary(FileDescriptorSetSchema, readFileSync(0))).getService("carillon.v1.Chat");
const REQUEST_ID = /^1-[0-9a-f]{16}$/;
const ANONYMOUS_CALLS_MAX = 1_024;

async function check(transport, isCompressed) {
  const chat = createClient(Chat, transport);
  const [conversationId, text] = [`@${user}-friend`, randomUUID().repeat(40)];
  let id;
  const options = { headers, onHeader: header => (id = header.get("x-request-id")) };
  const send = text => chat.sendMessage({ conversationId, clientMessageId: randomUUID(), content: { text } }, options);
  await send(text);
  const { messages } = await chat.listMessages({ conversationId }, options);
  assert(messages.some(message => message.body.value?.text === text));
  await chat.getServerInfo({}, options);
  const missing = await chat.listMessages({ conversationId: "nowhere" }, { headers }).catch(error => error);
  assert.equal(missing.code, Code.NotFound);
  assert.match(id, REQUEST_ID);
  assert.match(missing.metadata.get("x-request-id"), REQUEST_ID);
  if (isCompressed) await assert.rejects(send("x".repeat(4 << 20)), /request_bytes_max/);
}

async function calls() {
  for (const sendCompression of [undefined, compressionGzip]) {
    const options = { baseUrl: web, sendCompression, compressMinBytes: 0 };
    for (const httpVersion of ["1.1", "2"]) {
      for (const useBinaryFormat of [false, true]) {
        console.log({ httpVersion, useBinaryFormat, compression: sendCompression?.name });
        await check(createConnectTransport({ ...options, httpVersion, useBinaryFormat }), sendCompression);
      }
    }
    await check(createGrpcTransport({ ...options, baseUrl: grpc }), sendCompression);
  }
  const lost = createClient(Chat, createGrpcTransport({ baseUrl: web }));
  await assert.rejects(lost.getServerInfo({}, { headers }), /web port/);
}

/** A stranger asks for responses, and gives them no window. */
async function unread() {
  const [connections, statuses] = [12, []];
  for (let opened = 0; opened < connections; opened++) {
    const session = http2.connect(web, { settings: { initialWindowSize: 0 } });
    await once(session, "localSettings");
    const responses = Array.from({ length: 100 }, () => once(session.request({ ":path": "/healthz" }), "response"));
    statuses.push(...(await Promise.all(responses)).map(([head]) => head[":status"]));
  }
  assert.equal(statuses.filter(status => status !== 429).length, ANONYMOUS_CALLS_MAX + connections);
  await check(createConnectTransport({ baseUrl: web, httpVersion: "2" }));
}

({ calls, unread })[scenario]().then(() => process.exit());
