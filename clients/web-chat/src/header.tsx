import type { contract } from "@carillon/client";
import { usePresence, useProfile, useStatus, type LiveTimeline } from "@carillon/client/react";
import { Avatar, IconButton, useChat } from "@carillon/client/react/components";
import { useEffect, useState } from "react";
import { Details } from "./details.tsx";
import { ICONS } from "./icons.ts";
import { navigate } from "./route.ts";
import { describeStatus } from "./status.ts";

const LAST_SEEN = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "short" });

/** The other user of a direct conversation. In notes to oneself, that is the own user. */
function otherUser(id: string, user: string): string | undefined {
  const users = /^direct:(.*)/.exec(id)?.[1]?.split(",");
  return users && (users.find(other => other !== user) ?? user);
}

/** Reads a group while the chat is online, and again after each system message. */
function useGroup(id: string | undefined, { items }: LiveTimeline) {
  const chat = useChat();
  const online = useStatus(chat).state === "online";
  const lastChange = items.findLast(item => item.kind === "system")?.seq;
  const [group, setGroup] = useState<contract.Conversation>();
  useEffect(() => {
    if (!id || !online) return;
    let current = true;
    chat.call("GetConversation", { conversation_id: id }).then(
      ({ conversation }) => current && setGroup(conversation),
      // The header works without the group, and the timeline shows why it cannot be read.
      () => current && setGroup(undefined),
    );
    return () => void (current = false);
  }, [chat, id, online, lastChange]);
  return group;
}

export function Header({ timeline }: { timeline: LiveTimeline }) {
  const chat = useChat();
  const { id, row } = timeline;
  const status = useStatus(chat);
  const otherId = otherUser(id, chat.user);
  const other = useProfile(chat, otherId);
  const presence = usePresence(chat, otherId);
  const group = useGroup(otherId ? undefined : id, timeline);
  const [showsDetails, setShowsDetails] = useState(false);
  const title = other?.name || row?.title || otherId || group?.name || id;

  function subtitle() {
    if (status.state !== "online") return describeStatus(status);
    if (group) return group.member_count === 1 ? "1 member" : `${group.member_count ?? 0} members`;
    if (presence?.online) return "Online";
    return presence?.last_seen_ms ? `Last seen ${LAST_SEEN.format(presence.last_seen_ms)}` : "";
  }

  return (
    <div className="bar header">
      <IconButton className="back" path={ICONS.back} directed label="Back" onClick={() => navigate({})} />
      <Avatar name={title} picture={other?.avatar_url ?? row?.picture} online={presence?.online} />
      <div className="title">
        <h1 className="carillon-ellipsis" dir="auto">
          {title}
        </h1>
        <bdi className="carillon-ellipsis">{subtitle()}</bdi>
      </div>
      {row && <IconButton path={ICONS.details} label="Details" onClick={() => setShowsDetails(true)} />}
      {row && showsDetails && (
        <Details row={row} otherId={otherId} group={group} onClose={() => setShowsDetails(false)} />
      )}
    </div>
  );
}
