import { ErrorLine } from "./errors.tsx";
import { Field, Form } from "./forms.tsx";

/** The installed app opens the chat of this user. */
export const LAST_USER_KEY = "carillon-last-user";

/** Opens the page as another user, or without one. */
export function switchUser(user?: string) {
  const parameters = new URLSearchParams(location.search);
  parameters.delete("with");
  parameters.delete("last");
  if (user) parameters.set("as", user);
  else parameters.delete("as");
  location.assign(`?${parameters}`);
}

export function SignIn({ error }: { error?: Error }) {
  return (
    <main className="carillon sign-in">
      <h1>Carillon</h1>
      <p>This is a demo, so any user id works without a password.</p>
      <Form submit="Open the chat" onSubmit={async field => switchUser(field("user"))}>
        <Field label="Your user id" name="user" defaultValue="alice" required autoFocus />
      </Form>
      <ErrorLine error={error} />
    </main>
  );
}
