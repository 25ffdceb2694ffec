import { useState, type CSSProperties } from "react";
import { hashOf } from "../../hash.ts";
import { useEnvironment } from "./context.tsx";
import { usePictureUrl } from "./hooks.ts";

/** Steps of this angle spread evenly over the colour wheel, so "user1" and "user2" are far apart. */
const GOLDEN_ANGLE_DEGREES = 137.508;

export const hueOf = (id: string) => Math.round(hashOf(id) * GOLDEN_ANGLE_DEGREES) % 360;

export interface AvatarProps {
  /** The name of the user or group. It gives the initials. */
  name: string;
  /** A user's id. It gives the colour, so that namesakes differ. Default: the name gives it. */
  userId?: string;
  /** The picture's address, such as `row.picture`. */
  picture?: string;
  /** Shows a green dot. */
  online?: boolean;
}

/** The picture of a user or group, or else the initials. It is decorative: show the name beside it. */
export function Avatar(props: AvatarProps) {
  const { Avatar: Part = DefaultAvatar } = useEnvironment().parts;
  return <Part {...props} />;
}

/**
 * A circle. It shows uploads, and pictures from the provider's `mediaHosts`. Other hosts would learn the
 * reader's IP address. The initials stay below the picture, in case it fails.
 */
export function DefaultAvatar({ name, userId, picture, online }: AvatarProps) {
  const { url } = usePictureUrl(picture);
  const [failedUrl, setFailedUrl] = useState<string>();
  // The first letter or digit of each of the first two words.
  const initials = (name.match(/(?<!\S)[\p{L}\p{N}]/gu) ?? []).slice(0, 2).join("").toUpperCase();
  return (
    <span
      className="carillon-avatar"
      style={{ "--hue": hueOf(userId ?? name) } as CSSProperties}
      data-online={online}
      aria-hidden
    >
      <span translate="no">{initials}</span>
      {url && url !== failedUrl && <img src={url} alt="" onError={() => setFailedUrl(url)} />}
    </span>
  );
}
