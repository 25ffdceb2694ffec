"""Follows docs/start/live-room.md."""

from examples import check_looks, run_example, save_picture

# The highest number of the crowd's messages that the page has rendered.
NEWEST = r"Math.max(...[...document.body.innerText.matchAll(/\((\d+)\)/g)].map(found => found[1]))"


def test_page_follows_the_crowd_and_the_host_calms_it(visit):
    with run_example("live-room") as app:
        host = visit(f"{app.url}?as=host")
        alice = visit(app.url)
        alice.sees(".stage p", "2 watching")
        alice.send("One more, Reds!")
        alice.sees(".carillon-message[data-delivery=sent]", "One more, Reds!")
        save_picture(alice, "live-room")
        check_looks(alice)

        # The chat loses height, and its messages wrap.
        host.resize(340, 600)
        alice.click(".stage [value='500']")
        alice.type(".carillon-input", "Typed in the storm")
        alice.wait_for(f"{NEWEST} > 700", True)
        alice.click(".stage [value='0']")
        host.click(".stage button", "Start slow mode")
        host.sees(".stage button", "End slow mode")
        alice.click(".carillon-input")
        alice.press("Enter")
        # The host has not scrolled, so the page has followed all the time.
        host.sees(".carillon-message", "Typed in the storm")
