# Swift frees an object with its last reference.

released_chat:
  about: A released chat with a token callback unlocks its store, and keeps its outbox.
  cluster: secured
  steps:
    - start
    - open
    - send: one
    - timeline: [one]
    - network: offline
    - send: two
    - release_and_start
    - network: online
    - open
    - timeline: [one, two]
