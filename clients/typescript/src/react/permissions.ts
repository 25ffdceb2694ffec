// The hook for permissions. In a module of its own, its code stays out of a bundle that only shows the list.
import { useMemo } from "react";
import type { Chat } from "../api.ts";
import { openPermissions } from "../messenger/permissions-view.ts";
import { permissionsOf, type Permissions } from "../messenger/permissions.ts";
import { useShared } from "./shared.ts";
import { useView } from "./views.ts";

/** Returns what the user may do in a conversation, to its messages and to its members. */
export function usePermissions(chat: Chat, id: string | undefined): Permissions {
  const view = useShared(chat, "permissions", openPermissions, [id || undefined]);
  const none = useMemo(() => {
    // A known conversation without a membership permits nothing.
    const permissions = permissionsOf({ user: chat.user, conversation: {}, nowMs: 0 });
    return { subscribe: () => () => {}, getSnapshot: () => permissions };
  }, [chat]);
  return useView(view ?? none);
}
