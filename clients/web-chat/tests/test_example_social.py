"""Follows docs/start/social.md."""

from examples import FOCUSED, check_looks, run_example, save_picture, tab_to
from page import Page, labelled, png, with_text
from servers import wait_until

SEARCH = "[type=search]"
POST = ".carillon-post"
BUTTONS = ".carillon-post-buttons button"


def follow_like_comment_and_repost_with_keyboard(bob: Page) -> None:
    bob.sees(".people [aria-label=Ann] button", "Follow")
    tab_to(bob, "Follow")
    bob.press("Enter")
    bob.wait_for(FOCUSED, "Unfollow")
    bob.wait_for("document.querySelector('.carillon-post img')?.complete", True)
    bob.sees(BUTTONS, "Repost")
    tab_to(bob, "Like")
    bob.press("Enter")
    bob.sees(f"{BUTTONS}[aria-pressed=true]", "Like 1")

    tab_to(bob, "Comment")
    bob.press("Enter")
    bob.wait_for(FOCUSED, "Message")
    bob.write("What a view")
    bob.press("Enter")
    bob.sees(".carillon-thread [data-delivery=sent]", "What a view")
    bob.sees(BUTTONS, "1 comment")
    bob.sees(".carillon-thread-bar .carillon-link-button", "Unfollow")
    # Comments have the flat layout, in which the user's own message has a name and a picture, too.
    bob.sees("[role=log] [data-own=true] .carillon-sender", "Bob")
    bob.sees("[role=log] [data-own=true] .carillon-avatar", "B")
    check_looks(bob)
    save_picture(bob, "social")
    bob.press("Escape")
    bob.wait_for(FOCUSED, "1 comment")

    tab_to(bob, "Repost")
    bob.press("Enter")
    bob.shows(".carillon-post-origin", "Bob reposted")
    bob.shows(f"{POST} .carillon-user-line bdi", "Ann", "Ann", "Bob")


def test_users_follow_like_comment_repost_mention_and_search(visit, tmp_path):
    with run_example("social") as app:
        bob = visit(app.url)
        bob.resize(1360, 760)
        follow_like_comment_and_repost_with_keyboard(bob)
        bob.type(labelled("What is new?"), "Well done, @an")
        bob.click(".carillon-suggestions [role=option]", "Ann")
        bob.click(labelled("Post"))
        bob.sees(f"{POST}[data-delivery=sent] .carillon-mention", "@Ann")
        check_looks(bob)

        # On a phone the comments fill the window.
        ann = visit(f"{app.url}?as=ann")
        ann.resize(375, 760)
        ann.sees(".activity", "New comments (1)")
        ann.click(".activity", "Bob mentioned you")
        ann.sees(".carillon-comments:modal .carillon-thread-root", "Well done")
        ann.check_accessibility()
        ann.click(f".carillon-thread {labelled('Emoji')}")
        ann.sees(".carillon-emoji-favorites button")
        ann.press("Escape")
        ann.click(labelled("Close the thread"))
        ann.shows(".activity span", "First light over the bay #sunrise")

        (tmp_path / "bay.png").write_bytes(png(240, 120))
        ann.choose_file("[type=file]", tmp_path / "bay.png")
        ann.click(f"{labelled('Post')}:enabled")
        bob.wait_for("document.querySelector('.carillon-post img').naturalWidth", 240)

        bob.click_on(f"{with_text(POST, 'Well done')}.querySelector('.carillon-more')")
        bob.click("[role=menuitem]", "Delete")
        bob.click("button", "Delete for everyone")
        bob.shows(".carillon-mention")

        # The index follows the posts with a delay, and a search is not live.
        def search() -> bool:
            bob.run(f"document.querySelector('{SEARCH}').select()")
            bob.write("#sunrise " if bob.run("document.activeElement.value") == "#sunrise" else "#sunrise")
            bob.wait_for(
                "/No posts found/.test(document.body.innerText) || !!document.querySelector('.hit')", True
            )
            return bob.count(".hit") > 0

        bob.run("scrollTo(0, 0)")
        bob.click(SEARCH)
        wait_until(search, "a post with the tag")
        bob.shows(".hit bdi", "Ann")

        bob.load()
        carol = visit(f"{app.url}?as=carol")
        carol.sees(POST, "For friends only")
        bob.click(".people [aria-label=Carol] button", "Follow")
        bob.sees(".people [aria-label=Carol] button", "Cancel request")
        carol.sees(".carillon-follow-requests", "Bob")
        carol.check_accessibility()
        carol.click(".carillon-follow-requests button", "Approve")
        bob.sees(".people [aria-label=Carol] button", "Unfollow")
        bob.wait_for(f"!!{with_text(POST, 'For friends only')}", True)

        newcomer = visit(f"{app.url}?as=dave")
        newcomer.sees(".carillon-empty[data-kind=posts]", "No posts yet")
        newcomer.check_accessibility()
