// Lets the browser's Back close the top dialog, as a phone's user expects, instead of leaving the conversation.
//
// An open dialog adds an entry with the same address to the history. If the user closes the dialog in another
// way, the entry stays: `history.back()` is asynchronous, and would undo or cancel a navigation that the dialog
// has started. The next dialog uses that entry again, and Back skips it.
import { useEffect, useRef } from "react";

/** The `onClose` of the open dialogs. The last one is on top. */
const dialogs: { current(): void }[] = [];
/** Whether the added entry was the present one before the last move in the history. */
let wasAbove = false;

/** "above" in the added entry, and "below" in the one before it. The state of the app's router stays in both. */
const level = () => history.state?.carillonDialog;

function addEntry() {
  if (level() !== "above") {
    history.replaceState({ ...history.state, carillonDialog: "below" }, "");
    history.pushState({ ...history.state, carillonDialog: "above" }, "");
  }
  wasAbove = true;
}

function onPopState() {
  const isBack = wasAbove && level() === "below";
  wasAbove = level() === "above";
  if (!isBack) return;
  if (!dialogs.length) return history.back();
  if (dialogs.length > 1) addEntry();
  dialogs.at(-1)!.current();
}

export function useBack(onClose: () => void) {
  const close = useRef(onClose);
  useEffect(() => void (close.current = onClose));
  useEffect(() => {
    // The listener outlives the dialog, as the entry does. Adding it again has no effect.
    addEventListener("popstate", onPopState);
    addEntry();
    dialogs.push(close);
    return () => void dialogs.splice(dialogs.indexOf(close), 1);
  }, []);
}
