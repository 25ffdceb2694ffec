"""Only the reader moves the reader's place. `CARILLON_TEST_SEED` chooses another mix of events."""

import json
import os
import random
from concurrent.futures import ThreadPoolExecutor

import pytest

from browser import element
from page import Page, labelled, with_text
from servers import User, wait_until

SEED = int(os.environ.get("CARILLON_TEST_SEED", "1"))
OLD_MESSAGES = 300
LOG = element("[role=log]")
# Checks each frame. Resize observers run last before the paint, in the order of their creation. So this one
# sees what the reader sees, however slow the machine is. `watch` is "end", "anchor", or unset.
WATCH = """{
    const log = document.querySelector("[role=log]");
    const items = () => [...log.querySelectorAll(".carillon-item")];
    const box = one => one.getBoundingClientRect();
    const topOf = one => box(one).top - box(log).top;
    window.faults = [];
    window.showsEnd = () =>
        log.scrollHeight - log.scrollTop - log.clientHeight < 2 && box(items().at(-1)).bottom <= box(log).bottom;
    window.look = watch => new Promise(done => Object.assign(window, { watch, anchor: undefined, done }));

    function check() {
        if (window.watch === "end" && !showsEnd()) faults.push("the end has left the screen");
        if (window.watch !== "anchor") return;
        if (!anchor) {
            const [first, second] = items().filter(one => box(one).bottom > box(log).top);
            const item = topOf(first) + box(first).height > log.clientHeight / 2 ? first : second;
            anchor = { item, top: topOf(item) };
        }
        const moved = anchor.item.isConnected ? topOf(anchor.item) - anchor.top : NaN;
        // If too little is left below the anchor to fill the screen, it has to move down.
        if (moved > 0 && showsEnd()) anchor.top += moved;
        else if (!(Math.abs(moved) < 2)) faults.push(`${anchor.item.innerText.slice(0, 30)} moved by ${moved}`);
    }
    const probe = document.body.appendChild(document.createElement("div"));
    probe.style.cssText = "position: fixed; top: 0; height: 1px";
    new ResizeObserver(() => (check(), window.done?.())).observe(probe);
    (function frame() {
        probe.style.width = probe.style.width === "1px" ? "2px" : "1px";
        requestAnimationFrame(frame);
    })();
}"""
# The messages with a toolbar that are wholly on the screen.
WHOLE_MESSAGES = f"""[...document.querySelectorAll(".carillon-message[data-delivery=sent]")].filter(one => {{
    const [box, screen] = [one, {LOG}].map(part => part.getBoundingClientRect());
    return box.top > screen.top + 40 && box.bottom < screen.bottom - 40;
}})"""


class Answer:
    """A message that grows."""

    def __init__(self, page: Page, sender: User, chat: str, name: str, markdown: bool = True) -> None:
        self.page, self.sender, self.chat, self.text = page, sender, chat, ""
        self.fields = {"client_message_id": name, "markdown": markdown}

    def grow(self, piece: str, last_words: str | None) -> None:
        """Adds a piece. With `last_words`, repeats it until they show, because pieces may get lost."""
        self.text += piece

        def is_shown() -> bool:
            partial = {**self.fields, "text": self.text}
            self.sender.call("SendPartialMessage", conversation_id=self.chat, partial=partial)
            return not last_words or self.page.run(f"!!{with_text('[data-partial]', last_words)}")

        wait_until(is_shown, last_words)

    def finish(self) -> None:
        content = {"text": self.text, "markdown": self.fields["markdown"]}
        name = self.fields["client_message_id"]
        self.sender.call("SendMessage", conversation_id=self.chat, client_message_id=name, content=content)
        self.page.shows("[data-partial]")


