import { useProfile } from "../../index.ts";
import { Dialog } from "../ariakit.tsx";
import { useEnvironment } from "../context.tsx";
import type { Closable } from "../overlays.tsx";
import { ContactCommands } from "./contacts.tsx";
import { Identity } from "./rows.tsx";

export function ProfileDialog({ userId, onClose }: Closable & { userId: string }) {
  const { chat, texts } = useEnvironment();
  const profile = useProfile(chat, userId);
  const name = profile?.name || userId;
  return (
    <Dialog title={texts.details} onClose={onClose}>
      <Identity name={name} userId={userId} picture={profile?.avatar_url} detail={`@${userId}`} />
      {profile?.status?.text && <p dir="auto">{profile.status.text}</p>}
      <div>{userId !== chat.user && <ContactCommands userId={userId} name={name} />}</div>
    </Dialog>
  );
}
