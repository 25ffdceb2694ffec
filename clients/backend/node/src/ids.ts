/**
 * The ids that this package checks or generates.
 *
 * An attempt may succeed although its response is lost. The cluster stores one message,
 * conversation or report for each id, so a call sets the id once, before its first attempt.
 */

import { randomUUID } from "node:crypto";
import type { DescMessage } from "@bufbuild/protobuf";
import * as v1 from "./v1.js";

/**
 * The cluster's rule. ',' and '/' are separators, for example in the conversation id
 * direct:alice,bob.
 */
const USER_ID = /^(?:(?![,/])[!-~]){1,128}$/;
/** The field by which the cluster recognises a repeated request. */
const RETRY_ID_FIELDS = new Map<DescMessage, string>([
  [v1.SendMessageRequestSchema, v1.SendMessageRequestSchema.field.clientMessageId.localName],
  [
    v1.ScheduleMessageRequestSchema,
    v1.ScheduleMessageRequestSchema.field.clientMessageId.localName,
  ],
  [
    v1.CreateConversationRequestSchema,
    v1.CreateConversationRequestSchema.field.requestId.localName,
  ],
  [v1.CreateReportRequestSchema, v1.CreateReportRequestSchema.field.requestId.localName],
]);

export function checkUserId(userId: string): string {
  // The pattern alone would accept `undefined` as a name.
  if (typeof userId !== "string" || !USER_ID.test(userId)) {
    throw new TypeError(
      `the user id ${JSON.stringify(userId)} is invalid; ` +
        "use 1 to 128 printable ASCII characters without spaces, ',' and '/'",
    );
  }
  return userId;
}

/** Returns the request, or a copy with a new id if it needs one. */
export function withRetryId<Request extends object>(
  schema: DescMessage,
  request: Request,
): Request {
  const field = RETRY_ID_FIELDS.get(schema);
  if (field === undefined || Reflect.get(request, field)) return request;
  // The caller may use its request for another message, which must get another id.
  return { ...request, [field]: randomUUID() };
}
