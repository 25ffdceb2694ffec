-- Upgrades a database of version 2.
BEGIN;

ALTER TABLE account ADD COLUMN has_incoming INTEGER NOT NULL DEFAULT 0;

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

PRAGMA user_version = 3;
COMMIT;
