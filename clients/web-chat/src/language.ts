// The user's language. Only English is in the page; the others load when they are chosen.
import { useSyncExternalStore } from "react";
import { storeLanguage } from "./notification-texts.ts";
import { readSetting, writeSetting } from "./storage.ts";
import { texts as english } from "./texts-en.ts";

const LANGUAGE_KEY = "carillon-language";

/** By code: the name in the language itself, and its texts. */
export const LANGUAGES = new Map<string, [string, () => Promise<{ texts: AppTexts }>]>([
  ["en", ["English", async () => ({ texts: english })]],
  ["zh", ["中文", () => import("./texts-zh.ts")]],
  ["ar", ["العربية", () => import("./texts-ar.ts")]],
]);

export type AppTexts = typeof english;

let texts = english;
/** A code, or "" for the browser's language. */
let choice = readSetting(LANGUAGE_KEY) ?? "";
const listeners = new Set<() => void>();

export const chosenLanguage = () => choice;

/** Applies a language and stores the choice. Default: the stored one. */
export async function applyLanguage(chosen = choice) {
  writeSetting(LANGUAGE_KEY, (choice = chosen));
  const wishes = [chosen, ...navigator.languages];
  const tag = wishes.find(tag => LANGUAGES.has(tag.split("-")[0]!)) ?? "en";
  const code = tag.split("-")[0]!;
  const loaded = await LANGUAGES.get(code)![1]();
  // The user has chosen another language while this one loaded.
  if (choice !== chosen) return;
  // The whole tag, such as en-GB, gives dates the format of the user's region.
  texts = { ...loaded.texts, locale: loaded.texts.locale ?? tag };
  Object.assign(document.documentElement, { lang: texts.locale, dir: texts.dir ?? "ltr" });
  // The service worker needs the language for notifications. Without it, they are English.
  storeLanguage(code).catch(console.warn);
  listeners.forEach(listener => listener());
}

function subscribe(listener: () => void) {
  listeners.add(listener);
  return () => void listeners.delete(listener);
}

export const useTexts = () => useSyncExternalStore(subscribe, () => texts);
