import type { WebPush } from "../../push/web.ts";
import { usePush } from "../views.ts";
import { useEnvironment } from "./context.tsx";
import { IconButton, ICONS } from "./icons.tsx";

export interface PushBannerProps {
  /** The result of `webPush`. */
  push: WebPush;
  /** Adds a button that dismisses the banner. Your app then hides it. */
  onDismiss?: () => void;
  className?: string;
}

/** Offers to turn notifications on, and shows why that has failed. It is empty while there is nothing to offer. */
export function PushBanner({ push, onDismiss, className = "" }: PushBannerProps) {
  const { texts } = useEnvironment();
  const { state, error, enable } = usePush(push);
  // In the other states, notifications are on, not available, or blocked in the browser's settings.
  if (state !== "off" && state !== "enabling") return null;
  return (
    <div className={`carillon carillon-push-banner ${className}`} dir={texts.dir}>
      <div>
        <button type="button" className="carillon-link-button" disabled={state !== "off"} onClick={enable}>
          {texts.enableNotifications}
        </button>
        {error && <p role="alert">{texts.error(error)}</p>}
      </div>
      {onDismiss && <IconButton path={ICONS.close} label={texts.notNow} onClick={onDismiss} />}
    </div>
  );
}
