// The props of the dialogs and panels. They are apart from their components, whose code loads on first use. A
// `seq` is a message's position in its conversation.
import type { ReactNode } from "react";
import type { TimelineItem } from "../../../api.ts";
import type { ReportSubject } from "../../../moderation.ts";
import type { Closable } from "../overlays.tsx";

export interface ConversationProps {
  /** The conversation's id. `@bob` is the direct one with bob. */
  id: string;
}

export interface SelectProps {
  /** Called with the conversation that the user wants to open, and for a message with its `seq`. */
  onSelect: (id: string, seq?: number) => void;
}

export interface PeoplePickerProps {
  /** The ids of the picked users. Without it, the user picks one person. */
  selected?: readonly string[];
  onChange: (userIds: string[]) => void;
  /** The ids of users to leave out. The own user is always left out. */
  excluded?: readonly string[];
}

export interface InviteLinkProps extends ConversationProps {
  /** The address of the page that opens links with `JoinDialog`. Default: this page, without its query. */
  pageUrl?: string;
}

export interface DetailsDialogProps extends InviteLinkProps, SelectProps, Closable {
  /** Called when the user has left or deleted the group. */
  onLeft?: () => void;
}

export interface JoinDialogProps extends ConversationProps, SelectProps, Closable {
  /** The code from `parseInviteLink`. */
  inviteCode: string;
}

export interface PinsDialogProps extends ConversationProps, Closable {
  /** Called with the message that the user wants to see. */
  onSelect?: (seq: number) => void;
}

export interface ForwardDialogProps extends Closable {
  items: readonly TimelineItem[];
}

export interface MessageInfoDialogProps extends Closable {
  conversationId: string;
  item: TimelineItem;
}

export interface ScheduleDialogProps extends Closable {
  /** Schedules the message. The dialog then closes, or shows the error. */
  onSchedule: (atMs: number) => Promise<unknown>;
}

export interface ScheduledDialogProps extends Closable {
  /** The conversation. Default: all. */
  id?: string;
}

export interface ReportDialogProps extends Closable {
  subject: ReportSubject;
}

export interface SettingsDialogProps extends Closable {
  /** Your app's own settings. They follow the profile. */
  children?: ReactNode;
}

export interface SearchResultsProps extends SelectProps {
  query: string;
  /** Searches only this conversation. */
  conversationId?: string;
  /** Your own suggestions, in place of the conversations whose names match. */
  suggestions?: ReactNode;
}
