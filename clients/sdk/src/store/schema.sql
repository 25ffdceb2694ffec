-- The schema of SDK 0.4.0. Do not change it: add a migration to schema.rs.
-- Blobs are the contract's protobuf, so a new field needs no migration.

-- One row.
CREATE TABLE account (
    user TEXT NOT NULL,
    device TEXT NOT NULL,
    inbox_cursor INTEGER,
    change_token TEXT NOT NULL DEFAULT '',
    is_list_complete INTEGER NOT NULL DEFAULT 0,
    inbox_skips INTEGER NOT NULL DEFAULT 0,
    clock_offset_ms INTEGER NOT NULL DEFAULT 0,
    unread_total INTEGER NOT NULL DEFAULT 0,
    history_generation TEXT NOT NULL DEFAULT '',
    has_incoming INTEGER NOT NULL DEFAULT 0
);

CREATE TABLE conversation (
    id TEXT PRIMARY KEY,
    -- NULL: the conversation is in no list.
    archived INTEGER,
    pinned INTEGER NOT NULL,
    active_at_ms INTEGER NOT NULL,
    unread INTEGER NOT NULL,
    inbox_seq INTEGER NOT NULL,
    summary BLOB NOT NULL
);
CREATE INDEX list_order ON conversation (archived, pinned DESC, active_at_ms DESC, id);
CREATE TRIGGER add_unread AFTER INSERT ON conversation WHEN new.unread > 0 BEGIN
    UPDATE account SET unread_total = unread_total + new.unread;
END;
CREATE TRIGGER change_unread AFTER UPDATE ON conversation WHEN new.unread != old.unread BEGIN
    UPDATE account SET unread_total = unread_total + new.unread - old.unread;
END;

CREATE TABLE timeline (
    conversation TEXT PRIMARY KEY,
    first_seq INTEGER NOT NULL,
    hidden_through_seq INTEGER NOT NULL,
    revision INTEGER NOT NULL,
    inbox_skips INTEGER
) WITHOUT ROWID;

CREATE TABLE message (
    conversation TEXT NOT NULL,
    seq INTEGER NOT NULL,
    -- Set if this device has written the message.
    item_id TEXT,
    -- NULL: the message is hidden.
    body BLOB,
    PRIMARY KEY (conversation, seq)
) WITHOUT ROWID;

CREATE TABLE span (
    conversation TEXT NOT NULL,
    from_seq INTEGER NOT NULL,
    to_seq INTEGER NOT NULL,
    PRIMARY KEY (conversation, from_seq)
) WITHOUT ROWID;

CREATE TABLE outbox (
    position INTEGER PRIMARY KEY AUTOINCREMENT,
    conversation TEXT NOT NULL,
    written_at_ms INTEGER NOT NULL,
    kind TEXT NOT NULL,
    seq INTEGER NOT NULL,
    text TEXT NOT NULL,
    body BLOB NOT NULL,
    rejection_reason TEXT,
    rejection_message TEXT,
    rejection_until_ms INTEGER
);

CREATE TABLE profile (
    user TEXT PRIMARY KEY,
    fetched_at_ms INTEGER NOT NULL,
    body BLOB NOT NULL
) WITHOUT ROWID;

-- The incoming messages that the app has not acknowledged.
CREATE TABLE incoming (
    position INTEGER PRIMARY KEY AUTOINCREMENT,
    body BLOB NOT NULL
);

-- `IncomingCursor` describes the columns.
CREATE TABLE incoming_cursor (
    conversation TEXT PRIMARY KEY,
    seq INTEGER,
    last_seq INTEGER NOT NULL,
    unread INTEGER NOT NULL,
    sent_at_ms INTEGER NOT NULL,
    skipped_through_ms INTEGER NOT NULL
) WITHOUT ROWID;
CREATE INDEX incoming_behind ON incoming_cursor (conversation) WHERE seq < last_seq OR unread > 0;
