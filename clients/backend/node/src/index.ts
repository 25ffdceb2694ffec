/** Calls, user tokens and webhooks for application backends of Carillon. See docs/backend/nodejs.md. */

export { Code } from "@connectrpc/connect";
export { Client, type ClientOptions, type BackendCalls, type ChatCalls } from "./client.js";
export type { Audit, Calls, ModerationCalls } from "./client.js";
export { CarillonError } from "./errors.js";
export { streamMessage, type Chunk, type Streamed, type StreamOptions } from "./streaming.js";
export { TokenSigner, type SignerOptions, type TokenOptions } from "./tokens.js";
export * as v1 from "./v1.js";
export { WebhookError, WebhookVerifier, type WebhookHeaders } from "./webhooks.js";
export { acceptMessage, rejectMessage, replaceContent } from "./webhooks.js";
