// The settings dialog: the SDK's sections, and this page's language, theme, notifications and sign-out.
import { signOut } from "@carillon/client/push";
import { SettingsDialog, useChat } from "@carillon/client/react/components";
import { reportError } from "./errors.tsx";
import { useTexts } from "./language.ts";
import { PushSetting } from "./push.tsx";
import { LanguageChoice, LAST_USER_KEY, switchUser } from "./sign-in.tsx";
import { readSetting, writeSetting } from "./storage.ts";

const THEME_KEY = "carillon-theme";

/** Applies a theme and stores it. Default: the stored one. */
export function applyTheme(theme?: string) {
  if (theme) writeSetting(THEME_KEY, theme);
  document.documentElement.dataset.theme = theme ?? readSetting(THEME_KEY) ?? "system";
}

export function Settings({ onClose }: { onClose(): void }) {
  const chat = useChat();
  const texts = useTexts();

  function leave() {
    // Otherwise the installed app would open this user's chat again at its next start.
    writeSetting(LAST_USER_KEY, "");
    signOut(chat).then(() => switchUser(), reportError);
  }

  return (
    <SettingsDialog onClose={onClose}>
      <div className="carillon-section">
        <LanguageChoice />
        <label className="carillon-setting">
          {texts.theme}
          <select
            defaultValue={document.documentElement.dataset.theme}
            onChange={event => applyTheme(event.target.value)}
          >
            <option value="system">{texts.automatic}</option>
            <option value="light">{texts.light}</option>
            <option value="dark">{texts.dark}</option>
          </select>
        </label>
        <PushSetting />
      </div>
      <div className="carillon-section">
        <button className="carillon-command" onClick={() => switchUser()}>
          {texts.switchUser}
        </button>
        <button className="carillon-command" data-danger onClick={leave}>
          {texts.signOut}
        </button>
      </div>
    </SettingsDialog>
  );
}
