# The live view of a feed. A node reports at most one change a second, so these have few waits.

stays_current:
  about: A feed follows posts, edits, deletions, follows, blocks and a reconnect, and raises no badge.
  conversation: "posts:bob"
  steps:
    - say: [one, two]
    - UpdateConversation:
        {user: carol, conversation_id: "posts:carol", update: {join_rule: JOIN_RULE_ON_REQUEST}}
    - say: {user: carol, conversation: "posts:carol", text: private}
    - start
    - open_feed
    - follow: bob
    - follow: {user: carol, state: requested}
    - post: mine
    - feed: [mine, two, one]
    - say: three
    - EditMessage: {seq: one, content: {text: first}}
    - DeleteMessage: {seq: two}
    - feed: [{text: three}, {sender: alice}, {text: first, sender: bob, edited: true}]
    - network: offline
    - status: offline
    - say: four
    - AddFollowers: {user: carol, user_ids: [alice]}
    - network: online
    - feed: [four, three, mine, private, first]
    # The new stream watches the feed, too.
    - BlockUser: {user: alice, user_id: carol}
    - feed: [four, three, mine, first]
    - unfollow: carol
    - follow: {user: carol, error: RECIPIENT_BLOCKED}
    - unfollow: bob
    - feed: [mine]
    - list: {rows: [], unread_total: 0}

pages:
  about: A feed pages through more posts than its window holds, and shows reactions.
  conversation: "posts:bob"
  steps:
    - say: p1..p110
    - Follow: {user: alice, user_id: bob}
    - start: {limits: {window_items_max: 70}}
    - open_feed
    - feed: {items: p110..p61, has_older: true, has_newer: false}
    - load_older_posts
    - feed: {items: p80..p11, has_older: true, has_newer: true}
    - load_older_posts
    - feed: {items: p30..p1, has_older: false, has_newer: true}
    - jump_to_newest_posts
    - feed: {items: p110..p61, has_newer: false}
    - AddReaction: {seq: p110, reaction: a}
    - reload_feed
    - feed: [{reactions: [{reaction: a, count: 1, own: false}]}, p109..p61]
    - open
    - timeline: {ends_with: [p110]}
    - react: {message: p110, reaction: a}
    - feed: [{reactions: [{reaction: a, count: 2, own: true}]}, p109..p61]
