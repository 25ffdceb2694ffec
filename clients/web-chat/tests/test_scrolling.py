"""Long lists and timelines: few elements, and the reader's place."""

from browser import element
from page import Page, labelled, with_text

TEXTS = ".carillon-text"
TIMELINE = element("[role=log]")
CONVERSATIONS = 10_000
# A window of 700 pixels has 9 rows or 17 messages, and the components render some more on each side.
RENDERED_MAX = 40


def top_of(page: Page, text: str) -> float:
    page.sees(TEXTS, text)
    return page.run(f"{with_text(TEXTS, text)}.getBoundingClientRect().top")


def test_search_jumps_to_old_message_and_button_returns(alice, bob, visit):
    texts = [f"message {number}." if number != 40 else "Grüße from the lighthouse" for number in range(300)]
    alice.say_many((f"@{bob.id}", text) for text in texts)
    page = visit(f"{alice.url}&with={bob.id}")
    page.sees(TEXTS, "message 299.")
    alice.wait_until_found("lighthouse")
    page.type(labelled("Search"), "lighthouse")
    page.shows(".carillon-results mark", "lighthouse")
    page.click(".carillon-results mark")
    page.sees("[data-highlighted=true]", "lighthouse")
    page.sees(TEXTS, "message 41.")
    page.click(labelled("Go to the newest message"))
    page.sees(TEXTS, "message 299.")
    page.click(".carillon-results mark")
    page.sees("[data-highlighted=true]", "lighthouse")
    page.click(labelled("Go to the newest message"))
    page.sees(TEXTS, "message 299.")

    bob.say(f"@{alice.id}", "that one", reply_to_seq=11)
    page.click(".carillon-reply", "message 10.")
    page.sees("[data-highlighted=true]", "message 10.")
    page.send("back at the end")
    page.sees(TEXTS, "back at the end")


def test_search_finds_conversation_by_its_name(alice, bob, visit):
    bob.say(bob.create_group("Lighthouse keepers", alice), "Good evening")
    page = visit(f"{alice.url}#none")
    page.sees(".carillon-row", "Lighthouse keepers")
    page.type(labelled("Search"), "keep")
    page.click(".carillon-results button", "Lighthouse keepers")
    page.sees(TEXTS, "Good evening")


def test_timeline_follows_at_its_end_and_else_keeps_its_place(alice, bob, visit):
    alice.say_many((f"@{bob.id}", f"message {number}.") for number in range(700))
    page = visit(f"{alice.url}&with={bob.id}")
    page.sees(TEXTS, "message 699.")
    bob.say(f"@{alice.id}", "tall\n" * 8 + "news")
    page.sees(".carillon-message[data-own=false] time")

    # Each step scrolls near to the start, which loads a page. After 500 messages, the far end is dropped.
    first_visible = f"""[...document.querySelectorAll("{TEXTS}")].find(
        one => one.getBoundingClientRect().top > {TIMELINE}.getBoundingClientRect().top)"""
    for _ in range(11):
        text, top = page.run(f"""(async () => {{
            {TIMELINE}.scrollTop = 150;
            await new Promise(done => {TIMELINE}.addEventListener("scroll", done, {{ once: true }}));
            // Messages have estimated heights until they are measured.
            for (let frame = 0; frame < 3; frame++) await new Promise(requestAnimationFrame);
            return [{first_visible}.textContent, {first_visible}.getBoundingClientRect().top];
        }})()""")
        page.wait_for(f"{TIMELINE}.scrollTop > 1000", True)
        assert abs(top_of(page, text) - top) < 2
        assert page.count(".carillon-item") <= RENDERED_MAX

    bob.say(f"@{alice.id}", "unseen")
    page.sees(labelled("1 unread"))
    assert abs(top_of(page, text) - top) < 2


def test_timeline_opens_at_the_answer_to_many_own_messages(alice, bob, visit):
    alice.say_many((f"@{bob.id}", f"message {number}.") for number in range(120))
    bob.say(f"@{alice.id}", "the answer")
    page = visit(f"{alice.url}#none")
    page.click(labelled("1 unread"))
    page.sees(".carillon-item:has(.carillon-unread)", "the answer")


def test_timeline_opens_at_first_unread_message(alice, bob, visit):
    bob.say_many((f"@{alice.id}", f"message {number}.") for number in range(80))
    alice.call("MarkRead", conversation_id=f"@{bob.id}", read_seq=40)
    page = visit(f"{alice.url}#none")
    page.click(labelled("40 unread"))
    page.sees(".carillon-item:has(.carillon-unread)", "message 40.")
    # Only the messages on the screen count as read.
    page.sees(f".carillon-badge:not({labelled('40 unread')})")
    page.click(labelled("Go to the newest message"))
    page.shows(".carillon-badge")


def test_touch_while_timeline_loads_skips_no_unread_message(alice, bob, visit):
    bob.say_many((f"@{alice.id}", f"message {number}.") for number in range(80))
    page = visit(f"{alice.url}#none")
    page.sees(labelled("80 unread"))
    page.run(f"""void setInterval(() => {{
        if (!document.querySelector(".carillon-item")) {TIMELINE}?.dispatchEvent(new Event("touchmove"));
    }})""")
    page.click(labelled("80 unread"))
    page.sees(".carillon-item:has(.carillon-unread)", "message 0.")


def test_list_of_10000_conversations_scrolls_with_few_elements(alice, visit):
    alice.say_many((f"@user-{number}", "hello") for number in range(CONVERSATIONS))
    page = visit(f"{alice.url}#none")
    page.sees('[aria-posinset="1"]')
    page.run("""window.renderedMax = 0;
        (function scroll() {
            const list = document.querySelector("[role=listbox]");
            renderedMax = Math.max(renderedMax, list.querySelectorAll("[role=option]").length);
            list.scrollTop = list.scrollHeight;
            requestAnimationFrame(scroll);
        })()""")
    # Each wait has a deadline of its own, because a new device needs long to store all rows.
    last_position = "document.querySelector('[role=option]:last-child').ariaPosInSet"
    for position in range(0, CONVERSATIONS, CONVERSATIONS // 10):
        page.wait_for(f"{last_position} > {position}", True)
    page.sees(f'[aria-posinset="{CONVERSATIONS}"][aria-setsize="{CONVERSATIONS}"]')
    assert page.run("renderedMax") <= RENDERED_MAX
