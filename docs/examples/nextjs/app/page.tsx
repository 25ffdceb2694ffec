import { ChatProvider } from "@carillon/client/react/components";
import { chatToken, currentUser, logIn } from "./login";
import { Message, MessageActions, Messenger } from "./messenger";

export default async function Page({ searchParams }: { searchParams: Promise<{ failed?: string }> }) {
  const user = await currentUser();
  if (!user) {
    return (
      <form action={logIn} style={{ display: "grid", gap: 8, width: 280, margin: "20vh auto" }}>
        <label>User <input name="user" pattern="[a-z0-9]+" required /></label>
        <label>Password <input name="password" type="password" required /></label>
        <button>Log in</button>
        {(await searchParams).failed && <p role="alert">The password is wrong.</p>}
      </form>
    );
  }
  const endpoints = [process.env.CARILLON_URL ?? "http://127.0.0.1:7801"];
  return (
    <ChatProvider user={user} token={chatToken} endpoints={endpoints} parts={{ Message, MessageActions }} loading="Loading…">
      <Messenger />
    </ChatProvider>
  );
}
