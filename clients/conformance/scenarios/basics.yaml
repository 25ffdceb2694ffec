# What each chat does while nothing fails.

send_and_receive:
  about: Messages of both users appear in order, and the list follows.
  steps:
    - UpdateProfile: {update: {name: Bob}}
    - start
    - status: online
    - open
    - send: one
    - timeline: [{text: one, sender: alice, delivery: sent}]
    - say: two
    - timeline: [one, {text: two, sender: bob}]
    - send: {text: three, reply_to: two}
    - timeline: {items: [one, two, three], has_older: false, has_newer: false}
    - list: {rows: [{title: Bob, preview: three, unread: 1}], unread_total: 1}
    - mark_read
    - list: {rows: [{unread: 0}], unread_total: 0}
    - stop

own_changes:
  about: Edits, deletions and reactions of the user change a message in its place.
  steps:
    - say: one
    - start
    - open
    - timeline: [one]
    - send: [two, three]
    - timeline: [one, two, three]
    - edit: {message: two, text: second}
    - delete: three
    - react: {message: one, reaction: 👍}
    - timeline:
        - {text: one, reactions: [{reaction: 👍, count: 1, own: true}]}
        - {text: second, edited: true}
        - (deleted)
    - AddReaction: {seq: one, reaction: 👍}
    - timeline: {includes: [{text: one, reactions: [{reaction: 👍, count: 2, own: true}]}]}
    - unreact: {message: one, reaction: 👍}
    - timeline: {includes: [{text: one, reactions: [{reaction: 👍, count: 1, own: false}]}]}
    - list: [{preview: ""}]

changes_of_others:
  about: Edits, deletions and reactions of another user reach the timeline and the preview.
  steps:
    - start
    - open
    - say: [one, two, three]
    - timeline: [one, two, three]
    - EditMessage: {seq: three, content: {text: third}}
    - DeleteMessage: {seq: two}
    - AddReaction: {seq: one, reaction: 🎉}
    - timeline:
        - {text: one, reactions: [{reaction: 🎉, count: 1, own: false}]}
        - (deleted)
        - {text: third, edited: true}
    - list: {rows: [{preview: third, unread: 2}], unread_total: 2}

two_devices:
  about: Messages, read positions and drafts of one device reach the user's other device.
  steps:
    - start: phone
    - start: laptop
    - say: [one, two]
    - list: {device: laptop, rows: [{unread: 2}]}
    - open
    - timeline: [one, two]
    - mark_read
    - list: {device: laptop, rows: [{unread: 0}], unread_total: 0}
    - set_draft: thr
    - list: {device: laptop, rows: [{draft: thr}]}
    - open: {device: laptop}
    - timeline: {device: laptop, items: [one, two]}
    - send: {device: laptop, text: three}
    - set_draft: {device: laptop, text: ""}
    - timeline: [one, two, three]
    - list: [{preview: three, draft: "", unread: 0}]

typing:
  about: Typing appears on the other user's screen, and ends without a further event.
  steps:
    - say: one
    - start: phone
    - start: tablet
    - open
    - open: {device: tablet}
    - type_until_seen: {device: tablet, by: phone}
    - kill: tablet
    - timeline: {items: [one], typing: []}

files:
  about: A picture and a file arrive unchanged, and a later text does not overtake them.
  steps:
    - start
    - open
    - send_file: {text: picture, mime_type: image/png}
    - send_file: {text: report, mime_type: application/pdf}
    - send: after
    - timeline:
        - {text: picture, attachments: [image], delivery: sent}
        - {text: report, attachments: [file], delivery: sent}
        - after
