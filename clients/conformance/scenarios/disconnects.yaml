# The table "Disconnects and reconnects" of docs/sdks/protocol/sync.md, and the life cycle of an app.

replaced:
  about: A device does not reconnect after `REPLACED`.
  steps:
    - network: first_node_only
    - start
    - status: online
    - connect_as: phone
    - status: {state: closed, reason: REPLACED}

device_removed:
  about: A device keeps its id over a restart, and does not reconnect after `DEVICE_REMOVED`.
  steps:
    - start
    - status: online
    - kill
    - start
    - status: online
    - DeleteDevice: {user: alice, device_id: phone}
    - status: {state: closed, reason: DEVICE_REMOVED}

heartbeat_timeout:
  about: A device reconnects after `HEARTBEAT_TIMEOUT`, and sends what did not get through.
  cluster: secured
  steps:
    - start
    - open
    - say: one
    - timeline: [one]
    - status: online
    - network: stall_requests
    - send: three
    - say: two
    - counted: {metric: disconnects, label: heartbeat_timeout}
    - status: [offline, connecting]
    - network: online
    - timeline: [one, two, three]

unresponsive_connection:
  about: A device notices a connection that delivers nothing, and replaces it.
  cluster: secured
  steps:
    - start
    - open
    - status: online
    - network: lose_responses
    - say: one
    - status: offline
    - network: online
    - timeline: [one]

token_expires:
  about: A device asks for a new token after a rejected hello and after `CREDENTIAL_INVALID`.
  cluster: secured
  steps:
    - start: {token_seconds: -600}
    - open
    - status: offline
    - send: one
    - connect_with_short_token: 6
    - counted: {metric: disconnects, label: credential_invalid}
    - status: offline
    - send: two
    - set_token: 3600
    - timeline: [one, two]

key_rotation:
  about: A device that sleeps through a key rotation asks for a fresh token.
  cluster: secured
  steps:
    - start
    - open
    - send: one
    - timeline: [one]
    # Not `suspend`: after it, some SDKs ask for a token in any case.
    - network: offline
    - status: offline
    - send: two
    - rotate_key
    - set_token: 3600
    - network: online
    - timeline: [one, two]

protocol_error:
  about: A device does not reconnect after `PROTOCOL_ERROR`, and keeps its outbox for the next start.
  steps:
    - start
    - open
    - status: online
    - fault: second_hello
    - send: one
    - status: {state: closed, reason: PROTOCOL_ERROR}
    - timeline: [{text: one, delivery: queued}]
    - counted: {metric: disconnects, label: protocol_error}
    - kill
    - start
    - open
    - timeline: [one]

hello_rejected:
  about: A device does not retry a hello that the cluster rejects permanently.
  steps:
    - BanUser: {user_id: alice, reason: spam}
    - start
    - status: {state: closed, reason: BANNED}

start_without_network:
  about: An app shows its list and timelines from the store, and connects when it can.
  steps:
    - say: [one, two]
    - say: {user: carol, conversation: carol, text: hello}
    - start
    - open
    - timeline: [one, two]
    - list: &before {rows: [{id: carol, preview: hello}, {id: bob, unread: 2}], unread_total: 3}
    - stop
    - network: offline
    - say: three
    - start
    - status: offline
    - list: *before
    - open
    - timeline: [one, two]
    - network: online
    - timeline: [one, two, three]
    - list: {rows: [{id: bob, unread: 3}, carol], unread_total: 4}

slow_network:
  about: A page arrives although it takes longer than the time limit of a call.
  steps:
    - say: {text: m1..m16, padding_bytes: 60000}
    - say: last
    - network: slow
    - start
    - open
    - send: mine
    - timeline: [m1..m16, last, mine]

slow_uplink:
  about: A large message and a large edit are sent only once, although each takes six seconds.
  steps:
    - start
    - open
    - send: one
    - timeline: [one]
    - network: slow_uplink
    - send: !long two
    - send: three
    - timeline: [one, !long two, three]
    - edit: {message: one, text: !long four}
    - timeline: [{text: !long four, edited: true}, !long two, three]
    - stored: [!long four, !long two, three]
    - transferred: 130000

suspend:
  about: A suspended chat catches up and sends when it resumes.
  steps:
    - start
    - open
    - say: one
    - timeline: [one]
    - suspend
    - status: suspended
    - say: two
    - resume
    - send: three
    - timeline: [one, two, three]

killed_while_suspended:
  about: An app that the system kills while it is suspended loses nothing.
  steps:
    - network: offline
    - start
    - open
    - send: one
    - suspend
    - status: suspended
    - kill
    - network: online
    - start
    - open
    - timeline: [one]
