// Ready-made components for a team chat. They have an entry point of their own, so that a messenger does not
// load them. They need ../styles.css and ../team.css.
export { TeamChat, type TeamChatProps } from "./chat.tsx";
export * from "./deferred.ts";
export { TeamHeader, type TeamHeaderProps } from "./header.tsx";
export { QuickSwitcher, TeamSearchResults } from "./search.tsx";
export { TeamShortcuts } from "./shortcuts.tsx";
export { TeamSidebar, type TeamSidebarProps } from "./sidebar.tsx";
export type { TeamView } from "./view.ts";
