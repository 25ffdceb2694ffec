// The dialogs and panels. They share one chunk, which loads when the first of them is rendered.
//
// This keeps them out of an app's first bundle. Each export is a stand-in for the component of the same name
// in ./screens, and has its props.
import type { ComponentType } from "react";
import { deferred } from "./deferred.tsx";
import type * as Screens from "./screens/index.ts";

export type * from "./screens/props.ts";

function screen<Name extends keyof typeof Screens>(name: Name) {
  type Props = Parameters<(typeof Screens)[Name]> extends [infer First extends object] ? First : {};
  return deferred(async () => (await import("./screens/index.ts"))[name] as ComponentType<Props>);
}

/** Finds people among contacts, conversations and searchable users, or by their id. */
export const PeoplePicker = screen("PeoplePicker");
/** Opens a direct conversation, creates a group or a channel, or joins a public one. */
export const NewChatDialog = screen("NewChatDialog");
/** Everything about one conversation that the user may see or change. */
export const DetailsDialog = screen("DetailsDialog");
/** The members of a group, with the roles, mutes and removals that the user may apply. */
export const MemberList = screen("MemberList");
/** Creates, copies and revokes a group's invite link. */
export const InviteLink = screen("InviteLink");
/** The users who have asked to join a group. It is empty without any. */
export const JoinRequestList = screen("JoinRequestList");
/** The invitations that the user has received. It is empty without any. */
export const InvitationList = screen("InvitationList");
/** Accepts or declines the invitation to one group. */
export const InvitationBar = screen("InvitationBar");
/** Names a public group that the user has not joined, and joins it. */
export const JoinBar = screen("JoinBar");
/** Stands in for the messages of a public group that only its members can read. */
export const GroupCard = screen("GroupCard");
/** Asks whether to join the group of an invite link. */
export const JoinDialog = screen("JoinDialog");
/** Contacts, contact requests and blocked users. */
export const ContactsDialog = screen("ContactsDialog");
/** The pinned messages of a conversation. */
export const PinsDialog = screen("PinsDialog");
/** Forwards messages to the conversations that the user picks. */
export const ForwardDialog = screen("ForwardDialog");
/** Who has reacted to a message, and who has read it. */
export const MessageInfoDialog = screen("MessageInfoDialog");
/** Asks for the time at which to send a message. */
export const ScheduleDialog = screen("ScheduleDialog");
/** Lists and cancels scheduled messages. */
export const ScheduledDialog = screen("ScheduledDialog");
/** Asks for a reason, and reports messages, a user or a conversation. */
export const ReportDialog = screen("ReportDialog");
/** The user's profile, privacy settings and devices. */
export const SettingsDialog = screen("SettingsDialog");
/** The user's devices. All but this one can be removed. */
export const DeviceList = screen("DeviceList");
/** The conversations and messages that match a query. Each message names its conversation. */
export const SearchResults = screen("SearchResults");
/** Who a user is: the name, the id and the status. */
export const ProfileDialog = screen("ProfileDialog");
/** Lets the customer rate a support conversation. It is empty until the conversation is closed. */
export const SupportRating = screen("SupportRating");
