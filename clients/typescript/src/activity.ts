/** A page without input for this long is idle. */
const IDLE_MS = 60_000;
const EVENTS = ["visibilitychange", "focus", "blur", "pointermove", "pointerdown", "keydown", "wheel"];

/** Reports whether this page is visible, focused and in use, until `signal` aborts. Needs a document. */
export function watchActivity(report: (isActive: boolean) => void, signal: AbortSignal) {
  let timer: ReturnType<typeof setTimeout>;
  const update = () => {
    clearTimeout(timer);
    timer = setTimeout(report, IDLE_MS, false);
    report(!document.hidden && document.hasFocus());
  };
  for (const type of EVENTS) addEventListener(type, update, { capture: true, passive: true, signal });
  update();
}
