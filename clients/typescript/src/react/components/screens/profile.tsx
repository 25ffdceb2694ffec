import { useProfile } from "../../index.ts";
import { Dialog } from "../ariakit.tsx";
import { Avatar } from "../avatar.tsx";
import { useEnvironment } from "../context.tsx";
import type { Closable } from "../overlays.tsx";
import { ContactCommands } from "./contacts.tsx";

export function ProfileDialog({ userId, onClose }: Closable & { userId: string }) {
  const { chat, texts } = useEnvironment();
  const profile = useProfile(chat, userId);
  const name = profile?.name || userId;
  return (
    <Dialog title={texts.details} onClose={onClose}>
      <div className="carillon-identity">
        <Avatar name={name} userId={userId} picture={profile?.avatar_url} />
        <div>
          <bdi>{name}</bdi>
          <small>
            <bdi>{`@${userId}`}</bdi>
          </small>
        </div>
      </div>
      {profile?.status?.text && <p dir="auto">{profile.status.text}</p>}
      <div>{userId !== chat.user && <ContactCommands userId={userId} name={name} />}</div>
    </Dialog>
  );
}
