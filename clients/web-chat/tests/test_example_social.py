"""Follows docs/start/social.md."""

from examples import run_example, save_picture
from page import labelled, with_text
from servers import wait_until

SEARCH = "[type=search]"


def press(page, post: str, label: str) -> None:
    buttons = f"[...{with_text('.post', post)}?.querySelectorAll('.line button') ?? []]"
    page.click_on(f"{buttons}.find(one => one.textContent.startsWith('{label}'))")


def test_users_follow_like_comment_repost_mention_and_search(visit):
    with run_example("social") as app:
        bob = visit(app.url)
        bob.resize(1500, 640)
        bob.click(".people button", "Follow Ann")
        press(bob, "First light", "Like")
        bob.sees(".post button", "Unlike (1)")
        press(bob, "First light", "Comments")
        bob.send("What a view")
        bob.sees(".carillon-thread [data-delivery=sent]", "What a view")
        bob.sees(".post button", "Comments (1)")
        bob.sees(".carillon-thread-bar .carillon-link-button", "Unfollow")
        save_picture(bob, "social")
        bob.click(labelled("Close the thread"))
        press(bob, "First light", "Repost")
        bob.shows(".carillon-forwarded .carillon-sender", "Ann")
        bob.type("[name=text]", "Well done, @ann")
        bob.press("Enter")

        ann = visit(f"{app.url}?as=ann")
        ann.sees(".activity p", "New comments (1)")
        ann.sees(".activity p", "Bob mentioned you")
        ann.click(".activity button", "Well done")
        ann.shows(".activity button", "First light over the bay #sunrise")

        # The index follows the posts with a delay, and a search is not live.
        def search() -> bool:
            bob.run(f"document.querySelector('{SEARCH}').select()")
            bob.write("#sunrise " if bob.run("document.activeElement.value") == "#sunrise" else "#sunrise")
            bob.wait_for(
                "/No posts found/.test(document.body.innerText) || !!document.querySelector('.hit')", True
            )
            return bob.count(".hit") > 0

        bob.click(SEARCH)
        wait_until(search, "a post with the tag")
        bob.shows(".hit b", "Ann")

        bob.load()
        bob.click(".people button", "Follow Carol")
        bob.sees(".people button", "Stop asking Carol")
        carol = visit(f"{app.url}?as=carol")
        carol.click(".activity button", "Approve")
        bob.sees(".post", "For friends only")
