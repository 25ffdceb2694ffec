import type { Status } from "@carillon/client";

export function describeStatus({ state, endpoint, error }: Status): string {
  if (state === "online") return endpoint ? `Connected to ${new URL(endpoint).host}` : "Connected";
  if (state === "connecting") return "Connecting…";
  if (state === "closed") return `Disconnected: ${error?.message ?? "reload the page"}`;
  if (error?.reason === "STORE_FAILED") return `Offline, because the storage fails: ${error.message}`;
  return "Offline. Messages are sent later.";
}
