import type { contract } from "@carillon/client";
import { signOut } from "@carillon/client/push";
import { useProfile } from "@carillon/client/react";
import { useChat } from "@carillon/client/react/components";
import { useEffect, useState } from "react";
import { ErrorLine } from "./errors.tsx";
import { Dialog, Field, Form, PictureField, Switch, useAction } from "./forms.tsx";
import { PushSetting } from "./push.tsx";
import { LAST_USER_KEY, switchUser } from "./sign-in.tsx";
import { readSetting, writeSetting } from "./storage.ts";

const THEME_KEY = "carillon-theme";

/** Applies a theme and stores it. Default: the stored one. */
export function applyTheme(theme?: string) {
  if (theme) writeSetting(THEME_KEY, theme);
  document.documentElement.dataset.theme = theme ?? readSetting(THEME_KEY) ?? "system";
}

export function Settings({ onClose }: { onClose(): void }) {
  const chat = useChat();
  const profile = useProfile(chat, chat.user);
  const updateProfile = (update: contract.ProfileUpdate) => chat.call("UpdateProfile", { update });
  return (
    <Dialog title="Settings" onClose={onClose}>
      <PictureField
        name={profile?.name || chat.user}
        picture={profile?.avatar_url}
        save={avatar_url => updateProfile({ avatar_url })}
      />
      <Form className="inline" submit="Save" onSubmit={field => updateProfile({ name: field("name") })}>
        <Field label="Your name" name="name" defaultValue={profile?.name} placeholder={chat.user} />
      </Form>
      <div>
        <label className="setting">
          Theme
          <select
            defaultValue={document.documentElement.dataset.theme}
            onChange={event => applyTheme(event.target.value)}
          >
            <option value="system">System</option>
            <option value="light">Light</option>
            <option value="dark">Dark</option>
          </select>
        </label>
        <PushSetting />
        <Privacy />
      </div>
      <button className="carillon-link-button" onClick={() => switchUser()}>
        Switch the user
      </button>
      <SignOut />
    </Dialog>
  );
}

function SignOut() {
  const chat = useChat();
  const { run, busy, error } = useAction();
  async function leave() {
    writeSetting(LAST_USER_KEY, "");
    await signOut(chat);
    switchUser();
  }
  return (
    <>
      <button className="carillon-link-button" disabled={busy} onClick={() => run(leave)}>
        Sign out, and erase this browser's messages
      </button>
      <ErrorLine error={error} />
    </>
  );
}

/** The settings that the cluster stores for all devices. */
function Privacy() {
  const chat = useChat();
  const [settings, setSettings] = useState<contract.UserSettings>();
  const { run, error } = useAction();
  useEffect(() => run(async () => setSettings((await chat.call("GetSettings", {})).settings ?? {})), [chat]);
  const update = (update: contract.UserSettings) =>
    run(async () => setSettings((await chat.call("UpdateSettings", { update })).settings));
  return (
    <>
      {settings && (
        <>
          <Switch
            label="Show others what I have read"
            on={settings.read_receipts ?? true}
            onChange={read_receipts => update({ read_receipts })}
          />
          <Switch
            label="Show others when I am online"
            on={settings.presence ?? true}
            onChange={presence => update({ presence })}
          />
        </>
      )}
      <ErrorLine error={error} />
    </>
  );
}
