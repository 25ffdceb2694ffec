"""Which runner plays which scenario."""

# What IndexedDB must keep over a kill: messages, a file and changes; and its scans.
STORAGE = """
    outbox.queued_survives_a_kill outbox.preparing_survives_a_kill outbox.changes_survive_a_kill
    windows.scroll_back
    """.split()
# These runners play only these scenarios. The others play all but those of OWN_FILES.
SELECTED = {
    # What the bindings add to the library: each call, each kind of view change, errors and tokens.
    "swift": """
        basics.send_and_receive basics.own_changes basics.two_devices basics.typing basics.files
        disconnects.suspend disconnects.token_expires disconnects.key_rotation
        feeds.stays_current feeds.pages
        outbox.rejected_survives_a_kill outbox.full threads.watcher_and_member
        windows.jump windows.window_limit windows.long_list
        """.split(),
    # What Android adds to `kotlin`: content URIs, the store's place, and the token and the CA.
    "android": "basics.files outbox.queued_survives_a_kill disconnects.key_rotation".split(),
    "firefox": STORAGE,
    "webkit": STORAGE,
    # Each kind of frame and inbox entry that a newer node sends.
    "old_node": """
        basics.send_and_receive basics.changes_of_others basics.two_devices basics.typing
        basics.files disconnects.device_removed disconnects.token_expires gaps.reconnect
        gaps.resync_after_gap groups.added_and_renamed groups.large_group
        outbox.lost_acknowledgement threads.unread_until_read
        """.split(),
}
# Only the runner of the same name plays these files.
OWN_FILES = {"android", "swift"}


def plays(runner: str, scenario: str) -> bool:
    file = scenario.partition(".")[0]
    if file in OWN_FILES:
        return file == runner
    return runner not in SELECTED or scenario in SELECTED[runner]
