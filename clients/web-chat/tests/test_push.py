"""The web chat is installable, and notifies while its tab is closed."""

import json

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec
from websockets.sync import client as websocket

from browser import WAIT_SECONDS_MAX, Window, element
from firefox import Relay, firefox
from page import Page, labelled
from servers import Site, User, wait_until

DECRYPTED = 100
# Scripts for Firefox's own window. It ends all subscriptions like this if its push service has lost them.
CLICK_ALERT = """(alert => alert?.document.readyState === "complete"
    && (alert.document.getElementById("alertBox").click(), true))(
    Services.wm.getMostRecentWindow("alert:alert"))"""
END_SUBSCRIPTIONS = """ChromeUtils.importESModule("resource://gre/modules/PushService.sys.mjs")
    .PushService.dropUnexpiredRegistrations().then(() => true)"""
PUSH = """[push]
delay = "100ms"
allowed_private_hosts = ["127.0.0.1"]
[push.web]
key_file = "{}"
subject = "mailto:tests@example.com"
"""


def registration(user: User) -> str:
    """Returns the expression for the registration that gets a user's notifications."""
    return f"navigator.serviceWorker.getRegistration(`/push/${{btoa('{user.id}')}}/`)"


def shown(user: User) -> str:
    texts = "all => all.map(one => `${one.title}: ${one.body}`).sort()"
    return f"{registration(user)}.then(one => one.getNotifications()).then({texts})"


def new_key() -> bytes:
    form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    return ec.generate_private_key(ec.SECP256R1()).private_bytes(*form)


def test_firefox_subscribes_and_notifies_with_its_tab_closed(tmp_path):
    key = tmp_path / "vapid.pem"
    key.write_bytes(new_key())
    (tmp_path / "media").mkdir()
    with (
        Site(1, tmp_path / "media", PUSH.format(key)).running() as site,
        Relay().running() as relay,
        firefox(tmp_path / "profile", relay) as tab,
    ):
        alice, bob = User(site, "Alice"), User(site, "Bob")

        def targets() -> list[dict]:
            devices = bob.call("ListDevices").get("devices", [])
            return [one["push_target"] for one in devices if "push_target" in one]

        def wait_for_target_after(old: dict) -> None:
            wait_until(
                lambda: any(one["registered_at_ms"] > old["registered_at_ms"] for one in targets()),
                "the new push target",
            )

        tab.replace(bob.url)
        tab.click(".carillon-push-banner .carillon-link-button")
        tab.shows(".carillon-push-banner")
        wait_until(targets, "the push target")
        # A page of the same origin without a chat.
        tab.replace(f"{site.url}carillon.js")
        seq = alice.say(f"@{bob.id}", "Lunch?")
        wait_until(lambda: not relay.codes.empty(), lambda: f"a push to {targets()}")
        assert relay.codes.get() == DECRYPTED
        tab.wait_for(shown(bob), ["Alice: Lunch?"])

        # A click on the browser's alert opens the message.
        tab.browser().wait_for(CLICK_ALERT, True)
        tab.follow(f"seq={seq}")
        highlighted = element(".carillon-message[data-highlighted=true]")
        tab.wait_for(f"{highlighted}?.textContent.includes('Lunch?')", True)

        # The worker replaces a subscription that ends while the chat is closed.
        tab.replace(f"{site.url}carillon.js")
        (old_target,) = targets()
        relay.channels.clear()
        tab.browser().run(END_SUBSCRIPTIONS)
        wait_until(lambda: relay.channels, "the new subscription")
        wait_for_target_after(old_target)
        seq = alice.say(f"@{bob.id}", "Now?")
        tab.wait_for(shown(bob), ["Alice: Now?"])

        # The chat closes the notification of a read message, and follows a new key of the cluster.
        bob.call("MarkRead", conversation_id=f"@{alice.id}", read_seq=seq)
        old_channels, (old_target,) = set(relay.channels), targets()
        key.write_bytes(new_key())
        with site.unreachable():
            pass
        tab.replace(bob.url)
        tab.wait_for(shown(bob), [])
        wait_for_target_after(old_target)
        assert len(relay.channels - old_channels) == 1

        tab.click(labelled("Settings"))
        tab.click("dialog [data-danger]")
        wait_until(lambda: not targets() and not relay.channels, "the sign-out")