class Mix:
    """The events in a conversation, and what its reader does."""

    def __init__(self, page: Page, writer: User, chat: str) -> None:
        self.page, self.writer, self.chat = page, writer, chat
        self.random = random.Random(SEED)
        self.count = OLD_MESSAGES
        self.watch = None

    def look(self, watch: str | None, script: str = "0") -> None:
        self.watch = watch
        self.page.run(f"({script}, look({json.dumps(watch)}))")

    def text(self) -> str:
        self.count += 1
        words = "some words that wrap " * self.random.choice([0, 0, 3, 12])
        return f"message {self.count}. {words}" + "\nline" * self.random.choice([0, 0, 1, 6])

    def seqs(self) -> dict[str, int]:
        stored = self.writer.call("ListMessages", conversation_id=self.chat, page_size=500)["messages"]
        return {one["content"]["text"].strip(): one["seq"] for one in stored if "content" in one}

    def follow(self) -> None:
        if self.watch != "end":
            self.look(None)
            self.page.wait_for(f"({LOG}.scrollTop = {LOG}.scrollHeight, showsEnd())", True)
            self.look("end")

    def scroll_up(self) -> None:
        self.look("anchor", f"{LOG}.scrollTop -= {self.random.choice([5, 30, 200, 900])}")

    def older_page(self) -> None:
        self.look("anchor", f"{LOG}.scrollTop = {self.random.choice([0, 150])}")
        self.page.wait_for(f"{LOG}.scrollTop > 1000 || !!{with_text('.carillon-text', 'message 0.')}", True)

    def arrivals(self) -> None:
        for _ in range(self.random.randint(1, 6)):
            self.writer.say(self.chat, self.text())
        self.page.sees(".carillon-row-preview", f"message {self.count}.")
        if self.watch == "end":
            self.page.wait_for(f"!!{with_text('.carillon-text', f'message {self.count}.')}", True)

    def edit(self) -> None:
        shown = (
            "[...document.querySelectorAll('[data-own=false] .carillon-text')].map(one => one.textContent)"
        )
        seqs = self.seqs()
        if texts := [text for text in self.page.run(shown) if text in seqs]:
            old = texts[int(self.random.random() * len(texts))]
            content = {"text": self.text()}
            self.writer.call("EditMessage", conversation_id=self.chat, seq=seqs[old], content=content)
            self.page.wait_for(f"{shown}.includes({json.dumps(old)})", False)

    def growing_answer(self) -> None:
        """A reader who follows scrolls up inside of the answer, once it is taller than the screen."""
        answer = Answer(self.page, self.writer, self.chat, f"answer-{self.random.random()}")
        is_shown = self.watch == "end"
        for piece in range(6):
            answer.grow(f"- piece {piece}\n" * 12, f"piece {piece}" if is_shown else None)
            if is_shown and piece == 3:
                self.look("anchor", f"{LOG}.scrollTop -= {self.random.choice([5, 30, 200])}")
        answer.finish()

    def late_picture(self) -> None:
        """Our pictures have their size from the start. Those of an app's `renderAttachment` may not."""
        self.page.run(f"""{{
            const bubbles = document.querySelectorAll(".carillon-bubble-content");
            const picture = bubbles[Math.floor({self.random.random()} * bubbles.length)].appendChild(new Image());
            picture.src = "data:image/svg+xml,<svg xmlns='http://www.w3.org/2000/svg' width='90' height='170'/>";
            picture.decode();
        }}""")

    def send(self) -> None:
        """Sends while messages arrive, so that they go in above the unsent one."""
        others, own = [self.text() for _ in range(10)], self.text()
        self.page.type(".carillon-input", own)
        if self.watch != "end":
            self.look(None)
        with ThreadPoolExecutor() as pool:
            writing = pool.submit(lambda: [self.writer.say(self.chat, text) for text in others])
            self.page.press("Enter")
            writing.result()
        wait_until(lambda: own.strip() in self.seqs(), own)
        self.page.wait_for("showsEnd()", True)
        self.page.shows("[data-delivery=sending], [data-delivery=queued]")
        self.look("end")
        self.arrivals()

    def menu(self) -> None:
        """An open menu holds the screen still, and a reader who has followed does so again afterwards."""
        watch = self.watch
        if not self.page.run(f"!!(window.chosen = {WHOLE_MESSAGES}.at(-1))"):
            return
        self.page.click_on("chosen.querySelector('time')")
        self.page.click_on(f"chosen.querySelector('{labelled('More actions')}')")
        self.page.wait_for("document.activeElement.role", "menuitem")
        self.look("anchor")
        self.arrivals()
        if watch == "end":
            self.look(None)
        self.page.press("Escape")
        self.page.shows("[role=menu]")
        if watch == "end":
            self.page.wait_for("showsEnd()", True)
            self.look("end")

    def resize(self) -> None:
        width, height = self.random.randint(800, 1200), self.random.randint(450, 800)
        self.page.resize(width, height)
        self.page.wait_for("[innerWidth, innerHeight]", [width, height])


