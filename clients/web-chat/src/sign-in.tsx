// The demo has no passwords: the address names the user, as in ?as=alice, and a sign-in loads that address.
import { parseInviteLink } from "@carillon/client/messenger";
import { ErrorLine, reportError } from "./errors.tsx";
import { applyLanguage, chosenLanguage, LANGUAGES, useTexts } from "./language.ts";

/** The setting with the last user's id. The installed app starts at `?last`, which opens that user's chat. */
export const LAST_USER_KEY = "carillon-last-user";

/** Opens the page as another user, or without one. An invite link goes along. */
export function switchUser(user?: string) {
  const parameters = new URLSearchParams(location.search);
  // `with` opens a conversation of the previous user, and `last` would select that user again.
  parameters.delete("with");
  parameters.delete("last");
  if (user) parameters.set("as", user);
  else parameters.delete("as");
  const query = `?${parameters}`;
  // The invitation is in the hash. An address with a hash and the same query would not load the page again.
  if (!parseInviteLink(location.href)) location.assign(query);
  else if (query === location.search) location.reload();
  else location.assign(query + location.hash);
}

export function LanguageChoice() {
  const texts = useTexts();
  return (
    <label className="carillon-setting">
      {texts.language}
      <select
        name="language"
        defaultValue={chosenLanguage()}
        onChange={event => applyLanguage(event.target.value).catch(reportError)}
      >
        <option value="">{texts.automatic}</option>
        {[...LANGUAGES].map(([code, [name]]) => (
          <option key={code} value={code} lang={code}>
            {name}
          </option>
        ))}
      </select>
    </label>
  );
}

export function SignIn({ user = "alice", error }: { user?: string; error?: Error }) {
  const texts = useTexts();
  return (
    <main className="carillon carillon-stack sign-in">
      <h1>Carillon</h1>
      <p>{texts.demoHint}</p>
      <ErrorLine error={error} />
      <form className="carillon-stack" action={fields => switchUser(String(fields.get("user")).trim())}>
        <label className="carillon-field">
          {texts.yourUserId}
          <input name="user" dir="ltr" autoCapitalize="off" defaultValue={user} required autoFocus />
        </label>
        <button className="carillon-button" data-kind="primary">
          {texts.openChat}
        </button>
      </form>
      <LanguageChoice />
    </main>
  );
}
