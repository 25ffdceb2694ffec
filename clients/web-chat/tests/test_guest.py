"""The components inside of another app: in its dialogs, and with its colours."""

import pytest

from browser import element
from page import labelled
from servers import serve
from test_docs import build, projects  # noqa: F401

# Both dialogs are small, moved and clipped, and above all else. They have their own accent.
APP = """
    import { ChatProvider, ConversationView } from "@carillon/client/react/components";
    import "@carillon/client/react/styles.css";
    import * as Radix from "@radix-ui/react-dialog";
    import { StrictMode, useState } from "react";
    import { createRoot } from "react-dom/client";
    const { user, other, host } = Object.fromEntries(new URLSearchParams(location.search));
    const style = {
      position: "fixed", inset: "50% 1rem auto auto", transform: "translateY(-50%)", width: 380, height: 420,
      overflow: "hidden", zIndex: 9999, "--carillon-accent": "rgb(0, 100, 0)",
    } as const;
    const show = (dialog: HTMLDialogElement | null) => dialog?.showModal();
    function App() {
      const [isOpen, setOpen] = useState(true);
      const chat = <ConversationView id={`@${other}`} />;
      if (host === "native") {
        return isOpen && <dialog id="host" ref={show} style={style} onClose={() => setOpen(false)}>{chat}</dialog>;
      }
      return (
        <Radix.Root open={isOpen} onOpenChange={setOpen}>
          <Radix.Portal>
            <Radix.Overlay style={{ position: "fixed", inset: 0, zIndex: 9999 }} />
            <Radix.Content id="host" style={style}><Radix.Title hidden>Chat</Radix.Title>{chat}</Radix.Content>
          </Radix.Portal>
        </Radix.Root>
      );
    }
    createRoot(document.getElementById("root")!).render(
      <StrictMode><ChatProvider endpoints={["http://127.0.0.1:7801"]} user={user}><App /></ChatProvider></StrictMode>,
    );
"""
LIGHT, DARK = "rgb(244, 245, 249)", "rgb(16, 17, 24)"


def background(selector: str) -> str:
    return f"getComputedStyle({element(selector)}).backgroundColor"


@pytest.fixture(scope="module")
def app(projects, site):  # noqa: F811
    with serve(build(projects / "guest", {"main.tsx": APP}, site.nodes[0].web)) as url:
        yield url


@pytest.fixture(params=["radix", "native"])
def page(request, app, alice, bob, visit):
    bob.say(f"@{alice.id}", "Cheap watches")
    opened = visit(f"{app}?user={alice.id}&other={bob.id}&host={request.param}")
    opened.sees(".carillon-text", "Cheap watches")
    return opened


def test_menus_forms_and_pickers_work_in_a_dialog_of_the_app(page):
    page.act("Cheap watches", "Report the message")
    page.click(".carillon-report label", "Spam")
    page.type(".carillon-report textarea", "Again")
    page.wait_for("document.activeElement.value", "Again")
    assert page.run(background(".carillon-report [type=submit]")) == "rgb(0, 100, 0)"
    page.click(".carillon-report [type=submit]")
    page.shows(".carillon-report textarea")
    page.click(".carillon-dialog-title button")
    page.act("Cheap watches", "Add a reaction")
    page.click(".carillon-popover button", "👍")
    page.sees(".carillon-reaction", "👍")
    page.send("**No**, see https://example.com")
    page.sees(".carillon-text strong", "No")
    page.sees(".carillon-text a")


def test_escape_closes_one_thing_at_a_time(page):
    page.act("Cheap watches", "Report the message")
    page.click(".carillon-report textarea")
    page.press("Escape")
    page.shows(".carillon-report")
    page.click(labelled("Attach or schedule"))
    page.wait_for("document.activeElement.role", "menuitem")
    page.press("Escape")
    page.wait_for("document.activeElement.ariaLabel", "Attach or schedule")
    page.act("Cheap watches", "Reply")
    page.sees(".carillon-composer .carillon-reply")
    page.press("Escape")
    page.shows(".carillon-composer .carillon-reply")
    page.sees("#host")
    page.press("Escape")
    page.shows("#host")


def test_the_page_stays_usable_when_the_app_hides_an_open_form(page):
    page.act("Cheap watches", "Report the message")
    page.sees(".carillon-report")
    page.run("host.style.display = 'none'")
    page.shows(".carillon-report, [inert]")


def test_the_colours_follow_the_page_and_not_the_system(page):
    page.command("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": "dark"}])
    for change, colour in [
        ("0", LIGHT),
        ("document.documentElement.style.colorScheme = 'light dark'", DARK),
        ("host.style.colorScheme = 'light'", LIGHT),
        ("document.documentElement.className = 'dark'", DARK),
    ]:
        page.run(change)
        page.wait_for(background(".carillon-timeline"), colour)
