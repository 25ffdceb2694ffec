"""Uses a page as a person does: with mouse and keyboard events, not with calls of its scripts."""

import json
import pathlib
import struct
import zlib

from browser import Window, element

SDK = pathlib.Path(__file__).parents[2] / "typescript"
KEY_CODES = {"Enter": 13, "Tab": 9, "Escape": 27, "End": 35, "ArrowUp": 38, "ArrowRight": 39, "ArrowDown": 40}
KEY_CODES |= {"Home": 36, "k": 75}
ALT, CTRL, SHIFT = 1, 2, 8
CLICK_TRIES_MAX = 10
# Records uncaught errors, and cancels clicks that miss their element.
PREPARE = """
    window.errors = [];
    addEventListener("error", event => errors.push(event.message));
    addEventListener("unhandledrejection", event => errors.push(String(event.reason)));
    for (const type of ["pointerdown", "mousedown", "click"]) addEventListener(type, event => {
        if (!window.aim || aim.isHit) return;
        if (aim.element?.contains(event.target)) return void (aim.isHit = type === "click");
        event.preventDefault();
        event.stopImmediatePropagation();
    }, true);
"""
# The centre of an element, if the mouse would hit the element there, and it has not moved for a frame.
FIND_POINT = """(async find => {
    const centre = () => (box => box && [box.x + box.width / 2, box.y + box.height / 2])(
        find()?.getBoundingClientRect());
    const before = centre();
    await new Promise(requestAnimationFrame);
    const point = centre();
    const isStill = point && String(point) === String(before);
    return isStill && find().contains(document.elementFromPoint(...point)) && (window.point = point, true);
})"""


def with_text(selector: str, text: str) -> str:
    """Returns the expression for the last matching element that contains a text."""
    elements = f"[...document.querySelectorAll({json.dumps(selector)})]"
    return f"{elements}.findLast(one => one.textContent.includes({json.dumps(text)}))"


def labelled(label: str) -> str:
    return f'[aria-label="{label}"]'


def png(width: int, height: int) -> bytes:
    """Returns a picture with a grey gradient. It is at most 256 pixels wide."""
    header = b"IHDR" + struct.pack(">IIBBBBB", width, height, 8, 0, 0, 0, 0)
    pixels = b"IDAT" + zlib.compress((b"\0" + bytes(range(width))) * height)
    return b"\x89PNG\r\n\x1a\n" + b"".join(
        struct.pack(">I", len(chunk) - 4) + chunk + struct.pack(">I", zlib.crc32(chunk))
        for chunk in (header, pixels, b"IEND")
    )


