/** The other user of a direct conversation. In notes to oneself, that is the own user. */
export function otherUser(id: string, user: string): string | undefined {
  if (id.startsWith("@")) return id.slice(1);
  const users = /^direct:(.*)/.exec(id)?.[1]?.split(",");
  return users && (users.find(other => other !== user) ?? user);
}