def test_end_stays_in_view_or_anchor_stays_still(alice, bob, visit):
    print(f"CARILLON_TEST_SEED={SEED}")
    bob.say_many((f"@{alice.id}", f"message {number}.") for number in range(OLD_MESSAGES))
    alice.call("MarkRead", conversation_id=f"@{bob.id}", read_seq=OLD_MESSAGES)
    page = visit(f"{alice.url}&with={bob.id}")
    page.sees(".carillon-text", f"message {OLD_MESSAGES - 1}.")
    page.run(WATCH)
    mix = Mix(page, bob, f"@{alice.id}")
    mix.send()

    # Each event happens to a reader who follows, who has scrolled up, and who has loaded an older page.
    events = [mix.arrivals, mix.edit, mix.growing_answer, mix.late_picture, mix.send, mix.menu, mix.resize]
    steps = [(reader, event) for reader in (mix.follow, mix.scroll_up, mix.older_page) for event in events]
    mix.random.shuffle(steps)
    for step in steps:
        for action in step:
            print(action.__name__)
            action()
            page.run("new Promise(done => (window.done = done))")
            assert page.run("faults.slice(0, 3)") == []


@pytest.mark.parametrize(
    ("start", "rest", "markdown"),
    [
        ("- one\n- chosen words", " and\n\n- two", True),
        ("```\none\nchosen words", " and\ntwo", True),
        ("One **chosen words", " and** two", True),
        ("One chosen words", " and two", False),
    ],
    ids=["list", "code", "style", "plain"],
)
def test_selection_stays_in_a_growing_answer(start, rest, markdown, alice, bob, visit):
    bob.say(f"@{alice.id}", "Hello", markdown=True)
    page = visit(f"{alice.url}&with={bob.id}")
    page.sees(".carillon-markdown", "Hello")
    answer = Answer(page, bob, f"@{alice.id}", "answer", markdown)
    answer.grow(start, "chosen words")
    page.run(f"getSelection().collapse({element('[data-partial]')}); find('chosen words')")
    assert page.run("String(getSelection())") == "chosen words"
    answer.grow(rest, "two")
    answer.finish()
    assert page.run("String(getSelection())") == "chosen words"


# Holds each request for a page until `release` is called.
STALL_PAGES = """{
    const held = new Promise(release => (window.release = release));
    const send = fetch;
    window.fetch = (url, ...rest) =>
        String(url).endsWith("/ListMessages") ? held.then(() => send(url, ...rest)) : send(url, ...rest);
}"""


def test_stalled_first_page_has_a_sign_above_the_own_message(alice, bob, visit):
    bob.say_many((f"@{alice.id}", f"message {number}.") for number in range(5))
    page = visit(f"{alice.url}#none")
    page.run(STALL_PAGES)
    page.click(labelled("5 unread"))
    page.send("anybody here?")
    page.sees(".carillon-text", "anybody here?")
    page.shows(".carillon-timeline > [role=status]", "Loading…")
    page.run("release()")
    page.sees(".carillon-text", "message 0.")
    page.shows(".carillon-timeline > [role=status]")


@pytest.mark.parametrize("width", [1300, 360], ids=["beside", "covering"])
def test_old_thread_starts_below_its_root_and_leads_to_it(width, alice, bob, visit):
    group = alice.create_group("Team", bob)
    thread = f"thread:{alice.say(group, 'Lunch?')},{group}"
    alice.say(thread, "At noon")
    alice.say_many((group, f"message {number}.") for number in range(120))
    page = visit(f"{alice.url}#conversation={thread}")
    page.resize(width, 700)
    page.sees(".carillon-thread .carillon-text", "At noon")
    root, reply = element(".carillon-thread-root"), with_text(".carillon-thread .carillon-text", "At noon")
    assert page.run(f"{reply}.getBoundingClientRect().top - {root}.getBoundingClientRect().bottom") < 120
    page.click("button", "Show in the conversation")
    page.sees("[data-highlighted=true]", "Lunch?")
    assert page.count(".carillon-thread") == (width > 1000)
