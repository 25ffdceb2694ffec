// The signs for unread messages and mentions. Each is empty with a count of 0.
import { useEnvironment } from "./context.tsx";
import { Sign } from "./icons.tsx";

const BADGE_COUNT_MAX = 99;

export function MentionBadge({ count }: { count: number }) {
  const label = useEnvironment().texts.mentionCount(count);
  return (
    count > 0 && (
      <Sign label={label} className="carillon-badge">
        @
      </Sign>
    )
  );
}

/** `label` says what it counts, if those are not unread messages. */
export function UnreadBadge({ count, muted, label }: { count: number; muted?: boolean; label?: string }) {
  const { texts } = useEnvironment();
  if (!count) return null;
  return (
    <Sign label={label ?? texts.unreadCount(count)} className="carillon-badge" data-muted={muted}>
      {count > BADGE_COUNT_MAX ? `${BADGE_COUNT_MAX}+` : count}
    </Sign>
  );
}
