// The edits that the user has not finished, or that the cluster has rejected. They stay on this device.
import type { Rejection } from "../api.ts";
import type { Content } from "../contract.ts";
import type { Records } from "./records.ts";

/** One record has all drafts. records.ts reserves the letter "e" for it. */
const KEY = "e drafts";
/** Beyond this many, a device deletes the oldest. */
const EDIT_DRAFTS_MAX = 20;

export interface EditDraft {
  conversation: string;
  seq: number;
  /** The content in which `text` replaces the text. */
  content: Content;
  text: string;
  /** Set if the user has sent the edit, and the cluster has rejected it. */
  rejection?: Rejection;
}

/** Oldest first. */
export const editDrafts = async (records: Records) => (await records.untyped.get<EditDraft[]>(KEY)) ?? [];

export const clearEditDrafts = (records: Records) => records.untyped.put(KEY, []);

/** Replaces the draft for a message, or without `draft` deletes it. */
export async function setEditDraft(records: Records, conversation: string, seq: number, draft?: EditDraft) {
  const others = (await editDrafts(records)).filter(
    one => one.conversation !== conversation || one.seq !== seq,
  );
  records.untyped.put(KEY, others.concat(draft ?? []).slice(-EDIT_DRAFTS_MAX));
}
