"""Takes the picture of the README: `clients/examples/test.sh screenshot.py`.

The picture has the fonts of the machine, so it needs one with emoji.
"""

import base64

from page import SDK, labelled
from servers import User

PICTURE_BYTES_MAX = 150_000
DRAW_LANDSCAPE = """(() => {
    const canvas = Object.assign(document.createElement("canvas"), { width: 640, height: 300 });
    const pen = canvas.getContext("2d");
    for (const [colour, path] of [
        ["#fdd9b5", "M0 0H640V300H0z"],
        ["#f78c6b", "M450 50a46 46 0 1 0 .1 0z"],
        ["#a78bca", "M0 190 120 80l90 80 80-50 130 90 110-50 110 50V300H0z"],
        ["#6d5fb3", "M0 220l90-50 130 60 140-70 150 70 130-40V300H0z"],
        ["#3b3a80", "M0 260q160-50 320-10t320-5V300H0z"],
    ]) pen.fillStyle = colour, pen.fill(new Path2D(path));
    return canvas.toDataURL().split(",")[1];
})()"""


def test_take_picture(site, alice, bob, visit, tmp_path):
    carol, dave = User(site, "Carol Diaz"), User(site, "Dave Kim")
    dave.say(f"@{alice.id}", "Thanks, that fixed it!")
    alice.call("MarkRead", conversation_id=f"@{dave.id}", read_seq=1)
    alice.say(f"@{carol.id}", "See you at ten")
    release = bob.create_group("Release team", alice, carol)
    bob.say(release, "The build is green")
    carol.say(release, "@Alice, can you review?", mentioned_user_ids=[alice.id])
    bob.say(f"@{alice.id}", "Do you have a minute?")

    trip = alice.create_group("Weekend trip", bob, carol, dave)
    question = alice.say(trip, "Where shall we go on Saturday?")
    sender = visit(f"{carol.url}#conversation={trip}")
    (tmp_path / "ridge.png").write_bytes(base64.b64decode(sender.run(DRAW_LANDSCAPE)))
    sender.drop(".carillon-timeline", tmp_path / "ridge.png")
    sender.send("How about the ridge at sunrise?")
    sender.sees("[data-delivery=sent] img")
    for user, reaction in [(alice, "😍"), (bob, "😍"), (dave, "👍")]:
        user.call("AddReaction", conversation_id=trip, seq=question + 1, reaction=reaction)
    bob.say(trip, "I'm in. I can drive four people.")
    last = alice.say(trip, "Perfect, I'll bring coffee ☕", reply_to_seq=question + 2)
    alice.call("MarkRead", conversation_id=trip, read_seq=last)

    page = visit(alice.url)
    page.resize(1000, 740, scale=1.25)
    page.wait_for("document.querySelector('.carillon-picture img')?.naturalWidth", 640)
    page.sees(f"[data-own=true]:has(.carillon-reply) {labelled('Read')}")
    sender.type(".carillon-input", "Great")
    page.sees(".carillon-typing")
    file = SDK.parents[1] / "docs/images/chat.png"
    page.save_screenshot(file)
    assert file.stat().st_size <= PICTURE_BYTES_MAX
