import { useState, type ReactNode } from "react";
import { useChat } from "../components/context.tsx";
import { otherUser } from "../components/direct.ts";
import { useUnnamedTitle } from "../components/group.ts";
import { IconButton, ICONS } from "../components/icons.tsx";
import { useDistinctName } from "../components/names.ts";
import { DetailsDialog, PinsDialog } from "../components/screens.tsx";
import { describeSize } from "../components/size.ts";
import { useConversation } from "../messenger.ts";
import { usePermissions } from "../permissions.ts";
import { useProfile, type LiveTimeline } from "../views.ts";
import { ChannelSymbol, PersonSymbol } from "./symbols.tsx";
import { useTeamTexts } from "./texts.ts";

/** The bar above a conversation or a view. Its button to the sidebar shows only in a narrow `TeamChat`. */
export function Bar({ onBack, children }: { onBack(): void; children: ReactNode }) {
  const label = useTeamTexts().toSidebar;
  return (
    <div className="carillon-team-bar">
      <IconButton
        className="carillon-team-back"
        path={ICONS.previous}
        directed
        label={label}
        onClick={() => onBack()}
      />
      {children}
    </div>
  );
}

export interface TeamHeaderProps {
  /** The first argument of `renderHeader`. */
  timeline: LiveTimeline;
  /** Called with the conversation and the message to show, or without them to close the conversation. */
  onSelect: (id?: string, seq?: number) => void;
}

/** The name of a channel or a person, with the buttons for the pinned messages and the details. */
export function TeamHeader({ timeline: { id, row, preview }, onSelect }: TeamHeaderProps) {
  const chat = useChat();
  const texts = useTeamTexts();
  const userId = otherUser(id, chat.user);
  const profile = useProfile(chat, userId);
  const group = useConversation(chat, row && !userId ? id : undefined).value ?? preview;
  const name = profile?.name || userId || row?.summary.name || group?.name;
  const { known, sendDenied } = usePermissions(chat, id);
  const isOutsider = known && sendDenied === "not_member";
  const title =
    useUnnamedTitle(group && !name ? id : undefined) ??
    name ??
    (isOutsider ? texts.privateChannel : texts.loading);
  const [dialog, setDialog] = useState<"details" | "pins">();
  const close = () => setDialog(undefined);
  return (
    <Bar onBack={onSelect}>
      {userId ? (
        <PersonSymbol userId={userId} name={title} picture={profile?.avatar_url} />
      ) : (
        <ChannelSymbol joinRule={group?.join_rule ?? row?.summary.join_rule} />
      )}
      <h2 className="carillon-ellipsis">
        <bdi>{useDistinctName(userId, title)}</bdi>
      </h2>
      <small className="carillon-ellipsis">
        <bdi>{group ? describeSize(group, texts) : profile?.status?.text}</bdi>
      </small>
      {row && !preview && (
        <IconButton path={ICONS.pin} label={texts.pinnedMessages} onClick={() => setDialog("pins")} />
      )}
      {(row || userId) && !preview && (
        <IconButton path={ICONS.info} label={texts.details} onClick={() => setDialog("details")} />
      )}
      {dialog === "pins" && <PinsDialog id={id} onSelect={seq => onSelect(id, seq)} onClose={close} />}
      {dialog === "details" && (
        <DetailsDialog id={id} onSelect={onSelect} onLeft={() => onSelect()} onClose={close} />
      )}
    </Bar>
  );
}
