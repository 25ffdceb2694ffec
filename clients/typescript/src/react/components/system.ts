// System messages and lists of users in words.
//
// A system message reports a change, such as a new member. The cluster stores facts, and each client words
// them in its own language. The actor is the user who has made the change. There is none if a moderator or
// the backend has.
import type { Deletion, SystemMessage } from "../../contract.ts";
import { useEnvironment } from "./context.tsx";
import { useUserNames } from "./names.ts";
import type { Texts } from "./texts.ts";

/** A list of users names this many, and counts the others. */
const NAMES_MAX = 4;

/** Returns "Alice, Bob and 3 others". */
export function useNameList(userIds: readonly string[]): string {
  const { chat, texts, formats } = useEnvironment();
  const names = useUserNames(chat, userIds.slice(0, NAMES_MAX));
  return formats.list(
    userIds.length > NAMES_MAX ? [...names, texts.others(userIds.length - NAMES_MAX)] : names,
  );
}

/** Returns the sentence for a system message, or "" without one. */
export function useSystemText(system: SystemMessage | undefined, actorId: string): string {
  const { texts } = useEnvironment();
  // Hooks must run in each render, so they come before the returns.
  const userIds = system ? affectedUsers(system) : [];
  const actor = useNameList(system && actorId ? [actorId] : []);
  const users = useNameList(userIds);
  const isOwnChange = userIds.length === 1 && userIds[0] === actorId;
  if (!system) return "";
  // A group that hides its members leaves out all ids.
  const isAboutMembers = system.members_added ?? system.members_removed ?? system.muted;
  if (isAboutMembers && !userIds.length) return texts.changed;
  // Without an actor, only these changes are attributed to a moderator. Other texts get "".
  const moderates = system.members_removed ?? system.muted ?? system.role_changed ?? system.deleted;
  return describe(system, texts, actor || (moderates ? texts.moderator : ""), users, isOwnChange);
}

/** Returns what stands for a deleted message. */
export const deletionText = (deletion: Deletion | undefined, texts: Texts) =>
  deletion?.reason === "MODERATOR"
    ? texts.deletedByModerator
    : deletion?.reason === "UNAVAILABLE"
      ? texts.unavailableMessage
      : texts.deleted;

function affectedUsers(system: SystemMessage): string[] {
  const one = (system.role_changed ?? system.muted)?.member_id ?? system.support_changed?.agent_id;
  if (one) return [one];
  const members = (system.members_added ?? system.members_removed)?.member_ids;
  return members ?? (system.members_invited ?? system.invitations_ended)?.user_ids ?? [];
}

function describe(system: SystemMessage, texts: Texts, actor: string, users: string, isOwnChange: boolean) {
  const { updated, role_changed, muted, support_changed } = system;
  if (system.created) return texts.created(actor);
  if (system.members_added) return isOwnChange ? texts.joined(actor) : texts.added(actor, users);
  if (system.members_removed) return isOwnChange ? texts.left(actor) : texts.removed(actor, users);
  if (system.members_invited) return texts.invited(actor, users);
  if (system.invitations_ended) return texts.invitationsEnded(users);
  if (system.join_requested) return texts.joinRequested(actor);
  if (system.deleted) return texts.groupDeleted(actor);
  if (system.contact_requested) return texts.contactRequested(actor);
  if (system.contact_accepted) return texts.contactAccepted(actor);
  if (updated) {
    const { attributes, ...settings } = updated.update ?? {};
    if (attributes && !Object.keys(settings).length) return texts.attributesChanged(actor, attributes);
    if (settings.allow_preview !== undefined)
      return settings.allow_preview ? texts.previewAllowed(actor) : texts.previewEnded(actor);
    return settings.name ? texts.renamed(actor, settings.name) : texts.updated(actor);
  }
  if (muted) return muted.until_ms ? texts.muted(actor, users) : texts.unmuted(actor, users);
  if (role_changed?.role === "MEMBER_ROLE_OWNER") return texts.madeOwner(actor, users);
  if (role_changed?.role === "MEMBER_ROLE_ADMIN") return texts.madeAdmin(actor, users);
  if (role_changed?.role === "MEMBER_ROLE_MEMBER") return texts.madeMember(actor, users);
  if (support_changed?.state === "SUPPORT_STATE_WAITING") return texts.supportWaiting;
  if (support_changed?.state === "SUPPORT_STATE_OPEN") return texts.supportAssigned(users);
  if (support_changed?.state === "SUPPORT_STATE_CLOSED") return texts.supportClosed(actor);
  // A kind without a text of its own, such as one of a newer release.
  return texts.changed;
}
