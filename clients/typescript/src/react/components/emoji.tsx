// The emoji picker for reactions and for the composer. An app can replace it with the part `EmojiPicker`. The
// full list is large, so `deferred` loads it when the picker first opens.
import { useState } from "react";
import { useEnvironment } from "./context.tsx";
import { IconButton, ICONS } from "./icons.tsx";
import { deferred, Popover } from "./overlays.tsx";

const FAVORITES = ["👍", "❤️", "😂", "🎉", "🙏", "👀", "🔥", "✅"];
const EmojiSearch = deferred(() => import("./emoji-search.tsx").then(module => module.EmojiSearch));

export interface EmojiPickerProps {
  /** Takes the emoji, and closes the picker. */
  onPick(emoji: string): void;
}

/** A button that opens the emoji picker. */
export function EmojiButton({ label, onPick }: EmojiPickerProps & { label: string }) {
  const { EmojiPicker = DefaultEmojiPicker } = useEnvironment().parts;
  // The button beside which the picker is open. Unset while it is closed.
  const [anchor, setAnchor] = useState<HTMLElement>();
  const close = () => setAnchor(undefined);
  return (
    <>
      <IconButton
        path={ICONS.emoji}
        label={label}
        aria-haspopup="dialog"
        aria-expanded={anchor !== undefined}
        onClick={event => setAnchor(anchor ? undefined : event.currentTarget)}
      />
      {anchor && (
        <Popover anchor={anchor} label={label} placement="top" onClose={close}>
          <EmojiPicker onPick={emoji => (close(), onPick(emoji))} />
        </Popover>
      )}
    </>
  );
}

/** Common emoji at once, and all others with a search as soon as they have loaded. */
export function DefaultEmojiPicker({ onPick }: EmojiPickerProps) {
  return (
    <div className="carillon-emoji-picker">
      <div className="carillon-emoji-favorites">
        {FAVORITES.map(emoji => (
          <button key={emoji} type="button" onClick={() => onPick(emoji)}>
            {emoji}
          </button>
        ))}
      </div>
      <EmojiSearch onPick={onPick} />
    </div>
  );
}
