// Decides what a user may do. It follows node/core/src/groups/permissions.rs, and a test compares it with a node.
//
// The function is pure, and components use it to show only the controls that work. The kinds of
// conversations:
// - Groups, channels, rooms and support teams have roles. The rank is 0 for a member, 1 for an admin, 2 for
//   the owner.
// - Users take part in a room by opening it. Only those who were added have a membership, with a
//   `joined_seq`.
// - Only the backend writes to a broadcast, and only the author to `posts:<author>`.
// - A thread has the replies to one message, and follows the rules of that message's conversation, its
//   parent.
import type { TimelineItem } from "../api.ts";
import type { Content, Conversation, GroupPermission, Member, MemberRole } from "../contract.ts";
import { reservableAttribute, type Reservable } from "./reservations.ts";

/** The default of `clients.message_change_window`, for nodes that do not report it. */
const CHANGE_WINDOW_MS = 86_400_000;
const RANKS: Partial<Record<MemberRole, number>> = { MEMBER_ROLE_ADMIN: 1, MEMBER_ROLE_OWNER: 2 };

/** What the cluster has reported about a user and a conversation. */
export interface PermissionFacts {
  user: string;
  /** Unset until it is known. */
  conversation?: Conversation;
  /** A public group that the user has not joined, as the cluster shows it to that user. */
  preview?: Conversation;
  /** The user's membership, or participation in a room. Unset if the user has none. */
  member?: Member;
  /** The roles of the owner and the admins, by user id. */
  roles?: Record<string, MemberRole>;
  /** Whether the user blocks the other user of a direct conversation. */
  isBlocked?: boolean;
  /** Whether a message would begin the user's posts, or a direct conversation with another user. */
  isNew?: boolean;
  /** Whether the cluster has the feature `threads`. */
  hasThreads?: boolean;
  /** Whether the permissions are those in a thread. The other facts are then about its parent. */
  isThread?: boolean;
  /** What only the application backend may do. */
  reserved?: readonly Reservable[];
  /** How long a sender may edit and delete a message. */
  changeWindowMs?: number;
  /** The time by the cluster's clock. */
  nowMs: number;
}

type MessageFacts = Pick<TimelineItem, "seq" | "kind" | "sender" | "sentAtMs"> & {
  content?: Content;
  thread?: TimelineItem["thread"];
};

/** What a user may do in a conversation. The cluster still decides: a change may be in flight. */
export interface Permissions {
  /** False until the conversation is known. The user may then write, react, and change their own messages. */
  readonly known: boolean;
  readonly role: MemberRole | undefined;
  /** Also to schedule messages. */
  readonly send: boolean;
  /** Why the user may not send. */
  readonly sendDenied?: "not_member" | "invited" | "read_only" | "muted" | "blocked" | "reserved";
  /** The group, if it is public and the user has not joined it. With `allow_preview`, `openPreview` reads it. */
  readonly preview?: Conversation;
  readonly mutedUntilMs?: number;
  readonly mentionAll: boolean;
  readonly skipSlowMode: boolean;
  readonly listMembers: boolean;
  /** Also to list invitations, and to decide about join requests. */
  readonly addMembers: boolean;
  /** Also to create and delete the invite code. */
  readonly changeSettings: boolean;
  readonly changeRoles: boolean;
  readonly deleteConversation: boolean;
  /** In a thread: to stop following it. */
  readonly leave: boolean;
  /** To follow this thread, with `joinConversation`. */
  readonly follow: boolean;
  /** Whether the replies in threads are comments: the parent is a channel, or has posts. */
  readonly hasComments: boolean;
  message(item: MessageFacts): MessagePermissions;
  member(member: Pick<Member, "user_id" | "role">): MemberPermissions;
}

export type MessagePermissions = Record<
  | "reply"
  | "replyInThread"
  | "repost"
  | "react"
  | "unreact"
  | "edit"
  | "delete"
  | "pin"
  | "forward"
  | "report"
  | "hide"
  | "listReactions"
  | "listReaders",
  boolean
>;
export type MemberPermissions = Record<"remove" | "mute" | "changeRole", boolean>;

const rankOf = (role?: MemberRole) => (role && RANKS[role]) || 0;

