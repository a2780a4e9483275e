PRAGMA foreign_keys=OFF;
BEGIN TRANSACTION;
CREATE TABLE leasehold_fence_mark (
  resource TEXT NOT NULL,
  lease    TEXT NOT NULL,
  -- The highest accepted token. It never decreases.
  fence    INTEGER NOT NULL,
  PRIMARY KEY (resource, lease)
) WITHOUT ROWID;
INSERT INTO leasehold_fence_mark VALUES('ledger','ledger/shard/0',1);
INSERT INTO leasehold_fence_mark VALUES('ledger','ledger/shard/1',1);
INSERT INTO leasehold_fence_mark VALUES('ledger','ledger/shard/2',1);
CREATE TABLE leasehold_progress (
  consumer   TEXT NOT NULL,
  source     TEXT NOT NULL,
  position   TEXT NOT NULL DEFAULT '?',
  skip_to    TEXT,
  cause      TEXT,
  error      TEXT,
  failed_on  TEXT,
  batch_id   TEXT,
  written_at TEXT NOT NULL DEFAULT CURRENT_TIMESTAMP,
  PRIMARY KEY (consumer, source)
);
INSERT INTO leasehold_progress VALUES('ledger','unstarted','?',NULL,'start','this consumer has no offset in the feed, which is not new; copy the position that it had under another name, or start at the oldest record with SET position = ''''','web-1',NULL,'2027-01-05 17:40:03');
INSERT INTO leasehold_progress VALUES('ledger','bad','1-0#1','2-0#2','record','the next record fails: invalid digit found in string; mend the cause, or, if the record itself is bad, drop it with SET position = skip_to','web-1','2ed2b7a2-2','2027-01-05 17:40:06');
INSERT INTO leasehold_progress VALUES('ledger','read {ä}','2-0#2',NULL,NULL,NULL,NULL,'83f0ef8e-1','2027-01-05 17:40:05');
COMMIT;
