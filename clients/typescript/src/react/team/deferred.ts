// The parts that need Ariakit or the lists of the dialogs. Their code loads when they are first rendered.
import { deferred } from "../components/deferred.tsx";

/** The people of the user's tenant, with a search field. A click opens the direct conversation. */
export const PeopleView = deferred(async () => (await import("./directory.tsx")).PeopleView);
/** The public channels, with a search field and buttons to join them. */
export const ChannelBrowser = deferred(async () => (await import("./directory.tsx")).ChannelBrowser);
/** Creates a public or a private channel. */
export const NewChannelDialog = deferred(async () => (await import("./directory.tsx")).NewChannelDialog);
/** The people, channels and messages that match a query. */
export const TeamSearchResults = deferred(async () => (await import("./search.tsx")).TeamSearchResults);
/** A dialog that opens a conversation, a person or a public channel by its name. */
export const QuickSwitcher = deferred(async () => (await import("./search.tsx")).QuickSwitcher);
