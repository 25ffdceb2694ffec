// The parts whose code loads when they are first rendered. The search and the quick switcher load at the start,
// because users type into them at once.
import { deferred } from "../components/deferred.tsx";

/** The people of the user's tenant, with a search field. A click opens the direct conversation. */
export const PeopleView = deferred(async () => (await import("./directory.tsx")).PeopleView);
/** The public channels, with a search field and buttons to join them. */
export const ChannelBrowser = deferred(async () => (await import("./directory.tsx")).ChannelBrowser);
/** Creates a public or a private channel. */
export const NewChannelDialog = deferred(async () => (await import("./directory.tsx")).NewChannelDialog);
