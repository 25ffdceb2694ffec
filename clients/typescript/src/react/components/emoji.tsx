import { useId, useLayoutEffect, useRef, useState, type KeyboardEvent } from "react";
import { IconButton, ICONS } from "./icons.tsx";

/** The grid's columns, as in the styles. */
const COLUMNS = 8;
const MARGIN_PX = 8;
/** Common emoji in their fully qualified form. The system's keyboard has the others. */
const EMOJI = `
  👍 ❤️ 😂 🎉 🙏 👀 🔥 ✅ 😀 😄 😅 🤣 😊 🙂 😉 😍 🥰 😘 😋 😜 🤗 🤔 🤨 😐 🙄 😏 😴 🤒 🤯 🥳 😎 🤓
  😕 😮 😳 🥺 😢 😭 😱 😡 👎 👌 ✌️ 🤞 👋 👏 🙌 🤝 💪 👉 👆 🤷 🤦 🙈 💀 🤖 💔 💯 ✨ ⭐ ⚡ 💡 ❓ ❗
  ❌ ⚠️ 🚀 🏆 🎁 🎂 🎈 🎵 ☕ 🍺 🍕 🍎 🐶 🐱 🐛 🌱 🌸 🌈 ☀️ 🌙 🌍 🏠 🚲 ✈️ ⚽ 📷 💻 📅 📌 📎 🔒 🔔`
  .trim()
  .split(/\s+/);

/** A button that opens a grid of emoji. Arrow keys move in it, and Escape closes it. */
export function EmojiButton({ label, onPick }: { label: string; onPick: (emoji: string) => void }) {
  const id = useId();
  const button = useRef<HTMLButtonElement>(null);
  const grid = useRef<HTMLDivElement>(null);
  const [open, setOpen] = useState(false);
  const [active, setActive] = useState(0);

  useLayoutEffect(() => {
    if (!open || !grid.current || !button.current) return;
    const anchor = button.current.getBoundingClientRect();
    const { offsetWidth: width, offsetHeight: height, style } = grid.current;
    const fit = (start: number, size: number, space: number) =>
      `${Math.max(MARGIN_PX, Math.min(start, space - size - MARGIN_PX))}px`;
    const above = anchor.top - height - MARGIN_PX;
    style.top = fit(above > 0 ? above : anchor.bottom + MARGIN_PX, height, innerHeight);
    style.left = fit(anchor.left - width / 2, width, innerWidth);
    style.right = "auto";
  }, [open]);

  useLayoutEffect(() => {
    if (open) grid.current?.querySelectorAll("button")[active]?.focus();
  }, [open, active]);

  function move(event: KeyboardEvent) {
    const right = event.currentTarget.matches(":dir(rtl)") ? -1 : 1;
    const step = { ArrowRight: right, ArrowLeft: -right, ArrowDown: COLUMNS, ArrowUp: -COLUMNS }[event.key];
    if (!step) return;
    event.preventDefault();
    if (EMOJI[active + step]) setActive(active + step);
  }

  function pick(emoji: string) {
    grid.current?.hidePopover();
    onPick(emoji);
  }

  return (
    <>
      <IconButton ref={button} path={ICONS.emoji} label={label} popoverTarget={id} />
      <div
        ref={grid}
        id={id}
        className="carillon-emoji-picker"
        popover="auto"
        role="group"
        aria-label={label}
        onToggle={event => setOpen(event.newState === "open")}
        onKeyDown={move}
      >
        {open &&
          EMOJI.map((emoji, index) => (
            <button
              key={emoji}
              type="button"
              tabIndex={index === active ? 0 : -1}
              onClick={() => pick(emoji)}
            >
              {emoji}
            </button>
          ))}
      </div>
    </>
  );
}
