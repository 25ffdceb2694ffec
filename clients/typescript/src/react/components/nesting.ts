import type { ConversationRow } from "../../api.ts";

/**
 * Moves threads below their parent. Together they take the place of the first of them, so a reply brings its
 * parent up. Threads whose parent is not among the rows stay in their places.
 */
export function nestThreads(listed: readonly ConversationRow[]) {
  const ids = new Set(listed.map(row => row.id));
  const families = new Map<string, ConversationRow[]>();
  const nestedIds = new Set<string>();
  for (const row of listed) {
    const parent = row.root && ids.has(row.root.conversation) ? row.root.conversation : undefined;
    const family = families.get(parent ?? row.id) ?? [];
    families.set(parent ?? row.id, family);
    if (parent) {
      nestedIds.add(row.id);
      family.push(row);
    } else family.unshift(row);
  }
  return { rows: [...families.values()].flat(), nestedIds };
}
