// The signs in front of the names of channels and people.
import type { JoinRule } from "../../contract.ts";
import { Avatar } from "../components/avatar.tsx";
import { useChat } from "../components/context.tsx";
import { Icon, ICONS, Sign } from "../components/icons.tsx";
import { usePresence } from "../views.ts";
import { useTeamTexts } from "./texts.ts";

/** The icons that only the team chat has. */
export const PATHS = {
  browse: "M4 6h16M4 12h16M4 18h10",
  hash: "M10 4 8 20M16 4l-2 16M5 9h15M4 15h15",
  people: "M9 4a4 4 0 1 0 0 8 4 4 0 0 0 0-8M2 20q1-5 7-5t7 5M16 4.5a4 4 0 0 1 0 7M19 15.5q2.5 1.5 3 4.5",
  search: "M11 4a7 7 0 1 0 0 14 7 7 0 0 0 0-14M16 16l5 5",
};

/** `#`, or a lock for a channel that is not public. */
export function ChannelSymbol({ joinRule = "JOIN_RULE_PUBLIC" }: { joinRule?: JoinRule }) {
  const label = useTeamTexts().privateChannel;
  const isPrivate = joinRule !== "JOIN_RULE_PUBLIC";
  const icon = <Icon path={isPrivate ? ICONS.lock : PATHS.hash} />;
  const className = "carillon-team-symbol";
  return isPrivate ? (
    <Sign {...{ label, className }}>{icon}</Sign>
  ) : (
    <span className={className}>{icon}</span>
  );
}

/** A user's picture, with a dot while the user is online. */
export function PersonSymbol(props: { userId: string; name: string; picture?: string }) {
  const label = useTeamTexts().online;
  const online = usePresence(useChat(), props.userId)?.online;
  const avatar = <Avatar {...props} online={online} />;
  const className = "carillon-team-symbol";
  return online ? (
    <Sign {...{ label, className }}>{avatar}</Sign>
  ) : (
    <span className={className}>{avatar}</span>
  );
}
