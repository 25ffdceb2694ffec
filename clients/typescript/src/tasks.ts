// Small tools for asynchronous work.
import { CarillonError } from "./errors.ts";

export type Timer = ReturnType<typeof setTimeout> | undefined;

/** Returns a function that runs tasks one at a time, in the order of the calls. */
export function serial() {
  let last: Promise<unknown> = Promise.resolve();
  return <Result>(task: () => Promise<Result>): Promise<Result> => {
    const done = last.then(task);
    last = done.catch(() => {});
    return done;
  };
}

/** Waits for `ms`, or until `signal` aborts. */
export const pause = (ms: number, signal?: AbortSignal) =>
  new Promise<void>(resolve => {
    const end = () => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", end);
      resolve();
    };
    const timer = setTimeout(end, signal?.aborted ? 0 : ms);
    signal?.addEventListener("abort", end);
  });

/** Returns a function that waits so that it resolves once in `intervalMs`, after a `burst` without a wait. */
export function pacer(intervalMs: number, burst: number, signal: AbortSignal) {
  let dueMs = -Infinity;
  return async () => {
    // Browsers delay the timers of a hidden tab. That tab may be the leader, which works for all tabs, so
    // a wait would also stall a visible one.
    if (globalThis.document?.hidden) return;
    const nowMs = performance.now();
    // A token bucket: each call costs one interval, and idle time saves up at most `burst` of them.
    dueMs = Math.max(dueMs, nowMs - burst * intervalMs) + intervalMs;
    if (dueMs > nowMs) await pause(dueMs - nowMs, signal);
  };
}

/** Whether the cluster has rejected a request, so that a retry fails, too. CLOSED is the SDK's own error. */
export const isRejection = (error: unknown): error is CarillonError =>
  error instanceof CarillonError && !error.isTransient && error.reason !== "CLOSED";

/** Returns a function that loads one key. Keys of the same tick share calls of `load`, which keeps their order. */
export function batched<Value>(keysMax: number, load: (keys: string[]) => Promise<Value[]>) {
  const running = new Map<string, Promise<Value>>();
  let batch: { keys: string[]; values: Promise<Value[]> } | undefined;
  return (key: string): Promise<Value> => {
    if (running.has(key)) return running.get(key)!;
    if (!batch || batch.keys.length === keysMax) {
      const keys: string[] = [];
      const values = new Promise(resolve => setTimeout(resolve)).then(() => {
        // Later keys need a new batch. A full batch has been replaced already.
        if (batch?.keys === keys) batch = undefined;
        return load(keys);
      });
      batch = { keys, values };
    }
    const index = batch.keys.push(key) - 1;
    const value = batch.values.then(values => values[index]!).finally(() => running.delete(key));
    running.set(key, value);
    return value;
  };
}
