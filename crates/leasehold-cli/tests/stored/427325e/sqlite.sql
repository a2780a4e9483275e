PRAGMA application_id = 1281712499; PRAGMA user_version = 2;
PRAGMA foreign_keys=OFF;
BEGIN TRANSACTION;
CREATE TABLE entry (
  -- Never used twice. An entry whose changes are watched gets a new number with each write, and watchers read all
  -- higher numbers.
  number      INTEGER NOT NULL PRIMARY KEY AUTOINCREMENT CHECK (number < 1 << 62),
  created     INTEGER,                            -- the number that it had at first, if that was another one
  collection  TEXT    NOT NULL,                   -- lease, schedule, fence, gate, candidate, message
  name        TEXT    NOT NULL,                   -- the lease or schedule, or the replica that a message is for
  item        TEXT    NOT NULL DEFAULT '',        -- which of them; empty for a lease
  version     INTEGER NOT NULL DEFAULT (random()), -- another one each time it is written
  value       TEXT    NOT NULL,
  boot        TEXT,                               -- the boot in whose clock `until` counts
  until       INTEGER,                            -- nanoseconds of the boot clock; NULL: its time is over
  session     TEXT,                               -- the file whose lock falls with the process that it ends with
  UNIQUE (collection, name, item)
) STRICT;
INSERT INTO entry VALUES(4,1,'lease','noted {ä}%','',728611702672199755,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["fba5e2e8120be63e0e8304a0df19e7b0","5355e499941328675a63f77a5b4a7830"],"note":2}',NULL,NULL,NULL);
INSERT INTO entry VALUES(5,NULL,'fence','noted {ä}%','disk:{ö}',6905265030687476327,'2',NULL,NULL,NULL);
INSERT INTO entry VALUES(7,6,'lease','forced','',6781308883365766104,'{"v":1,"fence":1,"predecessor":{"forced":{"ended":{"fence":1,"replica":"web-1","work":"unknown"},"by":"ops","reason":"is \"stuck\" = 100%"}},"spent":["175be549ba9aa15b305fc6080902bc96"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(10,8,'lease','expired','',178010697753576981,'{"v":1,"fence":2,"owner":{"holder":{"replica":"web-2","attempt":"cf39cac968aee4220cd6e579a6101717","since":3577292,"inherited":1}},"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["0a1480f329fdd9c158f745311c928d59"]}','an earlier boot',3580293019300,NULL);
INSERT INTO entry VALUES(12,12,'schedule','nightly','',-7101367598300753369,'{"v":1,"definition":{"timetable":"external","promise":{"at-least-once":{"attempts":5}},"missed":"run-latest","overlap":"skip"},"through":"2020-03-01T02:00:00Z","last_run":"2020-03-01T02:00:00Z","busy":["2026-12-30T15:08:23Z","2026-12-30T15:08:24Z"],"past":[{"slot":"2020-03-01T02:00:00Z","outcome":"done","attempts":1,"replica":"web-1","fence":1,"ended":"2026-12-30T15:08:24Z"}]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(13,11,'lease','nightly','',2223613018089401990,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["8e98c1f5bba18ca9dc029276abf58807"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(16,15,'lease','feeds/layout/2-sha256','',-3604333672267485696,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["96ef74c2ead44bb6c64701e9c738040d"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(17,14,'lease','feeds/layout','',-6883729585869169384,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["5a619b5398980122d5c7b64cb2b064e9"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(19,NULL,'candidate','feeds/members','da7a5da83bad8116696912aadd6782e5',-6696276847535235383,'{"replica":"web-1","priority":-2147483648}','an earlier boot',3611780994204,NULL);
INSERT INTO entry VALUES(23,21,'lease','feeds/shard/0','',-3404080399806931230,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1","work":"killed"}},"spent":["d448ac3b76a7c2eeabf3e3f381044734"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(24,22,'lease','feeds/shard/1','',6838976989924138553,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["5bd4c10a8904c1615889ee612ce86df3"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(27,26,'lease','exports/place/1','',-5135495017525616020,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-2"}},"spent":["0f7e3e2a674ffe9e09dc32664cfb4101"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(28,25,'lease','exports/place/0','',-2866970932865866322,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["cde9c559ed26157581037127ff0fae58"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(30,30,'schedule','failing','',-3065588857691323687,'{"v":1,"definition":{"timetable":"external","promise":{"at-least-once":{"attempts":2}},"missed":"run-latest","overlap":"skip"},"through":"2020-03-01T02:00:00Z","last_run":"2020-03-01T01:59:59Z","busy":["2026-12-30T15:08:32Z","2026-12-30T15:08:34Z"],"failures":1,"past":[{"slot":"2020-03-01T02:00:00Z","outcome":{"failed":"the command ended with status 3\n--- output ---\nno \"disk\" ä"},"attempts":2,"replica":"web-1","fence":3,"ended":"2026-12-30T15:08:34Z"},{"slot":"2020-03-01T02:00:00Z","outcome":{"failed":"the command ended with status 3\n--- output ---\nno \"disk\" ä"},"attempts":1,"replica":"web-1","fence":1,"ended":"2026-12-30T15:08:32Z"}]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(35,29,'lease','failing','',-7785170660879470408,'{"v":1,"fence":3,"predecessor":{"released":{"fence":3,"replica":"web-1","work":"failed"}},"spent":["3f746635ca4ed641e00d8a3a41a118e4","3f746635d4c4ec4ca91f62eb19c3da99"]}',NULL,NULL,NULL);
CREATE TABLE attachment (
  collection  TEXT    NOT NULL,
  name        TEXT    NOT NULL,
  item        TEXT    NOT NULL,
  bytes       BLOB    NOT NULL,
  PRIMARY KEY (collection, name, item)
) STRICT;
INSERT INTO attachment VALUES('lease','noted {ä}%','',X'610d0a00c3a40a');
INSERT INTO attachment VALUES('lease','expired','',X'610d0a00c3a40a');
INSERT INTO attachment VALUES('lease','feeds/layout/2-sha256','',X'6c61796f7574');
INSERT INTO attachment VALUES('lease','feeds/shard/0','',X'66656564732f73686172642f300a');
INSERT INTO attachment VALUES('lease','feeds/shard/1','',X'66656564732f73686172642f310a');
INSERT INTO attachment VALUES('lease','exports/place/1','',X'6578706f7274732f706c6163652f310a');
INSERT INTO attachment VALUES('lease','exports/place/0','',X'6578706f7274732f706c6163652f300a');
DELETE FROM sqlite_sequence;
INSERT INTO sqlite_sequence VALUES('entry',35);
CREATE INDEX entry_by_session ON entry (session) WHERE session IS NOT NULL;
CREATE INDEX entry_by_end ON entry (until) WHERE collection NOT IN ('lease', 'fence');
CREATE TRIGGER entry_edited AFTER UPDATE OF value, session ON entry BEGIN
  INSERT OR REPLACE INTO entry (created, collection, name, item, value, boot, until, session)
  VALUES (ifnull(new.created, new.number), new.collection, new.name, new.item, new.value, new.boot, new.until, new.session);
END;
CREATE TRIGGER lease_removed AFTER DELETE ON entry WHEN old.collection = 'lease' BEGIN
  INSERT OR REPLACE INTO entry (collection, name, value) VALUES ('removed', old.name, '');
END;
COMMIT;
