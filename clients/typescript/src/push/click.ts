// What a service worker and its pages tell each other after a click on a notification.
import type { Notification } from "../contract.ts";

/**
 * With a port, it asks a page whether it shows the chat of `notification.user_id`; such a page answers on the
 * port. Without one, it tells the page to open the notification.
 */
export interface Click {
  type: "carillon-click";
  notification: Notification;
  url: string;
}

/** The payload of a shown notification, unless other code has shown it. */
export const payloadOf = (shown: { data: any }): Notification | undefined => shown.data?.carillon;
