// The root of the console: the login, or the frame with the navigation and the page of the URL. Hiding a
// section is only a convenience, because the node checks each call.
import { Bell, Compass, Lock, LogOut } from "lucide-react";
import { Component, useEffect, useRef, type ReactNode } from "react";
import { matchRoute, Redirect, Route, Switch, useLocation, useRouter } from "wouter";
import { SessionContext, useCall, useSession } from "../api.ts";
import { useKubectl, usePartialView } from "../cluster/state.tsx";
import { useHealthOf } from "../pages/overview.tsx";
import { Toasts } from "../ui/action.tsx";
import { Badge, Empty, Notice, Page, useIsOld } from "../ui/blocks.tsx";
import { Login, Renewal, signOut, useSessionQuery } from "./login.tsx";
import { SECTIONS, type Section } from "./routes.ts";
import { Search } from "./search.tsx";

export function App() {
  const { data } = useSessionQuery();
  const [path] = useLocation();
  // Without a session, the node returns the ways to sign in, which have no roles. A login link also works
  // during a session.
  if (!data || !("roles" in data) || path.startsWith("/login")) return <Login />;
  return (
    <SessionContext value={data}>
      <Shell />
    </SessionContext>
  );
}

/** The path that a section's link in the navigation opens. */
const startOf = (section: Section) => Object.keys(section.pages)[0]!.replace("/:id?", "");

/** The frame of all pages. It offers only the sections that the session may open. */
function Shell() {
  const session = useSession();
  const [[path], { parser }] = [useLocation(), useRouter()];
  const sections = SECTIONS.filter(({ needs }) => session.has_tenants || needs !== "Backend.ListTenants");
  // `needs` is a method, or the role "agent": a support agent calls as a user, so no method marks one.
  const allowed = sections.filter(({ needs }) => [...session.methods, ...session.roles].includes(needs));
  // Among all sections, so that a forbidden page gets another message than an unknown one.
  const current = sections.find(({ pages }) =>
    Object.keys(pages).some(one => matchRoute(parser, one, path)[0]),
  );
  const main = useRef<HTMLElement>(null);

  useEffect(() => {
    document.querySelector("nav [aria-current=page]")?.scrollIntoView({ inline: "center" });
    scrollTo(0, 0);
    // The link that opened the page may be gone. The keyboard then continues in the page.
    if (document.activeElement === document.body) main.current?.focus({ preventScroll: true });
  }, [path]);

  return (
    <div className="shell">
      <TopBar />
      <nav aria-label="Pages">
        {[...Map.groupBy(allowed, section => section.group)].map(([group, sections]) => (
          <div key={group}>
            <small>{group}</small>
            {sections.map(section => (
              <a
                key={section.title}
                href={`#${startOf(section)}`}
                aria-current={section === current && "page"}
              >
                <section.icon />
                {section.title}
              </a>
            ))}
          </div>
        ))}
      </nav>
      <main ref={main} tabIndex={-1}>
        <Renewal />
        <PartialView />
        <Boundary path={path}>
          <Switch>
            {allowed.flatMap(({ pages }) =>
              Object.entries(pages).map(([path, Page]) => (
                <Route key={path} path={path}>
                  <Page />
                </Route>
              )),
            )}
            <Route>
              {path === "/" && allowed[0] ? (
                <Redirect to={startOf(allowed[0])} replace />
              ) : (
                <Page title={current?.title ?? "Page not found"}>
                  {current ? (
                    <Empty icon={Lock} title="Your roles do not include this page">
                      You have: {session.roles.join(", ")}.
                    </Empty>
                  ) : (
                    <Empty icon={Compass} title="No page has this address" />
                  )}
                </Page>
              )}
            </Route>
          </Switch>
        </Boundary>
      </main>
      <Toasts />
    </div>
  );
}

/** The cluster's name, the search, the health, and the person who has signed in. */
function TopBar() {
  const session = useSession();
  return (
    <header className="top">
      <a className="brand" href="#/">
        <Bell />
        <span>
          <b>Carillon</b>
          <small className="carillon-ellipsis">{session.cluster_name}</small>
        </span>
      </a>
      <Search />
      <Health />
      <div className="person">
        <span>
          <b className="carillon-ellipsis">
            {session.login === "development" ? "Development mode" : session.name}
          </b>
          <small className="carillon-ellipsis">
            {session.login === "development" ? "all roles" : session.roles.join(", ")} · node{" "}
            {session.node_id}
          </small>
        </span>
        {session.login !== "development" && (
          <button className="carillon-icon-button" aria-label="Sign out" title="Sign out" onClick={signOut}>
            <LogOut />
          </button>
        )}
      </div>
    </header>
  );
}

/** The cluster's health, on each page. An old answer proves nothing, so it shows as unknown. */
function Health() {
  const query = useCall("Admin.ListProblems", {}, { live: true });
  const { tone, name } = useHealthOf()((!useIsOld(query) && query.data?.health) || "HEALTH_UNSPECIFIED");
  if (!query.isEnabled || !query.isFetched) return null;
  return (
    <a className="health" href="#/overview" aria-live="polite">
      <Badge tone={tone}>{name}</Badge>
    </a>
  );
}

/** Says on each page that the states of nodes and shards are only what this node sees. */
function PartialView() {
  const [view, kubectl] = [usePartialView(), useKubectl()];
  if (!view) return null;
  return (
    <Notice tone="warning">
      This is only the view of node {view.node}, which reaches {view.nodes_up} of {view.nodes} nodes. It may
      be cut off while chat works on the others. Before you act, open the console of another node:{" "}
      <code>{kubectl ? kubectl.command(`carillon console ${kubectl.name}`) : "carillon console"}</code> looks
      for one that shows a quorum.
    </Notice>
  );
}

/** Keeps the navigation when a page fails to render. */
class Boundary extends Component<{ path: string; children: ReactNode }, { error?: unknown }> {
  override state: { error?: unknown } = {};
  static getDerivedStateFromError = (error: unknown) => ({ error });
  override componentDidUpdate({ path }: { path: string }) {
    if (this.state.error && path !== this.props.path) this.setState({ error: undefined });
  }
  override render() {
    if (!this.state.error) return this.props.children;
    return <Notice tone="critical">This page has failed: {String(this.state.error)}. Reload it.</Notice>;
  }
}
