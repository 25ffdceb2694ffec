// React hooks. They use no DOM, so React Native can use them, too.
export * from "./messenger.ts";
export * from "./open.ts";
export * from "./permissions.ts";
export * from "./views.ts";
export { useConversationSearch, useProfileSearch, usePublicGroupSearch, useSearch } from "./pages.ts";
export type { MemberWithProfile, Pages, SearchOptions } from "./pages.ts";
