import { useEffect, useState } from "react";
import { nextUnread, useSections } from "./rows.ts";
import { QuickSwitcher } from "./search.tsx";
import type { TeamSidebarProps } from "./sidebar.tsx";
import { useTeamTexts } from "./texts.ts";

const isApple = () => /Mac|iPhone|iPad/.test(globalThis.navigator?.userAgent ?? "");

/**
 * Ctrl+K or Cmd+K opens the quick switcher. Alt+Shift+Down and Up go through the unread conversations in the
 * order of the sidebar, and then through the unread threads. Two buttons do the same, and show the keys.
 */
export function TeamShortcuts({ selectedId, onSelect }: Pick<TeamSidebarProps, "selectedId" | "onSelect">) {
  const texts = useTeamTexts();
  const { channels, directs, threads } = useSections();
  const [isSwitching, setSwitching] = useState(false);

  function goToUnread(step: 1 | -1) {
    const row = nextUnread([...channels, ...directs, ...threads], selectedId, step);
    if (row) onSelect(row.id);
  }

  function actionOf({ key, code, ctrlKey, metaKey, altKey, shiftKey }: KeyboardEvent) {
    if (altKey && shiftKey && key === "ArrowDown") return () => goToUnread(1);
    if (altKey && shiftKey && key === "ArrowUp") return () => goToUnread(-1);
    // A layout without Latin letters has another letter on the key.
    const isK = /^[a-z]$/i.test(key) ? key.toLowerCase() === "k" : code === "KeyK";
    if (isK && (isApple() ? metaKey : ctrlKey) && !altKey && !shiftKey) return () => setSwitching(true);
  }

  // The effect runs after each render, so the listener always has the newest rows.
  useEffect(() => {
    function onKeyDown(event: KeyboardEvent) {
      const action = actionOf(event);
      if (!action) return;
      event.preventDefault();
      event.stopPropagation();
      // Leaving the conversation would discard what the user has entered in a dialog.
      if (!document.querySelector(".carillon-dialog")) action();
    }
    // The timeline and the composer use the arrow keys, too, so this listener comes first.
    addEventListener("keydown", onKeyDown, true);
    return () => removeEventListener("keydown", onKeyDown, true);
  });

  return (
    <>
      <div className="carillon carillon-team-shortcuts" dir={texts.dir}>
        <button type="button" className="carillon-team-row" onClick={() => setSwitching(true)}>
          <span className="carillon-ellipsis">{texts.switchTo}</span>
          <kbd dir="ltr">{isApple() ? "⌘ K" : "Ctrl K"}</kbd>
        </button>
        <button type="button" className="carillon-team-row" onClick={() => goToUnread(1)}>
          <span className="carillon-ellipsis">{texts.nextUnread}</span>
          <kbd dir="ltr">{isApple() ? "⌥ ⇧ ↓" : "Alt Shift ↓"}</kbd>
        </button>
      </div>
      {isSwitching && <QuickSwitcher onSelect={onSelect} onClose={() => setSwitching(false)} />}
    </>
  );
}
