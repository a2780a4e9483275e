-- The queues of relays, one for each key. Only a key's first row has `due`. Times are in microseconds since 1970.
CREATE TABLE IF NOT EXISTS main.leasehold_delivery (
  topic    TEXT NOT NULL,
  consumer TEXT NOT NULL,
  key      TEXT NOT NULL,
  number   INTEGER NOT NULL,
  stamp    INTEGER NOT NULL,
  id       TEXT NOT NULL,
  due      INTEGER,
  failures INTEGER NOT NULL DEFAULT 0,
  error    TEXT,
  trace    TEXT,
  value    TEXT NOT NULL,
  PRIMARY KEY (topic, consumer, key, number)
);
-- A round passes neither over the rows behind a first one, nor over the parked keys that are not due.
CREATE INDEX IF NOT EXISTS main.leasehold_delivery_due
  ON leasehold_delivery (topic, consumer, min(failures, 1), due, number) WHERE due IS NOT NULL;
-- The relays in which a call has failed since the last success.
CREATE TABLE IF NOT EXISTS main.leasehold_failing_relay (
  topic    TEXT NOT NULL,
  consumer TEXT NOT NULL,
  since    INTEGER NOT NULL,
  PRIMARY KEY (topic, consumer)
);
-- The lease under which a relay has calls under way. The claim is void after its time.
CREATE TABLE IF NOT EXISTS main.leasehold_relay_claim (
  topic      TEXT NOT NULL,
  consumer   TEXT NOT NULL,
  lease      TEXT NOT NULL,
  expires_at INTEGER NOT NULL,
  PRIMARY KEY (topic, consumer)
) WITHOUT ROWID;
-- For operators. Its times are in UTC, and `waiting` ends at 10,000.
CREATE VIEW IF NOT EXISTS main.leasehold_parked AS
SELECT topic, substr(consumer, length('relay:') + 1) AS relay, key, id,
  datetime(stamp / 1000000, 'unixepoch') AS added_at, failures, datetime(due / 1000000, 'unixepoch') AS due, error,
  (SELECT count(*) FROM (SELECT 1 FROM leasehold_delivery q
    WHERE q.topic = d.topic AND q.consumer = d.consumer AND q.key = d.key LIMIT 10000)) AS waiting
FROM leasehold_delivery d WHERE d.due IS NOT NULL AND failures > 0;
