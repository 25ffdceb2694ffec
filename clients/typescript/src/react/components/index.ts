// Ready-made components for browsers. They need React 19, @tanstack/react-virtual and ../styles.css.
export { Avatar, type AvatarProps } from "./avatar.tsx";
export { Composer, type ComposerHandle, type ComposerProps, type ComposerTarget } from "./composer.tsx";
export { ChatProvider, useChat, type ChatProviderProps } from "./context.tsx";
export { ConversationView, type ConversationViewProps } from "./conversation.tsx";
export { Icon, IconButton } from "./icons.tsx";
export { ConversationListView, type ConversationListViewProps } from "./list.tsx";
export { safeLink } from "./markup.ts";
export { PushBanner, type PushBannerProps } from "./push.tsx";
export { ReportDialog, type ReportDialogProps } from "./report.tsx";
export { ENGLISH, type Texts } from "./texts.ts";
export { TimelineView, type TimelineHandle, type TimelineViewProps } from "./timeline.tsx";
