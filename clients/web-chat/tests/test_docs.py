"""Compiles the code of the tutorial and of the React page with the packed SDK, and uses it."""

import json
import pathlib
import re
import shutil
import subprocess

import pytest

from browser import element
from page import ALT, SDK, SHIFT, png
from servers import serve, wait_until

DOCS = SDK.parents[1] / "docs"
WEB_CHAT = SDK.parent / "web-chat"
# The addresses in the pages: those of the nodes of `make run`.
ENDPOINTS = re.compile(r"127\.0\.0\.1:780\d")
# What src/main.tsx of Vite's template does.
MAIN = """
    import { StrictMode } from "react";
    import { createRoot } from "react-dom/client";
    import "./index.css";
    import App from "./App.tsx";
    createRoot(document.getElementById("root")!).render(<StrictMode><App /></StrictMode>);
"""
# Uses the hooks that neither the tutorial nor the web chat runs.
HOOKS = """
    import { openChat } from "@carillon/client";
    import { useProfileSearch, usePublicGroupSearch, useSearch } from "@carillon/client/react";
    import { useFeed } from "@carillon/client/react/feed";
    import { createRoot } from "react-dom/client";
    const chat = await openChat({ endpoints: ["http://127.0.0.1:7801"], user: "ALICE" });
    function App() {
      const feed = useFeed(chat);
      const order = "SEARCH_ORDER_ATTRIBUTE_ASCENDING";
      const hits = useSearch(chat, "", { order, orderAttribute: "price" });
      const profiles = useProfileSearch(chat, "BOB");
      const groups = usePublicGroupSearch(chat, "zither");
      return (
        <main>
          <button onClick={() => feed.follow("BOB")}>Follow</button>
          {feed.items.map(item => <p className="post" key={item.id}>{item.text}</p>)}
          {hits.items.map(hit => <p className="hit" key={hit.snippet}>{hit.snippet}</p>)}
          {profiles.items.map(one => <p className="profile" key={one.user_id}>{one.name}</p>)}
          {groups.items.map(one => <p className="group" key={one.conversation_id}>{one.name}</p>)}
          {[hits, profiles, groups].map(pages => pages.error?.message)}
        </main>
      );
    }
    createRoot(document.getElementById("root")!).render(<App />);
"""
# Replaces or wraps each part. One of them fails for one message. It also trusts a host, and has an event.
PARTS = """
    import * as ui from "@carillon/client/react/components";
    import { sendEvent } from "@carillon/client/messenger";
    import { useEvents } from "@carillon/client/react";
    import "@carillon/client/react/styles.css";
    import { StrictMode, useState } from "react";
    import { createRoot } from "react-dom/client";
    const parts: ui.Parts = {
      Message(props) {
        if (props.item.text === "poison") throw new Error("a bug of the app");
        if (!props.item.text) return <ui.DefaultMessage {...props} />;
        return <ui.DefaultMessage {...props}><p className="bubble">{props.item.text}</p></ui.DefaultMessage>;
      },
      MessageActions: props => (
        <ui.DefaultMessageActions {...props}>
          <button className="action" onClick={() => props.commands.react?.("+1")}>+1</button>
        </ui.DefaultMessageActions>
      ),
      ConversationRow: props => <><ui.DefaultConversationRow {...props} /><i className="row">!</i></>,
      Avatar: ({ name }) => <i className="avatar">{name}</i>,
      ComposerButtons: props => (
        <ui.DefaultComposerButtons {...props}>
          <button className="greet" onClick={() => props.insert("Hi ")}>Hi</button>
        </ui.DefaultComposerButtons>
      ),
      EmojiPicker: ({ onPick }) => <button className="emoji" onClick={() => onPick(":)")}>:)</button>,
      EmptyState: ({ kind }) => <p className="empty">{kind}</p>,
    };
    function Wave({ id }: { id: string }) {
      const chat = ui.useChat();
      const [last, setLast] = useState("none");
      useEvents(chat, id, ({ type, data }) => setLast(`${type} ${data}`));
      return <button className="wave" onClick={() => sendEvent(chat, id, "wave", 1)}>{last}</button>;
    }
    const { user, host = "" } = Object.fromEntries(new URLSearchParams(location.search));
    function App() {
      const [id, setId] = useState<string>();
      return (
        <ui.ChatProvider endpoints={["http://127.0.0.1:7801"]} user={user} parts={parts} mediaHosts={[host]}>
          <main style={{ position: "fixed", inset: 0, display: "grid", gridTemplate: "100% / 20rem 1fr" }}>
            <ui.ConversationListView onSelect={setId} />
            {id && <ui.ConversationView id={id} renderHeader={() => <Wave id={id} />} />}
          </main>
        </ui.ChatProvider>
      );
    }
    createRoot(document.getElementById("root")!).render(<StrictMode><App /></StrictMode>);
"""
# A feed in Arabic with its own part for posts, or a conversation in the flat layout.
LAYOUTS = """
    import { openChat } from "@carillon/client";
    import { ARABIC } from "@carillon/client/react/ar";
    import { ChatProvider, ConversationView } from "@carillon/client/react/components";
    import { useFeed } from "@carillon/client/react/feed";
    import { DefaultPost, FeedView, type PostProps } from "@carillon/client/react/social";
    import "@carillon/client/react/styles.css";
    import "@carillon/client/react/social.css";
    import { createRoot } from "react-dom/client";
    const { user = "", id } = Object.fromEntries(new URLSearchParams(location.search));
    const chat = await openChat({ endpoints: ["http://127.0.0.1:7801"], user });
    const Post = (props: PostProps) => <DefaultPost {...props}><q>{props.item.text}</q></DefaultPost>;
    const Feed = () => <FeedView feed={useFeed(chat)} />;
    createRoot(document.getElementById("root")!).render(id ? (
      <ChatProvider chat={chat} layout="flat">
        <main style={{ position: "fixed", inset: 0 }}>
          <ConversationView id={id} renderHeader={() => <h1>Team</h1>} />
        </main>
      </ChatProvider>
    ) : <ChatProvider chat={chat} texts={ARABIC} parts={{ Post }}><Feed /></ChatProvider>);
"""
# The team chat in Arabic.
TEAM = """
    import { ARABIC } from "@carillon/client/react/ar";
    import { ChatProvider } from "@carillon/client/react/components";
    import { TeamChat } from "@carillon/client/react/team";
    import "@carillon/client/react/styles.css";
    import "@carillon/client/react/team.css";
    import { StrictMode } from "react";
    import { createRoot } from "react-dom/client";
    const user = location.search.slice(1);
    createRoot(document.getElementById("root")!).render(
      <StrictMode>
        <ChatProvider endpoints={["http://127.0.0.1:7801"]} user={user} texts={ARABIC} layout="flat">
          <div style={{ position: "fixed", inset: 0 }}><TeamChat title="Acme" /></div>
        </ChatProvider>
      </StrictMode>,
    );
"""
TUTORIAL_LINES_MAX = 99
# The options of Vite's template for React with TypeScript.
COMPILER_OPTIONS = {
    "target": "es2023",
    "module": "esnext",
    "moduleResolution": "bundler",
    "jsx": "react-jsx",
    **dict.fromkeys(["strict", "noEmit", "skipLibCheck", "verbatimModuleSyntax", "noUnusedLocals"], True),
    "allowImportingTsExtensions": True,
    "types": ["vite/client"],
}


