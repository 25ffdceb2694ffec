import {
  useConversation,
  usePermissions,
  usePresence,
  useProfile,
  useStatus,
  type LiveTimeline,
} from "@carillon/client/react";
import {
  Avatar,
  DetailsDialog,
  IconButton,
  openRoute,
  otherUser,
  PinsDialog,
  describeSize,
  useChat,
  useDistinctName,
  useUnnamedTitle,
} from "@carillon/client/react/components";
import { useState } from "react";
import { ICONS } from "./icons.ts";
import { useTexts } from "./language.ts";
import { describeStatus } from "./status.ts";

/** The bar above the open conversation, with its name and the buttons for its dialogs. */
export function Header({
  timeline: { id, row, preview },
  scrollTo,
}: {
  timeline: LiveTimeline;
  scrollTo(seq: number): void;
}) {
  const chat = useChat();
  const texts = useTexts();
  const status = useStatus(chat);
  // `posts:USER` has an author's posts. The user comes there from a thread with comments.
  const authorId = /^posts:(.*)/.exec(id)?.[1];
  // Set if the conversation stands for one user: the partner of a direct conversation, or that author.
  const otherId = otherUser(id, chat.user) ?? authorId;
  const other = useProfile(chat, otherId);
  const presence = usePresence(chat, otherId);
  const group = useConversation(chat, otherId || preview ? undefined : id).value ?? preview;

  const [dialog, setDialog] = useState<"details" | "pins">();
  const close = () => setDialog(undefined);
  // `row` is the conversation's entry in the user's list, if it has one. The id is the last resort.
  const known = other?.name || row?.title || otherId || group?.name || id;
  // The cluster does not tell a former member the group's name.
  const isOutside = usePermissions(chat, id).sendDenied === "not_member";
  // So a listed conversation that has only its id as a name gets a general title instead.
  const isFormer = row && isOutside && known === id;
  const unnamed = useUnnamedTitle((row ?? group) && !row?.summary.name && !group?.name ? id : undefined);
  const title = useDistinctName(otherId, isFormer ? texts.formerGroup : (unnamed ?? known));

  function subtitle() {
    if (status.state !== "online") return describeStatus(status, texts);
    if (group?.member_count) return describeSize(group, texts);
    if (presence?.online) return texts.online;
    if (!presence?.last_seen_ms) return "";
    const style = { dateStyle: "medium", timeStyle: "short" } as const;
    return texts.lastSeen(new Date(presence.last_seen_ms).toLocaleString(texts.locale, style));
  }

  return (
    <div className="bar header">
      <IconButton
        className="back"
        path={ICONS.back}
        directed
        label={texts.back}
        onClick={() => openRoute()}
      />
      <Avatar
        name={title}
        userId={otherId}
        picture={other?.avatar_url ?? row?.picture ?? preview?.avatar_url}
        online={presence?.online}
      />
      <div className="title">
        <h1 className="carillon-ellipsis" dir="auto">
          {title}
        </h1>
        <bdi className="carillon-ellipsis">{subtitle()}</bdi>
      </div>
      {row && !isOutside && (
        <IconButton path={ICONS.pin} label={texts.pinnedMessages} onClick={() => setDialog("pins")} />
      )}
      {(row || otherId) && !authorId && (
        <IconButton path={ICONS.details} label={texts.details} onClick={() => setDialog("details")} />
      )}
      {dialog === "pins" && <PinsDialog id={id} onSelect={scrollTo} onClose={close} />}
      {dialog === "details" && (
        <DetailsDialog
          id={id}
          // With a `seq` the user has chosen a message here, otherwise another conversation.
          onSelect={(id, seq) => (seq ? scrollTo(seq) : openRoute(id))}
          onLeft={() => openRoute()}
          onClose={close}
        />
      )}
    </div>
  );
}
