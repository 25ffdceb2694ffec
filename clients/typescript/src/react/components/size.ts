import type { Conversation } from "../../contract.ts";
import type { Texts } from "./texts.ts";

/** Says how many users a conversation has. The members of a room are only its staff. */
export const describeSize = (
  { kind, member_count = 0, participant_count = 0 }: Conversation,
  texts: Texts,
) =>
  kind === "CONVERSATION_KIND_ROOM"
    ? texts.participantCount(participant_count)
    : texts.memberCount(member_count);
