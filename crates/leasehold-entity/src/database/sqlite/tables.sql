-- The tables of leasehold's entities and checkpoints, layout 1. Times are milliseconds since 1970.

-- By the id, replicas notice that they were given different databases.
CREATE TABLE leasehold_entity_layout (version INTEGER NOT NULL, id TEXT NOT NULL) STRICT;
INSERT INTO leasehold_entity_layout VALUES (1, hex(randomblob(16)));

-- The states, and the checkpoints under the kind 'checkpoint'. Query them, but do not change them: owners keep them in memory.
CREATE TABLE leasehold_entity_state (
  kind    TEXT NOT NULL,
  key     TEXT NOT NULL,
  version INTEGER NOT NULL,
  state   TEXT NOT NULL,
  PRIMARY KEY (kind, key)
) STRICT;

CREATE TABLE leasehold_entity_alarm (
  kind     TEXT,
  key      TEXT,
  slot     INTEGER NOT NULL, -- the key's shard in a group of 4,096
  due_at   INTEGER NOT NULL,
  failures INTEGER NOT NULL,
  PRIMARY KEY (kind, key)
) STRICT, WITHOUT ROWID;
CREATE INDEX leasehold_entity_alarm_due_at ON leasehold_entity_alarm (kind, due_at, slot);

-- The replies to calls, for their repetitions.
CREATE TABLE leasehold_entity_receipt (
  call_id    TEXT NOT NULL,
  kind       TEXT NOT NULL,
  key        TEXT NOT NULL,
  reply      TEXT NOT NULL,
  expires_at INTEGER NOT NULL,
  PRIMARY KEY (call_id, kind, key)
) STRICT;
CREATE INDEX leasehold_entity_receipt_expires_at ON leasehold_entity_receipt (expires_at);

-- The group of shards that serves each kind.
CREATE TABLE leasehold_entity_assignment (
  kind       TEXT PRIMARY KEY,
  group_name TEXT NOT NULL,
  shards     INTEGER NOT NULL
) STRICT, WITHOUT ROWID;

-- The term that has claimed each shard or checkpoint, and the number of its last commit.
CREATE TABLE leasehold_entity_owner (
  kind     TEXT,
  lease    TEXT,
  fence    INTEGER NOT NULL DEFAULT 0,
  process  TEXT NOT NULL DEFAULT '',
  sequence INTEGER NOT NULL DEFAULT 0,
  PRIMARY KEY (kind, lease)
) STRICT, WITHOUT ROWID;