def blocks(page: str, language: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```$", (DOCS / page).read_text(), re.MULTILINE | re.DOTALL)


@pytest.fixture(scope="module")
def projects(tmp_path_factory) -> pathlib.Path:
    """A directory whose node_modules has the packed SDK, and the SDK's versions of the other packages."""
    directory = tmp_path_factory.mktemp("projects")
    package = directory / "node_modules/@carillon/client"
    package.mkdir(parents=True)
    subprocess.run(["npm", "pack", "--silent", "--pack-destination", directory], cwd=SDK, check=True)
    subprocess.run(["tar", "xf", *directory.glob("*.tgz"), "--strip-components=1"], cwd=package, check=True)
    peers = json.loads((SDK / "package.json").read_text())["peerDependencies"]
    for name in ["vite", "@types", "@radix-ui", *peers]:
        (directory / "node_modules" / name).symlink_to(SDK / "node_modules" / name)
    return directory


def build(project: pathlib.Path, files: dict[str, str], address: str) -> pathlib.Path:
    """Checks the types of an app and builds it, as `npm run build` does. Returns the built directory."""
    (project / "src").mkdir(parents=True)
    for name, text in files.items():
        (project / "src" / name).write_text(ENDPOINTS.sub(address, text))
    shutil.copy(WEB_CHAT / "index.html", project)
    (project / "tsconfig.json").write_text(
        json.dumps({"compilerOptions": COMPILER_OPTIONS, "include": ["src"]})
    )
    for command, *arguments in [["tsc"], ["vite", "build", "--logLevel", "warn"]]:
        subprocess.run([SDK / "node_modules/.bin" / command, *arguments], cwd=project, check=True)
    return project / "dist"


def tutorial_files() -> dict[str, str]:
    """Returns the blocks by the file name in their first line."""
    found = blocks("start/tutorial.md", "(?:tsx?|css)")
    return {re.match(r"(?://|/\*) src/(\S+)", block)[1]: block for block in found}


def test_tutorial_has_under_100_lines():
    lines = "".join(tutorial_files().values()).splitlines()
    assert len(lines) <= TUTORIAL_LINES_MAX
    assert max(map(len, lines)) <= 110


def test_two_people_chat_in_tutorial_app(site, projects, alice, bob, visit, tmp_path):
    bob.say(f"@{alice.id}", "Lunch?")
    files = {"main.tsx": MAIN, **tutorial_files()}
    with serve(build(projects / "tutorial", files, site.nodes[0].web)) as url:
        left, right = visit(f"{url}?as={alice.id}"), visit(f"{url}?as={bob.id}")
        left.shows("nav mark", "1")
        left.click("nav button", "Bob")
        right.click("nav button", "Alice")
        left.shows("nav mark")
        left.type("[name=text]", "Yes!")
        left.press("Enter")
        right.shows("article p", "Lunch?", "Yes!")
        right.click("article button", "👍")
        left.shows("article button", "👍 ", "👍 1")
        (tmp_path / "view.png").write_bytes(png(240, 120))
        right.choose_file("[type=file]", tmp_path / "view.png")
        left.wait_for(f"{element('article img')}?.naturalWidth", 240)
        left.shows("nav small", "view.png")


def test_react_page_compiles_and_its_first_app_works(site, projects, alice, bob, visit):
    pages = ["react", "react-dialogs", "react-team"]
    first, *others = [block for page in pages for block in blocks(f"sdks/{page}.md", "tsx")]
    files = {"main.tsx": first.replace('"alice"', f'"{alice.id}"')}
    files |= {f"part-{number}.tsx": block for number, block in enumerate(others)}
    bob.say(f"@{alice.id}", "Lunch?")
    with serve(build(projects / "react", files, site.nodes[0].web)) as url:
        page = visit(url)
        page.click(".carillon-row", "Bob")
        page.send("Yes!")
        page.shows("[data-delivery=sent] .carillon-text", "Lunch?", "Yes!")


@pytest.fixture(scope="module")
def parts_app(site, projects) -> pathlib.Path:
    return build(projects / "parts", {"main.tsx": PARTS}, site.nodes[0].web)


def test_trusted_host_loads_at_once_and_event_reaches_the_other_user(parts_app, alice, bob, visit):
    (parts_app / "view.png").write_bytes(png(240, 120))
    with serve(parts_app) as url, serve(parts_app) as other:
        pictures = [{"image": {"media": {"url": f"{host}view.png"}}} for host in (url, other)]
        bob.say(f"@{alice.id}", "", attachments=pictures)
        left, right = (visit(f"{url}?user={user.id}&host={url.split('/')[2]}") for user in (alice, bob))
        for page in (left, right):
            page.click(".row")
            page.wait_for(f"{element('.carillon-picture img')}?.naturalWidth", 240)
            page.sees(".carillon-consent", other.split("/")[2])
        # The cluster drops an event until both have the conversation open.
        wait_until(
            lambda: left.click(".wave") or right.run(f"{element('.wave')}.textContent") == "wave 1",
            "the event",
        )
        left.shows(".wave", "none")


def test_parts_are_replaced_and_one_failure_leaves_the_others(parts_app, alice, bob, visit):
    with serve(parts_app) as url:
        page = visit(f"{url}?user={alice.id}")
        page.shows(".empty", "conversations")
        bob.say(f"@{alice.id}", "poison")
        page.shows(".avatar", "Bob")
        page.click(".row")
        page.shows(".carillon-system", "This message cannot be shown.")
        page.click(".greet")
        page.click('[aria-label="Emoji"]')
        page.click(".emoji")
        page.wait_for("document.activeElement.value", "Hi :)")
        page.press("Enter")
        page.click("[data-delivery=sent] .bubble", "Hi :)")
        page.click("[data-own=true] .action")
        page.shows(".carillon-reaction", "+1 1")


def test_hooks_show_feed_and_search_results(site, projects, alice, bob, visit):
    for text, price in [("Desk", "45"), ("Lamp", "9.5"), ("Bike", "120")]:
        bob.say(f"@{alice.id}", text, attributes={"price": price})
    alice.wait_until_found("Bike")
    bob.say(f"posts:{bob.id}", "First light")
    bob.call("UpdateSettings", update={"searchable": True})
    public = {"join_rule": "JOIN_RULE_PUBLIC"}
    bob.call("CreateConversation", name="Zither players", request_id="zither", update=public)
    files = {"main.tsx": HOOKS.replace("ALICE", alice.id).replace("BOB", bob.id)}
    with serve(build(projects / "hooks", files, site.nodes[0].web)) as url:
        page = visit(url)
        page.shows(".hit", "Lamp", "Desk", "Bike")
        page.shows(".profile", "Bob")
        page.shows(".group", "Zither players")
        page.click("button", "Follow")
        page.shows(".post", "First light")
        bob.say(f"posts:{bob.id}", "Sunset")
        page.shows(".post", "Sunset", "First light")


@pytest.fixture(scope="module")
def layouts_app(site, projects) -> pathlib.Path:
    return build(projects / "layouts", {"main.tsx": LAYOUTS}, site.nodes[0].web)


def test_feed_has_its_own_part_and_language_and_loads_older_posts(layouts_app, alice, visit):
    alice.say_many((f"posts:{alice.id}", f"post {number}.") for number in range(60))
    with serve(layouts_app) as url:
        page = visit(f"{url}?user={alice.id}")
        page.sees(".carillon-feed:dir(rtl) q", "post 59.")
        page.wait_for(f"{element('.carillon-post-buttons button')}.textContent.trim()", "إعجاب")
        page.run("scrollTo(0, document.body.scrollHeight)")
        page.wait_for("document.querySelectorAll('q').length", 60)


def test_flat_layout_starts_all_messages_at_one_side_with_their_senders(layouts_app, alice, bob, visit):
    seq = bob.say(f"@{alice.id}", "Lunch?")
    bob.say(f"@{alice.id}", "There is a new place around the corner, and it has a garden. " * 3)
    alice.say(f"@{bob.id}", "Yes!", reply_to_seq=seq)
    with serve(layouts_app) as url:
        page = visit(f"{url}?user={alice.id}&id=@{bob.id}")
        page.shows("button.carillon-sender", "Bob", "Alice")
        page.shows(".carillon-avatar", "B", "A")
        page.act("garden", "Reply")
        page.send("At noon")
        page.sees("[data-delivery=sent] .carillon-text", "At noon")
        sides = "[...document.querySelectorAll('.carillon-text')].map(one => one.getBoundingClientRect().x)"
        assert len(set(page.run(sides))) == 1
        page.check_accessibility()


def test_team_sidebar_is_bounded_and_reaches_old_unread_row(site, projects, alice, bob, visit):
    muted = bob.create_group("Alerts", alice)
    alice.call(
        "UpdateConversationState", conversation_id=muted, notifications={"level": "NOTIFICATION_LEVEL_NONE"}
    )
    bob.say(muted, "Disk full")
    bob.say(f"@{alice.id}", "Lunch?")
    alice.say_many((f"@{alice.id}-customer-{number}", "Hello") for number in range(1_000))
    with serve(build(projects / "team", {"main.tsx": TEAM}, site.nodes[0].web)) as url:
        page = visit(f"{url}?{alice.id}")
        directs = "document.querySelectorAll('nav .carillon-avatar').length"
        page.shows("nav:dir(rtl) [data-unread=true] bdi", "Bob")
        page.shows("[data-muted=true] bdi", "Alerts")
        page.wait_for(directs, 30)
        page.check_accessibility()
        page.run("document.querySelector('.carillon-team-sidebar').scrollTo(0, 1e6)")
        page.click(".carillon-team-row", "عرض المزيد")
        page.wait_for(directs, 60)
        page.press("ArrowDown", modifiers=ALT | SHIFT)
        page.sees(".carillon-message", "Lunch?")
        page.sees("nav [aria-current=true]", "Bob")


def test_web_chat_compiles_as_a_copy_in_a_vite_project(projects):
    files = {file.name: file.read_text() for file in (WEB_CHAT / "src").iterdir()}
    assert (build(projects / "web-chat", files, "") / "index.html").exists()
