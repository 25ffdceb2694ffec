// What a messenger has besides its list and its timelines. docs/sdks/messenger.md is the guide.
export { signOut } from "../push/sign-out.ts";
export * from "./changes.ts";
export * from "./events.ts";
export * from "./files.ts";
export * from "./links.ts";
export * from "./lists.ts";
export { mediaUrl } from "./media-urls.ts";
export * from "./permissions.ts";
export { openPermissions } from "./permissions-view.ts";
export { openPreview } from "./preview.ts";
export type { PagedSnapshot, PagedView, RemoteSnapshot, RemoteView } from "./remote.ts";
export { openReservations, type Reservable } from "./reservations.ts";
