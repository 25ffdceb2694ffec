// Short notices at the top of the window.
import { useEffect, useState } from "react";
import { useTexts } from "./context.tsx";
import { IconButton, ICONS } from "./icons.tsx";

/** A `BriefToast` shows for this time. */
const BRIEF_MS = 6_000;

/** A notice above all dialogs, with a button to close it. */
export function Toast({ text, danger, onClose }: { text: string; danger?: boolean; onClose(): void }) {
  const texts = useTexts();
  return (
    <div
      className="carillon carillon-toast"
      role="alert"
      popover="manual"
      ref={toast => toast?.showPopover()}
      dir={texts.dir}
      data-danger={danger}
    >
      {text}
      <IconButton path={ICONS.close} label={texts.close} onClick={() => onClose()} />
    </div>
  );
}

/** A toast that closes itself. A new `key` shows it again. */
export function BriefToast({ text }: { text: string }) {
  const [isOpen, setOpen] = useState(true);
  useEffect(() => {
    const timer = setTimeout(setOpen, BRIEF_MS, false);
    return () => clearTimeout(timer);
  }, []);
  return isOpen && <Toast text={text} onClose={() => setOpen(false)} />;
}
