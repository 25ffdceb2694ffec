import { useState } from "react";
import { useEnvironment } from "./context.tsx";
import { useAnnouncement } from "./group.ts";
import { Icon, ICONS } from "./icons.tsx";
import { limitClusters } from "./markup.ts";

/** The announcement of a group, above its messages. It takes one line until the user opens it. */
export function AnnouncementBar({ id }: { id: string }) {
  const { texts } = useEnvironment();
  const text = useAnnouncement(id);
  const [isOpen, setOpen] = useState(false);
  if (!text) return null;
  return (
    <button
      type="button"
      className="carillon-announcement-bar"
      aria-expanded={isOpen}
      onClick={() => setOpen(!isOpen)}
    >
      <b>{texts.announcement}</b>
      <bdi className={isOpen ? undefined : "carillon-ellipsis"}>{limitClusters(text)}</bdi>
      <Icon path={ICONS.down} />
    </button>
  );
}
