// Which text a user gets for which error. Reasons that mean the same to a user share a text.
//
// A reason is the stable name of an error of the cluster or the SDK. Each language has one text for each
// kind, and passes them to `describeErrors`. The error's own message is for developers, and is never shown.
import type { errors } from "./en/errors.ts";

export type ErrorTexts = typeof errors;
type Kind = Exclude<keyof ErrorTexts, "until">;

/** A `CarillonError`, the rejection of a message, or any other error. */
export interface Failure {
  readonly reason?: string;
  readonly code?: string;
  readonly metadata?: Record<string, string>;
  readonly name?: string;
}

/** The reasons of each kind, separated by spaces. `kindOf` finds the three other kinds by rules. */
const REASONS: Record<Exclude<Kind, "unexpected" | "offline" | "fileTooLarge">, string> = {
  invalidId: "INVALID_ID",
  invalidInput: "INVALID_CONTENT INVALID_REACTION INVALID_REQUEST INVALID_ATTRIBUTE",
  tooLong: "TOO_LARGE",
  unsupportedPicture: "UNSUPPORTED_PICTURE",
  fileType: "MEDIA_TYPE_NOT_ALLOWED",
  unreadableFile: "UNREADABLE_FILE",
  signedOut: `USER_ID_REQUIRED CREDENTIAL_MISSING CREDENTIAL_INVALID TOKEN_EXPIRED DEVICE_REMOVED SIGNED_OUT`,
  reload: "CLOSED REPLACED PROTOCOL_ERROR HISTORY_CHANGED STORE_TOO_NEW",
  notAllowed: "NOT_ALLOWED INSUFFICIENT_ROLE NOT_SENDER NOT_A_GROUP PROFILE_FIELD_LOCKED",
  // The text does not tell a user that they are blocked.
  unreachableUser: "BLOCKED_BY_RECIPIENT",
  notAContact: "NOT_A_CONTACT",
  youBlocked: "RECIPIENT_BLOCKED",
  banned: "BANNED",
  accountDeleted: "USER_DELETED",
  cannotJoin: "JOIN_REQUEST_REJECTED",
  againstRules: "REJECTED_BY_FILTER REJECTED_BY_REVIEW",
  muted: "MUTED",
  slowMode: "SLOW_MODE",
  noConversation: "CONVERSATION_NOT_FOUND",
  noMessage: "MESSAGE_NOT_FOUND MESSAGE_DELETED",
  notInList: "USER_NOT_A_CONTACT USER_NOT_A_MEMBER",
  idTaken: "CONVERSATION_EXISTS",
  tooLate: "CHANGE_WINDOW_EXPIRED",
  maybeSent: "RETRY_TOO_OLD",
  alreadySent: "ALREADY_SENDING NOT_SCHEDULED",
  // The SDK repeats a call after a network failure. These three say what became of an earlier attempt.
  alreadyDone: "ALREADY_APPLIED",
  notDone: "ALREADY_REJECTED",
  maybeDone: "IDEMPOTENCY_KEY_EXPIRED",
  otherAgent: "ASSIGNED_TO_ANOTHER_AGENT",
  stillOpen: "SUPPORT_CONVERSATION_OPEN",
  ownerRequired: "OWNER_REQUIRED",
  uploadFailed: "UPLOAD_FAILED MEDIA_NOT_FOUND MEDIA_UNAVAILABLE",
  noFiles: "MEDIA_NOT_CONFIGURED",
  noSearch: "SEARCH_NOT_CONFIGURED ATTRIBUTE_NOT_INDEXED",
  noNotifications: "PUSH_NOT_CONFIGURED SUBSCRIPTION_FAILED INVALID_PUSH_TARGET",
  notSupported: "NOT_SUPPORTED UPGRADE_NOT_FINALIZED INVALID_TIME_ZONE",
  oldMessages: "SEGMENT_LOST COLD_TIER_UNAVAILABLE",
  limit: "QUOTA_REACHED",
  tooFast: "RATE_LIMITED",
  outboxFull: "OUTBOX_FULL",
  storage: "STORE_FAILED",
  busy: `TIMEOUT HELLO_TIMEOUT HEARTBEAT_TIMEOUT DRAINING STANDBY OVERLOADED NO_LEADER FILTERS_UNAVAILABLE
    TOKEN_KEY_PENDING REVIEW_UNAVAILABLE REVIEW_FAILED ROUTING_CHANGED NOT_DELIVERED_YET INTERNAL`,
};
const KINDS = new Map(
  Object.entries(REASONS).flatMap(([kind, all]) => all.split(/\s+/).map(reason => [reason, kind as Kind])),
);

function kindOf({ reason, code, metadata, name }: Failure): Kind {
  if (reason === "TOO_LARGE" && metadata?.limit === "upload_bytes_max") return "fileTooLarge";
  // The browser's own error for a full disk.
  if (name === "QuotaExceededError") return "storage";
  // Each answer of a node has a reason, so none has answered.
  if (!reason && (code === "unavailable" || code === "deadline_exceeded")) return "offline";
  return KINDS.get(reason ?? "") ?? "unexpected";
}

/** Makes the `error` of a language from its texts. */
export function describeErrors(texts: ErrorTexts, locale?: string) {
  return (error: Failure): string => {
    const text = texts[kindOf(error)];
    const until = new Date(Number(error.metadata?.until_ms));
    // A mute, a ban or slow mode may name its end. Without one the time is NaN, which the negation also
    // catches.
    if (!(until.getTime() > Date.now())) return text;
    const isToday = until.toDateString() === new Date().toDateString();
    const style = { dateStyle: isToday ? undefined : "medium", timeStyle: "short" } as const;
    return texts.until(text, until.toLocaleString(locale, style));
  };
}