class Page(Window):
    def __init__(self, window: Window) -> None:
        vars(self).update(vars(window))
        self.command("Page.enable")
        self.command("Page.addScriptToEvaluateOnNewDocument", source=PREPARE)
        self.command("Emulation.setFocusEmulationEnabled", enabled=True)
        self.resize(1000, 700)

    def run(self, script: str) -> object:
        """Returns the value of a JavaScript expression, and waits for it if it is a promise."""
        options = {"expression": script, "returnByValue": True, "awaitPromise": True}
        try:
            answer = self.command("Runtime.evaluate", **options)
        except AssertionError as error:
            if "navigated or closed" not in str(error):
                raise
            # The document went away just then, so the script runs in the new one.
            answer = self.command("Runtime.evaluate", **options)
        assert "exceptionDetails" not in answer, answer
        return answer["result"].get("value")

    def load(self, url: str | None = None) -> None:
        """Opens a URL, or reloads the page, and waits for the new document."""
        self.run("window.isOld = true")
        self.command(*(["Page.navigate"] if url else ["Page.reload"]), **({"url": url} if url else {}))
        self.wait_for("!window.isOld && document.readyState", "complete")

    def resize(self, width: int, height: int, scale: float = 1) -> None:
        size = {"width": width, "height": height, "deviceScaleFactor": scale, "mobile": False}
        self.command("Emulation.setDeviceMetricsOverride", **size)

    def point_at(self, found: str) -> dict:
        """Moves the mouse to the element that an expression finds, and returns the position."""
        self.wait_for(f"{FIND_POINT}(() => {found})", True)
        position = dict(zip("xy", self.run("point")))
        self.command("Input.dispatchMouseEvent", type="mouseMoved", **position)
        return position

    def click_on(self, found: str) -> None:
        """Clicks an element. Tries again if the element has moved away from under the mouse."""
        for _ in range(CLICK_TRIES_MAX):
            position = self.point_at(found)
            self.run(f"window.aim = {{ element: {found} }}; 0")
            for kind in ("mousePressed", "mouseReleased"):
                self.command("Input.dispatchMouseEvent", type=kind, button="left", clickCount=1, **position)
            # A click that loads another document leaves no `aim`.
            if self.run("(aim => (window.aim = undefined, aim?.isHit ?? !aim))(window.aim)"):
                return
        raise AssertionError(f"{CLICK_TRIES_MAX} clicks missed {found}")

    def click(self, selector: str, text: str = "") -> None:
        self.click_on(with_text(selector, text))

    def press(self, *keys: str, modifiers: int = 0) -> None:
        for key in keys:
            event = {"key": key, "windowsVirtualKeyCode": KEY_CODES[key], "modifiers": modifiers}
            self.command(
                "Input.dispatchKeyEvent", type="keyDown", text="\r" if key == "Enter" else "", **event
            )
            self.command("Input.dispatchKeyEvent", type="keyUp", **event)

    def write(self, text: str) -> None:
        """Types into the element that has the focus."""
        self.command("Input.insertText", text=text)

    def type(self, selector: str, text: str) -> None:
        self.click(selector)
        self.write(text)

    def send(self, text: str) -> None:
        self.type(".carillon-input", text)
        self.press("Enter")

    def act(self, text: str, label: str) -> None:
        """Clicks the message with a text, and then a button of its toolbar or an item of its menu."""
        message = with_text(".carillon-message:not([data-delivery=sending], [data-delivery=queued])", text)
        self.click_on(f"{message}?.querySelector('time')")
        button = f"{message}?.querySelector({json.dumps(labelled(label))})"
        if self.run(f"{button}?.checkVisibility()"):
            return self.click_on(button)
        self.click_on(f"{message}?.querySelector({json.dumps(labelled('More actions'))})")
        self.click(f"[role=menuitem]{labelled(label)}")

    def pick(self, user_id: str) -> None:
        """Finds a user in the open people picker, and clicks them."""
        self.type(".carillon-picker input", user_id)
        self.click(".carillon-picker .carillon-entry-detail", user_id)

    def choose(self, menu: str, item: str) -> None:
        """Opens the menu with a label, and clicks one of its items."""
        self.click(labelled(menu))
        self.click("[role=menuitem]", item)

    def drop(self, selector: str, file: pathlib.Path) -> None:
        position = self.point_at(element(selector))
        data = {"items": [], "files": [str(file)], "dragOperationsMask": 1}
        for kind in ("dragEnter", "dragOver", "drop"):
            self.command("Input.dispatchDragEvent", type=kind, data=data, **position)

    def sees(self, selector: str, text: str = "") -> None:
        """Waits until an element with a text is on the screen, and nothing covers it."""
        self.wait_for(f"{FIND_POINT}(() => {with_text(selector, text)})", True)

    def count(self, selector: str) -> int:
        return self.run(f"document.querySelectorAll({json.dumps(selector)}).length")

    def check_accessibility(self) -> None:
        """Checks all default rules of axe-core, and that the page is not wider than the window."""
        if not self.run("'axe' in window"):
            self.run((SDK / "node_modules/axe-core/axe.min.js").read_text() + "; 0")
        describe = "rule => rule.nodes.map(node => `${rule.id}: ${node.html} ${node.failureSummary}`)"
        violations = self.run(f"axe.run().then(result => result.violations.flatMap({describe}))")
        assert not violations, "\n".join(violations)
        assert self.run("document.documentElement.scrollWidth <= innerWidth")
