-- What was added to layout 1 since release 0.1.4, which ignores it. This may be repeated.

-- The store of leases whose replicas use each kind, with an empty `lease`, and each checkpoint.
CREATE TABLE IF NOT EXISTS leasehold_entity_lease_store (
  kind         TEXT,
  lease        TEXT,
  id           TEXT NOT NULL,
  address      TEXT NOT NULL,
  instance     TEXT NOT NULL, -- tells this file from a copy
  is_contested INTEGER NOT NULL DEFAULT false,
  objections   INTEGER NOT NULL DEFAULT 0,
  PRIMARY KEY (kind, lease)
) STRICT, WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS leasehold_entity_lease_store_contested ON leasehold_entity_lease_store (id) WHERE is_contested;

-- Messages, timers and tasks. The sender's commit inserts a row, and the receiver's commit deletes it. No id may return.
CREATE TABLE IF NOT EXISTS leasehold_entity_message (
  id          INTEGER PRIMARY KEY AUTOINCREMENT,
  kind        TEXT NOT NULL,
  key         TEXT NOT NULL,
  slot        INTEGER NOT NULL,
  name        TEXT,    -- of a timer or task
  task        TEXT,    -- the kind of a task that has no result yet
  task_id     TEXT,
  sender_kind TEXT,
  sender_key  TEXT,
  version     INTEGER, -- of the protocol; NULL if it is not to be checked
  body        TEXT NOT NULL,
  trace       TEXT,
  hops        INTEGER NOT NULL DEFAULT 0,
  sent_at     INTEGER NOT NULL,
  due_at      INTEGER, -- NULL for a dead letter
  failures    INTEGER NOT NULL DEFAULT 0,
  error       TEXT
) STRICT;
CREATE INDEX IF NOT EXISTS leasehold_entity_message_mailbox ON leasehold_entity_message (kind, slot, key)
  WHERE name IS NULL AND due_at IS NOT NULL;
CREATE INDEX IF NOT EXISTS leasehold_entity_message_dead ON leasehold_entity_message (kind, key) WHERE due_at IS NULL;
CREATE UNIQUE INDEX IF NOT EXISTS leasehold_entity_message_name ON leasehold_entity_message (kind, key, name) WHERE name IS NOT NULL;
CREATE INDEX IF NOT EXISTS leasehold_entity_message_due ON leasehold_entity_message (kind, task IS NULL, due_at) WHERE name IS NOT NULL;
CREATE INDEX IF NOT EXISTS leasehold_entity_message_due_of_key ON leasehold_entity_message (kind, task IS NULL, key, due_at)
  WHERE name IS NOT NULL;
-- For erasures.
CREATE INDEX IF NOT EXISTS leasehold_entity_receipt_key ON leasehold_entity_receipt (key);
