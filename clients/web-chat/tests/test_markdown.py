"""Markdown of people and of bots, and an answer that does not end."""

from browser import element
from page import labelled
from servers import wait_until
from test_web_chat import stored_texts


def test_typed_marks_are_styled_and_stay_in_the_text(alice, bob, visit):
    text = "> quote\n*one*\n- tea\n- milk"
    page = visit(f"{alice.url}&with={bob.id}")
    page.send(text)
    for selector, part in [(".carillon-quote", "quote"), ("em", "one"), ("li", "milk")]:
        page.sees(f"[data-delivery=sent] {selector}", part)
    assert stored_texts(bob, f"@{alice.id}") == [text]


def test_markdown_is_styled_except_in_forwards(alice, bob, visit):
    content = {
        "text": "**Build failed** again <img src=x> ![log](https://example.com/a.png)",
        "markdown": True,
    }
    bob.say(f"@{alice.id}", **content)
    page = visit(f"{alice.url}&with={bob.id}")
    page.sees(".carillon-message strong", "Build failed")
    page.sees(".carillon-row", "Build failed again")
    assert page.count(".carillon-text img") == 0

    copy = {"sender_id": bob.id, "content": content}
    bob.say(f"@{alice.id}", "", attachments=[{"fallback": "Build", "forwarded": {"messages": [copy]}}])
    page.sees(".carillon-forwarded .carillon-text", "**Build failed**")


def test_answer_is_interrupted_until_its_bot_answers_again(alice, bob, visit):
    bob.say(f"@{alice.id}", "Hello")
    page = visit(f"{alice.url}&with={bob.id}")
    answer = {"client_message_id": "answer"}

    def is_shown() -> int:
        bob.call("SendPartialMessage", conversation_id=f"@{alice.id}", partial={**answer, "text": "First"})
        return page.count("[data-partial=streaming]")

    wait_until(is_shown, "the partial message")

    def is_interrupted() -> int:
        page.run("Date.now = (now => () => now() + 31_000)(Date.now); 0")
        # Any change makes the timeline read the clock.
        alice.say(f"@{bob.id}", "Are you there?")
        page.sees(".carillon-message", "Are you there?")
        return page.count("[data-partial=interrupted]")

    wait_until(is_interrupted, "the interruption")
    page.sees(".carillon-partial", "The answer was interrupted.")
    assert page.count(".carillon-partial button") == 0
    bob.call("SendMessage", conversation_id=f"@{alice.id}", content={"text": "Second"}, **answer)
    page.sees(".carillon-message", "Second")
    assert page.count("[data-partial]") == 0


def test_code_scrolls_has_colours_and_is_copied(alice, bob, visit):
    code = f'def greet():\n\n    return "{"hello " * 40}"  # long'
    bob.say(f"@{alice.id}", f"Try this:\n```python\n{code}\n```", markdown=True)
    page = visit(f"{alice.url}&with={bob.id}")
    page.sees("[data-token=keyword]", "def")
    block = element(".carillon-code-block")
    assert page.run(f"[{block}.textContent, {block}.scrollWidth > {block}.clientWidth]") == [code, True]
    page.run("navigator.clipboard.writeText = async text => void (window.copied = text); 0")
    page.click(labelled("Copy the code"))
    page.wait_for("window.copied", code)
    page.send("```js\nconst typed = 1;\n```")
    page.sees("[data-own=true] [data-token=keyword]", "const")
    page.check_accessibility()
