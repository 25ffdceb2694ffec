/** The form of a group's id, as a part of a regular expression. */
export const GROUP = "[\\w.-]{1,64}";

/** 32 random hex digits. */
export const randomId = () =>
  Array.from(crypto.getRandomValues(new Uint8Array(16)), byte => byte.toString(16).padStart(2, "0")).join("");

/** The full id of the direct conversation of two users. Calls also take `@bob`, but messages have this id. */
export const direct = (user: string, other: string) => "direct:" + [user, other].sort().join(",");

/** The id of the thread with the replies to message `seq` of a conversation. */
export const threadId = (parent: string, seq: number) => `thread:${seq},${parent}`;

/** The root of a thread: its conversation, which is the thread's parent, and its position. Unset for other ids. */
export function threadRoot(id: string): { conversation: string; seq: number } | undefined {
  const [, seq, conversation] = /^thread:([1-9]\d{0,14}),(.+)$/.exec(id) ?? [];
  return conversation ? { conversation, seq: Number(seq) } : undefined;
}

/** The parent of a thread. Any other id stays as it is. */
export const parentOf = (id: string) => threadRoot(id)?.conversation ?? id;