def find_worker(page: Page, scope: str) -> dict:
    """Returns the DevTools ids of a scope's running worker. `Window.command` would drop these events."""
    page._socket.send(json.dumps({"id": 0, "method": "ServiceWorker.enable"}))
    page._socket.send(
        json.dumps({"id": 0, "method": "ServiceWorker.startWorker", "params": {"scopeURL": scope}})
    )
    scopes, running = {}, {}
    while scopes.get(scope) not in running:
        event = json.loads(page._socket.recv(WAIT_SECONDS_MAX)).get("params", {})
        scopes |= {one["scopeURL"]: one["registrationId"] for one in event.get("registrations", [])}
        running |= {one["registrationId"]: one for one in event.get("versions", []) if "targetId" in one}
    return running[scopes[scope]]


def test_chromium_shows_the_newest_notification_and_opens_its_message(site, alice, bob, visit):
    group = alice.create_group("Team", bob)
    seqs = [alice.say(group, text) for text in ("one", "two", "three")]
    page = visit(f"{bob.url}&with={bob.id}")
    origin = site.url.rstrip("/")
    page.command("Browser.grantPermissions", origin=origin, permissions=["notifications"])
    assert page.command("Page.getInstallabilityErrors")["installabilityErrors"] == []
    page.wait_for(
        f"{registration(bob)}.then(one => /push/.test(one?.scope) && one.active?.state)", "activated"
    )
    ids = find_worker(page, page.run(f"{registration(bob)}.then(one => one.scope)"))

    def push(data: str) -> None:
        target = {"origin": origin, "registrationId": ids["registrationId"]}
        page.command("ServiceWorker.deliverPushMessage", **target, data=data)

    def message(index: int, text: str) -> str:
        names = {"conversation_id": group, "conversation_name": "Team", "sender_name": "Alice"}
        about = {"kind": "MESSAGE", "user_id": bob.id, "seq": seqs[index], "created_at_ms": index + 1}
        return json.dumps({**names, **about, "text": text})

    port = page._socket.remote_address[1]
    with websocket.connect(f"ws://127.0.0.1:{port}/devtools/page/{ids['targetId']}") as socket:
        worker = Window(socket)

        def click() -> None:
            # DevTools cannot click a notification. After a script's event, `focus` and `waitUntil` fail.
            worker.run("""void registration.getNotifications().then(all => dispatchEvent(new NotificationEvent(
                "notificationclick", { notification: all.find(one => one.title === "Team") })))""")

        # Chromium's `getNotifications` drops those that it has stored but not yet displayed. So poll this count.
        worker.run("""self.shownCount = 0;
            self.show = registration.showNotification.bind(registration);
            void (registration.showNotification = (...all) => show(...all).then(() => void shownCount++))""")
        # The provider reorders. The last push is of no known form, and must show something, too.
        for data in (message(1, "two"), message(0, "one"), "?"):
            push(data)
        worker.wait_for("shownCount", 3)
        page.wait_for(shown(bob), ["New message: ", "Team: Alice: two"])
        click()
        page.sees(".carillon-message[data-highlighted=true]", "two")

        page.load(f"{site.url}carillon.js")
        push(message(2, "three"))
        worker.wait_for("shownCount", 4)
        page.wait_for(shown(bob), ["New message: ", "Team: Alice: three"])
        worker.run("clients.openWindow = url => void (self.opened = url)")
        click()
        worker.wait_for("'opened' in self", True)
        page.load(worker.run("opened"))
        page.sees(".carillon-message[data-highlighted=true]", "three")

    # The installed app opens the last user's chat.
    page.load(f"{site.url}?last")
    page.sees(".carillon-row", "Team")
