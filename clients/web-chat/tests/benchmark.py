"""Measures the frames of the web chat while it scrolls: `clients/web-chat/test.sh -s benchmark.py`."""

import statistics

CONVERSATIONS = 10_000
FRAMES = 600
# A fast fling: about half a screen in ten frames.
PIXELS_PER_FRAME = 40
# At 60 Hz, a longer interval means that the browser skipped a frame.
SKIPPED_MS = 25
SCROLL = f"""(async () => {{
    const list = document.querySelector("[role=listbox]");
    const intervals = [];
    let last = await new Promise(requestAnimationFrame);
    for (let frame = 0; frame < {FRAMES}; frame++) {{
        list.scrollTop += DIRECTION * {PIXELS_PER_FRAME};
        const now = await new Promise(requestAnimationFrame);
        intervals.push(now - last);
        last = now;
    }}
    return intervals;
}})()"""


def report(what: str, intervals: list[float]) -> None:
    median, skipped = statistics.median(intervals), sum(one > SKIPPED_MS for one in intervals)
    print(f"{what}: median {median:.1f} ms, longest {max(intervals):.0f} ms, {skipped} of {FRAMES} late")


def test_measure_list(alice, visit):
    alice.say_many((f"@user-{number}", "hello") for number in range(CONVERSATIONS))
    page = visit(f"{alice.url}#none")
    page.sees('[aria-posinset="1"]')
    page.run("""(function scroll() {
        const list = document.querySelector("[role=listbox]");
        list.scrollTop = list.scrollHeight;
        window.next = requestAnimationFrame(scroll);
    })()""")
    last_position = "document.querySelector('[role=option]:last-child').ariaPosInSet"
    for position in range(0, CONVERSATIONS + 1, CONVERSATIONS // 10):
        page.wait_for(f"{last_position} >= {position}", True)
    page.run("cancelAnimationFrame(next)")
    report(f"up, with {CONVERSATIONS} rows loaded", page.run(SCROLL.replace("DIRECTION", "-1")))
    page = visit(f"{alice.url}#none")
    page.sees('[aria-posinset="1"]')
    report("down, during a first login", page.run(SCROLL.replace("DIRECTION", "1")))
