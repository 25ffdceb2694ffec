// The dialog with the user's own profile, privacy settings and devices. `allows` is false for the calls that
// the app reserves for its backend, and their controls are left out.
import type { Device, UserSettings, Who } from "../../../contract.ts";
import { deleteDevice, updateProfile, updateSettings } from "../../../messenger/index.ts";
import { useAllows, useDevices, useProfile, useSettings } from "../../index.ts";
import { Dialog, Tabs } from "../ariakit.tsx";
import { useEnvironment } from "../context.tsx";
import { Icon } from "../icons.tsx";
import {
  Button,
  Choice,
  Field,
  Form,
  NAME_LENGTH_MAX,
  PictureField,
  Switch,
  textOf,
  useAction,
} from "./forms.tsx";
import { PATHS } from "./paths.ts";
import type { SettingsDialogProps } from "./props.ts";
import { List, Row } from "./rows.tsx";

/** The names of the platforms that get the icon of a phone. */
const PHONES: Record<string, string> = { ios: "iOS", android: "Android" };

export function SettingsDialog({ children, onClose }: SettingsDialogProps) {
  const { chat, texts } = useEnvironment();
  const allows = useAllows(chat);
  const profile = useProfile(chat, chat.user);
  const { name, avatar_url } = profile ?? {};

  const general = (
    <>
      <PictureField
        name={name || chat.user}
        picture={avatar_url}
        save={avatar_url => updateProfile(chat, { avatar_url })}
      />
      <Form
        submit={texts.save}
        done={texts.saved}
        onSubmit={fields => updateProfile(chat, { name: textOf(fields, "name") })}
      >
        <Field
          // The field starts again when the profile arrives.
          key={String(!profile)}
          label={texts.yourName}
          name="name"
          defaultValue={name}
          placeholder={chat.user}
          maxLength={NAME_LENGTH_MAX}
        />
      </Form>
      {children}
    </>
  );

  return (
    <Dialog title={texts.settings} onClose={onClose}>
      <Tabs
        tabs={{
          // `children` are the app's own settings. A tab that is `false` is left out.
          general: [texts.general, allows("UpdateProfile") ? general : children],
          privacy: allows("UpdateSettings") && [texts.privacy, <Privacy />],
          devices: allows("ListDevices") && [texts.devices, <DeviceList />],
        }}
      />
    </Dialog>
  );
}

function Privacy() {
  const { chat, texts } = useEnvironment();
  const loaded = useSettings(chat);
  const settings = loaded.value;
  // An empty `List` shows the loading state or the error, with its button to retry.
  if (!settings)
    return <List pages={{ ...loaded, items: [], hasMore: false, loadMore() {} }}>{() => null}</List>;
  const update = (update: UserSettings) => updateSettings(chat, update);
  // `otherwise` is the cluster's default for a setting that the user has never changed.
  const toggle = (label: string, name: "read_receipts" | "presence" | "searchable", otherwise: boolean) => (
    <Switch label={label} value={settings[name] ?? otherwise} save={on => update({ [name]: on })} />
  );

  // The cluster fills in its configured default for these two settings, so the fallback decides nothing.
  const who = (label: string, name: "can_message" | "can_add") => (
    <Choice<Who>
      label={label}
      value={settings[name] ?? "WHO_EVERYONE"}
      options={[
        ["WHO_EVERYONE", texts.everyone],
        ["WHO_CONTACTS", texts.contacts],
        ["WHO_NOBODY", texts.nobody],
      ]}
      save={value => update({ [name]: value })}
    />
  );

  return (
    <div>
      {toggle(texts.showReceipts, "read_receipts", true)}
      {toggle(texts.showPresence, "presence", true)}
      {toggle(texts.beSearchable, "searchable", false)}
      {who(texts.whoMessages, "can_message")}
      {who(texts.whoAdds, "can_add")}
    </div>
  );
}

// Apps can also show this list outside the dialog, so it sets its own class and text direction.
export function DeviceList() {
  const { chat, texts, formats } = useEnvironment();
  const { ask, feedback } = useAction();
  const activity = ({ online, last_seen_ms }: Device) =>
    online ? texts.online : last_seen_ms ? texts.lastSeen(formats.dateTime(last_seen_ms)) : "";

  return (
    <div className="carillon" dir={texts.dir}>
      <List pages={useDevices(chat)}>
        {device => {
          const { device_id: id = "", platform = "" } = device;
          const isPhone = Object.hasOwn(PHONES, platform);
          // Only the rows of other devices offer this. The current device must sign out instead,
          // which also erases its local data.
          const remove = {
            label: texts.removeDevice,
            text: texts.askRemoveDevice,
            action: () => deleteDevice(chat, id),
          };
          return (
            <Row
              key={id}
              icon={<Icon path={isPhone ? PATHS.phone : PATHS.device} />}
              title={isPhone ? PHONES[platform]! : platform === "web" ? texts.browser : platform || id}
              tag={id === chat.device ? texts.thisDevice : undefined}
              detail={activity(device)}
            >
              {id !== chat.device && (
                <Button needs={["DeleteDevice"]} onClick={() => ask(remove)}>
                  {texts.remove}
                </Button>
              )}
            </Row>
          );
        }}
      </List>
      {feedback}
    </div>
  );
}
