import type { View } from "../../src/api.ts";

const DEADLINE_MS = 60_000;

/** Opens a view and leaves it open. Resolves with its first snapshot for which `holds` is true. */
export const until = <Snapshot>(view: View<Snapshot>, holds: (snapshot: Snapshot) => unknown) =>
  new Promise<Snapshot>((resolve, reject) => {
    const fail = () =>
      reject(new Error(`never true: ${holds}\nsnapshot: ${JSON.stringify(view.getSnapshot())}`));
    const timer = setTimeout(fail, DEADLINE_MS);
    let isDone = false;
    const check = (snapshot: Snapshot) => {
      if (isDone || !holds(snapshot)) return;
      isDone = true;
      clearTimeout(timer);
      resolve(snapshot);
    };
    view.subscribe(check);
    check(view.getSnapshot());
  });
