# The life cycle of an Android app. A chat suspends 10 s after the app leaves the foreground.

follows_activities:
  about: A chat suspends when the last activity stops, and resumes when one starts.
  steps:
    - start
    - open
    - send: one
    - timeline: [one]
    - background
    - status: suspended
    - say: two
    - foreground
    - timeline: [one, two]

woken_without_activity:
  about: A chat suspends if no activity was started, as after a notification, but not behind one.
  steps:
    - say: one
    - start: laptop
    - status: {device: laptop, state: online}
    - start: {in_background: true}
    - list: [{preview: one}]
    - status: suspended
    # The laptop's activity started before its chat, and more than 10 s ago.
    - say: two
    - list: {device: laptop, rows: [{preview: two}]}
    - foreground
    - list: [{preview: two}]
