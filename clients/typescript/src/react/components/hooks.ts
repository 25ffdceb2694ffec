// Small hooks that several components share.
//
// The timeline renders only the messages on the screen, and conversations come and go. So state that must
// survive that, such as a scroll position or chosen files, is kept for each chat outside of React.
import { useCallback, useEffect, useMemo, useState } from "react";
import type { Chat } from "../../api.ts";
import { useMediaUrl } from "../views.ts";
import { useChat, useEnvironment } from "./context.tsx";
import { hostOf } from "./markup.ts";

/** Beyond this many values of a chat, `useMemory` evicts the oldest. */
const KEPT_VALUES_MAX = 1_000;
const kept = new WeakMap<Chat, Map<string, unknown>>();

/** Reads and writes a value that outlives its component until the page closes. A write renders nothing. */
export function useMemory<Value>(key: string) {
  const chat = useChat();
  return useMemo(() => {
    const values = kept.get(chat) ?? new Map<string, unknown>();
    kept.set(chat, values);
    return {
      get: () => values.get(key) as Value | undefined,
      set(value: Value | undefined) {
        // A map keeps the order of insertion, so deleting first makes this key the newest.
        values.delete(key);
        if (value !== undefined) values.set(key, value);
        if (values.size > KEPT_VALUES_MAX) values.delete(values.keys().next().value!);
      },
    };
  }, [chat, key]);
}

/** A state that outlives its component until the page closes. `key` must not change. */
export function useKept<Value>(key: string): [Value | undefined, (value: Value | undefined) => void] {
  const memory = useMemory<Value>(key);
  const [value, setValue] = useState(memory.get);
  return [value, useCallback(value => (memory.set(value), setValue(value)), [memory])];
}

/** Code that loads when it is needed, and without which the components still work. */
export interface Library<Module> {
  module?: Module;
  /** Never fails. After a failure, the next call tries again. */
  load(): Promise<Module | undefined>;
}

export function library<Module>(load: () => Promise<Module>): Library<Module> {
  const self: Library<Module> = {
    load: async () => (self.module ??= await load().catch(error => void console.warn(error))),
  };
  return self;
}

/** Returns a library once it has loaded. */
export function useLibrary<Module>(source: Library<Module>, isNeeded: boolean): Module | undefined {
  const [module, setModule] = useState(source.module);
  useEffect(() => void (isNeeded && !module && source.load().then(setModule)), [source, isNeeded, module]);
  return module ?? source.module;
}

/**
 * The URL of a picture that another user has named. A foreign host would learn the reader's IP address, so
 * there is no URL without `isWanted`, and `foreignHost` names the host. `isWanted` means that the
 * reader has asked for the picture. Uploads and the app's `mediaHosts` are not foreign.
 */
export function usePictureUrl(address: string | undefined, isWanted = false) {
  const { chat, mediaHosts } = useEnvironment();
  const host = address && /^https?:/i.test(address) ? hostOf(address) : undefined;
  const foreignHost = host === undefined || isWanted || mediaHosts.includes(host) ? undefined : host;
  return { url: useMediaUrl(chat, foreignHost === undefined ? address : undefined), foreignHost };
}

/** Whether the main pointer is a finger. Such a device usually has its keyboard on the screen. */
export const isTouchScreen = () => globalThis.matchMedia?.("(pointer: coarse)").matches ?? false;

/** Takes the Escape key if `actionAt` returns an action. Else the key would close the app's dialog, too. */
export function useEscape(actionAt: (focused: Node) => (() => void) | undefined) {
  // The effect runs after each render, so the listener always calls the newest `actionAt`.
  useEffect(() => {
    function onKeyDown(event: KeyboardEvent) {
      if (event.key !== "Escape" || event.isComposing) return;
      const action = actionAt(event.composedPath()[0] as Node);
      if (!action) return;
      event.preventDefault();
      event.stopImmediatePropagation();
      action();
    }
    // Libraries listen on the document, and the window comes before it.
    addEventListener("keydown", onKeyDown, true);
    return () => removeEventListener("keydown", onKeyDown, true);
  });
}
