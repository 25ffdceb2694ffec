// The session: signing in, renewing and signing out.
//
// The node keeps the session in a cookie. A person signs in through an identity provider (OIDC), with an API
// key, or with a link that `carillon console` prints. Only the provider can renew a session, and that
// redirect reloads the page.
import { useMutation, useQuery } from "@tanstack/react-query";
import { Bell } from "lucide-react";
import { useEffect, useMemo } from "react";
import { useLocation } from "wouter";
import { checkSession, errorOf, now, queries, send, useSession, type Session } from "../api.ts";
import { navigate, useUrlQuery } from "../location.ts";
import { Button, Command, Failure, Field, Loaded, Notice, useTicking } from "../ui/blocks.tsx";
import { plural } from "../ui/format.ts";

/** This long before its end, a session is renewed, or announces its end. */
const RENEWAL_MS = 5 * 60_000;

/** The ways to sign in, which the node returns in place of a session. */
interface Ways {
  oidc?: boolean;
  api_key?: boolean;
}

export const useSessionQuery = () =>
  useQuery({
    queryKey: ["session"],
    staleTime: Infinity,
    retryOnMount: false,
    async queryFn(): Promise<Session | Ways> {
      const response = await send("session");
      // 401 is no failure: its body has the ways to sign in.
      if (!response.ok && response.status !== 401) throw await errorOf(response);
      // The next person must not see what this one has read.
      if (!response.ok) queries.removeQueries({ predicate: query => query.queryKey[0] !== "session" });
      return response.json();
    },
  });

export async function signOut() {
  await send("session", { method: "DELETE" });
  location.reload();
}

/** The address that signs in through the identity provider, and returns to this view. */
const providerUrl = () =>
  `login?next=${encodeURIComponent(location.hash.startsWith("#/login") ? "/" : location.hash.slice(1) || "/")}`;

/** Offers the ways to sign in that the node has. At `#/login/TOKEN` it signs in with that token. */
export function Login() {
  const [[path], [{ error }], session] = [useLocation(), useUrlQuery(), useSessionQuery()];
  const signIn = useMutation({
    async mutationFn(credential: { api_key: string } | { link: string }) {
      const response = await send("session", { method: "POST", body: JSON.stringify(credential) });
      if (!response.ok) throw await errorOf(response);
      // A check that began before the sign-in must not overwrite the new session.
      await queries.cancelQueries();
      queries.setQueryData(["session"], await response.json());
      if (location.hash.startsWith("#/login")) navigate("/", { replace: true });
    },
  });

  // The token is in the URL's fragment, which the browser sends to no server or proxy.
  const link = path.split("/login/")[1];

  useEffect(() => {
    if (!link) return;
    // The browser's history must not keep the token.
    navigate("/login", { replace: true });
    signIn.mutate({ link });
  }, [link]);

  return (
    <main className="login">
      <title>Sign in · Carillon console</title>
      <div className="card">
        <div className="brand">
          <Bell />
          <h1>Carillon console</h1>
        </div>
        {signIn.error ? (
          <Failure error={signIn.error} />
        ) : (
          error && <Notice tone="critical">{LOGIN_ERRORS.get(error) ?? "The sign-in has failed."}</Notice>
        )}
        <Loaded query={session}>
          {ways =>
            "roles" in ways ? (
              <a className="button" data-kind="primary" href="#/">
                Continue as {ways.name}
              </a>
            ) : (
              <>
                {ways.oidc && (
                  <a className="button" data-kind="primary" href={providerUrl()}>
                    Sign in with your identity provider
                  </a>
                )}
                {ways.api_key && (
                  <form
                    className="stack"
                    action={form => signIn.mutate({ api_key: String(form.get("key")).trim() })}
                  >
                    <Field label="API key" name="key" type="password" required />
                    <Button
                      type="submit"
                      kind={ways.oidc ? undefined : "primary"}
                      disabled={signIn.isPending}
                    >
                      Sign in with the key
                    </Button>
                  </form>
                )}
                <div className="stack">
                  <p className="muted">
                    With an admin's or a viewer's certificate, this command prints a link that signs you in.
                    It needs no identity provider and no quorum.
                  </p>
                  <Command>carillon console</Command>
                </div>
              </>
            )
          }
        </Loaded>
      </div>
    </main>
  );
}

/**
 * The texts for the `error` in the URL, with which the node reports a failed sign-in. Anyone can write a URL,
 * so the page shows none of its text.
 */
const LOGIN_ERRORS = new Map(
  Object.entries({
    NO_ROLE: "You have no role in this console. Ask its operator to add one of your groups to console.roles.",
    CLAIM_INVALID:
      "The provider has not given a valid name for you. Verify your email address there, or ask the console's operator.",
    LOGIN_EXPIRED: "The sign-in has expired, or began at another address. Sign in again.",
    LOGIN_DENIED: "The identity provider has denied you access. Ask its administrator.",
    PROVIDER_FAILED:
      "The identity provider has failed. The node's log has the cause. Retry, or sign in another way.",
    OIDC_NOT_CONFIGURED: "This console has no identity provider. Sign in another way.",
  }),
);

/** Renews a session through its provider when that loses no input. Otherwise it announces the end. */
export function Renewal() {
  const { expires_at_ms, login } = useSession();
  const minutes = useTicking(() => (expires_at_ms ? Math.ceil((expires_at_ms - now()) / 60_000) : Infinity));
  // A short session is due after half of its time. Otherwise each renewal would start the next.
  const dueMs = useMemo(
    () => (expires_at_ms ? expires_at_ms - Math.min(RENEWAL_MS, (expires_at_ms - now()) / 2) : Infinity),
    [expires_at_ms],
  );
  const isDue = useTicking(() => now() >= dueMs);

  useEffect(() => {
    if (minutes <= 0) checkSession();
    const inputs = document.querySelectorAll<HTMLInputElement>("main textarea, main input:focus");
    const isBusy = document.querySelector("dialog[open]") || [...inputs].some(input => input.value);
    // One attempt for each session. If the provider is down, the person can go back and use the remaining
    // minutes without another redirect.
    if (isDue && login === "oidc" && !isBusy && sessionStorage.renewed !== String(expires_at_ms)) {
      sessionStorage.renewed = expires_at_ms;
      location.assign(providerUrl());
    }
    // `minutes` changes each minute, so a page that was busy gets another chance.
  }, [minutes, isDue]);

  return (
    isDue && (
      <Notice tone="warning">
        Your session ends within {plural(Math.max(1, minutes), "minute")}.{" "}
        {login === "oidc" ? <a href={providerUrl()}>Renew it</a> : "Then sign in again. This view will stay."}
      </Notice>
    )
  );
}
