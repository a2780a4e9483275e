-- The records of topics. Numbers begin at 1, and have no holes. `stamp` is the time of the append, in microseconds
-- since 1970. `hash` comes before the texts, so that a shard passes over a large record without reading it.
CREATE TABLE IF NOT EXISTS main.leasehold_record (
  topic  TEXT NOT NULL,
  number INTEGER NOT NULL,
  stamp  INTEGER NOT NULL,
  hash   INTEGER NOT NULL,
  id     TEXT NOT NULL,
  key    TEXT NOT NULL,
  trace  TEXT,
  value  TEXT NOT NULL,
  PRIMARY KEY (topic, number)
);
-- The consumers of topics. Their offsets are in `leasehold_progress`, under the sources `topic:TOPIC:SHARD/SHARDS`.
CREATE TABLE IF NOT EXISTS main.leasehold_subscription (
  topic    TEXT NOT NULL,
  consumer TEXT NOT NULL,
  shards   INTEGER NOT NULL,
  PRIMARY KEY (topic, consumer)
);
-- An insert into the table would replace the producer's `last_insert_rowid()`. SQLite restores that after a trigger.
CREATE VIEW IF NOT EXISTS main.leasehold_append AS
SELECT topic, number, stamp, hash, id, key, trace, value FROM leasehold_record;
CREATE TRIGGER IF NOT EXISTS main.leasehold_append_record INSTEAD OF INSERT ON leasehold_append BEGIN
  INSERT INTO leasehold_record (topic, number, stamp, hash, id, key, trace, value)
  VALUES (NEW.topic, NEW.number, NEW.stamp, NEW.hash, NEW.id, NEW.key, NEW.trace, NEW.value);
END;
-- The names that were renamed or unsubscribed. The trigger also binds a replica that does not know this table.
CREATE TABLE IF NOT EXISTS main.leasehold_retired (
  topic    TEXT NOT NULL,
  consumer TEXT NOT NULL,
  PRIMARY KEY (topic, consumer)
) WITHOUT ROWID;
CREATE TRIGGER IF NOT EXISTS main.leasehold_refuse_retired BEFORE INSERT ON leasehold_subscription
WHEN EXISTS (SELECT 1 FROM leasehold_retired WHERE topic = NEW.topic AND consumer = NEW.consumer) BEGIN
  SELECT RAISE(ABORT, 'this name was renamed or unsubscribed, and would apply its records again; deploy the program without that name, or free it by `leasehold feed revive`, which deletes its row from leasehold_retired');
END;
