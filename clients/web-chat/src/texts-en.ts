import { ENGLISH } from "@carillon/client/react/components";

/** The texts of the components, and those of this app. */
export const texts = {
  ...ENGLISH,
  chats: "Chats",
  conversation: "Conversation",
  chooseConversation: "Choose a conversation, or start a new one.",
  archive: "Archive",
  search: "Search",
  menu: "Menu",
  back: "Back",
  connected: "Connected",
  connectedTo: (host: string) => `Connected to ${host}`,
  connecting: "Connecting…",
  isOffline: "Offline. Messages are sent later.",
  language: "Language",
  theme: "Theme",
  automatic: "Automatic",
  light: "Light",
  dark: "Dark",
  notifyMe: "Notify me in this browser",
  notificationsBlocked: "The browser's settings block notifications.",
  switchUser: "Switch the user",
  signOut: "Sign out, and erase this browser's messages",
  demoHint: "This is a demo, so any user id works without a password.",
  yourUserId: "Your user id",
  openChat: "Open the chat",
};
