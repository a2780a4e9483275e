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
INSERT INTO leasehold_progress VALUES('billing','bad','~renamed ledger',NULL,NULL,NULL,NULL,NULL,'2027-01-09 12:06:40');
INSERT INTO leasehold_progress VALUES('billing','read {ä}','~renamed ledger',NULL,NULL,NULL,NULL,NULL,'2027-01-09 12:06:40');
INSERT INTO leasehold_progress VALUES('billing','unstarted','~renamed ledger',NULL,NULL,NULL,NULL,NULL,'2027-01-09 12:06:40');
INSERT INTO leasehold_progress VALUES('ledger','bad','~paused 2-0#2',NULL,NULL,NULL,NULL,'03b083a6-2 beginning=0-0#0 timed','2027-01-09 12:06:40');
INSERT INTO leasehold_progress VALUES('ledger','read {ä}','~paused 2-0#2',NULL,NULL,NULL,NULL,'3b825e47-1 beginning=0-0#0 timed','2027-01-09 12:06:40');
INSERT INTO leasehold_progress VALUES('ledger','unstarted','~paused ?',NULL,'start','this consumer has no offset in the feed, which is not new; if it had another name, move its offsets with `leasehold feed rename`, or else start at the oldest record with `leasehold feed rewind --to oldest`','web-1',' beginning=0-0#0 timed','2027-01-09 12:06:40');
CREATE TABLE leasehold_progress_skip (
  id            INTEGER PRIMARY KEY,
  consumer      TEXT NOT NULL,
  source        TEXT NOT NULL,
  from_position TEXT NOT NULL,
  to_position   TEXT NOT NULL,
  cause         TEXT NOT NULL,
  error         TEXT NOT NULL,
  skipped_by    TEXT NOT NULL,
  skipped_at    INTEGER NOT NULL
);
INSERT INTO leasehold_progress_skip VALUES(1,'ledger','bad','1-0#1','2-0#2','record','the next record fails: invalid digit found in string; mend the cause, or, if the record itself is bad, drop it with `leasehold feed skip`','ops',1799496398747345);
COMMIT;
