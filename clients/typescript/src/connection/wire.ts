// What calls and streams share: URLs, JSON and timeouts.
import type { Content, NodeAddress } from "../contract.ts";

/** How long one node may take for a response or a welcome. Also the timeout of `token`. */
export const ATTEMPT_MS = 3_000;
/** The slowest uplink that a request must pass, 64 kbit/s, and the time that the largest frame needs on it. */
const UPLINK_BYTES_PER_S = 8_000;
const UPLOAD_MS_MAX = 16_000;

export const areEndpoints = (urls: string[]) => urls.length && urls.every(url => /^https?:\/\//i.test(url));

/** The URL of a call. It keeps the path of the endpoint, which a proxy may need. */
export const urlOf = (endpoint: string, method: string) =>
  new URL("carillon.v1.Chat/" + method, String(endpoint).replace(/\/?$/, "/"));

/** The endpoint of a node, if it has one. It has the scheme of `endpoint`, so no node can turn TLS off. */
export const urlOfNode = (node: NodeAddress | undefined, endpoint: string) =>
  node?.web_address && String(endpoint).replace(/\/.*/, "//" + node.web_address);

/** JSON, in which half of a surrogate pair is replaced by U+FFFD: nodes reject it. */
export const toJson = (value: object) =>
  JSON.stringify(value, (_, part) => (typeof part === "string" ? part.toWellFormed() : part));

export const sizeOf = (value: object) => new TextEncoder().encode(toJson(value)).length;

/**
 * The time to add to the timeouts of a request of this size. A page cannot see a request leave the device, so
 * it assumes the slowest uplink. Only whole seconds count, so a small request gets no extra time.
 */
export const uploadMs = (bytes: number) =>
  Math.min(UPLOAD_MS_MAX, Math.floor(bytes / UPLINK_BYTES_PER_S) * 1_000);

/** The type of an upload. Nodes reject parameters such as `codecs=vp8,opus`, and use only `charset=utf-8`. */
export const mimeTypeOf = (file: { type?: string }) =>
  file.type?.replace(/;(?! ?charset=utf-8$).*/i, "") || "application/octet-stream";

/** The parts of a request that can reply to a message. */
export type Reply = { conversation_id?: string; content?: Content; draft?: Content };

/**
 * A copy of a request whose content or draft replies to no message. After a restore from a backup, the
 * position in `reply_to_seq` may name another message.
 */
export function withoutReply<Request extends Reply>(request: Request): Request {
  const part = request.draft ? "draft" : "content";
  return { ...request, [part]: { ...request[part], reply_to_seq: undefined } };
}