/** What a user may do in a conversation, to its messages and to its members. */
export function permissionsOf(facts: PermissionFacts): Permissions {
  const { user, conversation, member, roles, isBlocked, changeWindowMs = CHANGE_WINDOW_MS, nowMs } = facts;
  const { hasThreads = false, isThread = false, preview } = facts;
  const is = (...kinds: string[]) => kinds.some(kind => conversation?.kind === `CONVERSATION_KIND_${kind}`);
  /** Whether the action is open to users. A closed app reserves some for its backend. */
  const can = (action?: Reservable) => !facts.reserved?.some(reserved => reserved === action);

  // Who the user is in this conversation.
  const known = Boolean(conversation);
  // Until the facts arrive, the user counts as a member, so that the composer works offline.
  const isMember = !known || Boolean(member);
  const isGroup = Boolean(member) && is("GROUP", "CHANNEL", "ROOM", "SUPPORT_TEAM");
  const rank = rankOf(member?.role);
  const isAdmin = isGroup && rank > 0;
  const isOwner = isGroup && !isThread && member?.role === "MEMBER_ROLE_OWNER";
  /** Whether the user passes a rule of the group, which admits all members, only admins, or none. */
  const allows = (rule?: GroupPermission) =>
    isMember && rule !== "GROUP_PERMISSION_NOBODY" && (rank > 0 || rule !== "GROUP_PERMISSION_ADMINS");
  const mutedUntilMs = (member?.muted_until_ms ?? 0) > nowMs ? member!.muted_until_ms : undefined;
  /** Settings, roles, mutes and additions. A thread has none, and a muted admin may only remove and delete. */
  const canManage = (call: Reservable) => can(call) && !isThread && !mutedUntilMs;

  /**
   * A reply in a thread follows `reply_permission` if the conversation has one, else the rule for messages.
   */
  function whyNotSend(isReply: boolean): Permissions["sendDenied"] {
    if (!isMember) return conversation?.inviter_id ? "invited" : "not_member";
    if (isBlocked) return "blocked";
    if (mutedUntilMs) return "muted";

    const isReader = is("BROADCAST") || (is("POSTS") && conversation?.conversation_id !== `posts:${user}`);
    // The cluster sets `reply_permission` for each kind with threads. So readers can comment on posts.
    const replyRule = isReply ? conversation?.reply_permission : undefined;
    if (replyRule ? !allows(replyRule) : isReader || !allows(conversation?.send_permission))
      return "read_only";

    // A reserved kind means that only the backend may begin a conversation of that kind. Reserved threads
    // take no replies at all.
    if (isReply && !can("CONVERSATION_KIND_THREAD")) return "reserved";
    if (!can("SendMessage") || (facts.isNew && !can(conversation?.kind))) return "reserved";
  }

  // The rights that several of the results below depend on.
  const sendDenied = whyNotSend(isThread);
  const send = !sendDenied;
  const mayReply =
    hasThreads && !isThread && is("GROUP", "CHANNEL", "SUPPORT_TEAM", "DIRECT", "POSTS") && !whyNotSend(true);
  const isOnPost = isThread && is("POSTS");
  // A broadcast has no members, and the thread of a post offers no list of them.
  const listMembers = known && !is("BROADCAST") && !isOnPost && allows(conversation?.list_members_permission);
  /** Annotations are reactions and pins. They do not need the permission to send. */
  const mayAnnotate = isMember && !mutedUntilMs && !isBlocked && !is("BROADCAST");
  const mayPin = mayAnnotate && can("PinMessage") && can("UnpinMessage");
  const hasReadPositions = known && isMember && (isThread || !is("ROOM", "BROADCAST", "POSTS"));

  return {
    known,
    role: member?.role,
    send,
    sendDenied,
    preview,
    mutedUntilMs,
    mentionAll: send && isGroup && allows(conversation?.mention_all_permission),
    skipSlowMode: isAdmin,

    listMembers: listMembers && can("ListMembers"),
    // The response tells who is a member already, so adding needs the permission to list.
    addMembers:
      canManage("AddMembers") && isGroup && listMembers && allows(conversation?.add_members_permission),
    changeSettings: canManage("UpdateConversation") && isAdmin,
    changeRoles: canManage("UpdateMember") && isOwner,
    deleteConversation: can("DeleteConversation") && isOwner,

    // The participants of a room have no membership to end. The owner of a large group must first transfer
    // the ownership, unless no other member remains.
    leave:
      can("RemoveMembers") &&
      (isGroup || (isThread && isMember)) &&
      (!is("ROOM") || Boolean(member?.joined_seq)) &&
      !(isOwner && conversation?.large && conversation.member_count! > 1),
    follow: can("JoinConversation") && isThread && isMember,
    hasComments: is("CHANNEL", "POSTS"),

    message({ seq, kind, sender, sentAtMs, content, thread }) {
      const isSent = Boolean(seq) && kind === "content";
      const isOwn = sender === user;
      const mayChange = isSent && isMember && isOwn && nowMs - sentAtMs <= changeWindowMs;
      // Users can always delete their own comments on a post, also after its author has blocked them.
      const isOwnComment = isSent && isOwn && isOnPost;
      const react = can("AddReaction") && can("DeleteReaction") && isSent && mayAnnotate;
      const attributes = Object.keys(content?.attributes ?? {}).map(reservableAttribute);

      return {
        reply: isSent && send,
        // A thread outlives its root, so a deleted message that has a thread still takes replies.
        replyInThread: mayReply && (isSent || Boolean(thread)),
        repost: hasThreads && can("SendMessage") && isSent && is("POSTS") && !isThread,

        react,
        // A cluster with threads lets users remove their own reactions, also where they may no longer add
        // any.
        unreact: react || (hasThreads && can("DeleteReaction") && isSent && !preview),

        // A message with a reserved attribute belongs to the backend.
        edit: can("EditMessage") && mayChange && send && attributes.every(can),
        // Admins delete their own messages at any time, and those of members with a lower rank.
        delete:
          can("DeleteMessage") &&
          (mayChange || isOwnComment || (isSent && rank > (isOwn ? 0 : rankOf(roles?.[sender])))),

        pin: mayPin && isSent && (rank > 0 || is("DIRECT", "SUPPORT")),
        forward: can("SendMessage") && isSent && !preview,
        report: can("CreateReport") && isSent && !isOwn && Boolean(sender),
        hide: can("HideMessages") && Boolean(seq) && hasReadPositions,
        listReactions: can("ListReactions") && isSent && listMembers,
        listReaders: can("ListReceipts") && isSent && listMembers && hasReadPositions,
      };
    },

    member({ user_id, role }) {
      const isOther = user_id !== user;
      const outranks = isAdmin && isOther && rank > rankOf(role);
      return {
        remove: can("RemoveMembers") && outranks,
        mute: canManage("UpdateMember") && outranks,
        changeRole: canManage("UpdateMember") && isOwner && isOther,
      };
    },
  };
}
