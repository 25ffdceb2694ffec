// React hooks. They use no DOM, so React Native can use them, too.
export * from "./views.ts";
export { useConversationSearch, useMembers, useSearch } from "./pages.ts";
export type { MemberWithProfile, Pages } from "./pages.ts";
