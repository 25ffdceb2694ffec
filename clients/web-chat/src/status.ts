import type { Status } from "@carillon/client";
import type { AppTexts } from "./language.ts";

export function describeStatus({ state, endpoint, error }: Status, texts: AppTexts): string {
  if (state === "online") return endpoint ? texts.connectedTo(new URL(endpoint).host) : texts.connected;
  if (state === "connecting") return texts.connecting;
  // Without a reason, the network has failed.
  return error?.reason ? texts.error(error) : texts.isOffline;
}
