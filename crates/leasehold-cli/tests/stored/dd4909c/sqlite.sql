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
INSERT INTO entry VALUES(4,1,'lease','noted {ä}%','',-5927001643647182295,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["73665abfcd4fc3fdb14992e42c5c976a","7c817ea9b3c6892f7f4f1e6b03c0df9f"],"note":2}',NULL,NULL,NULL);
INSERT INTO entry VALUES(5,NULL,'fence','noted {ä}%','disk:{ö}',6645477253272402900,'2',NULL,NULL,NULL);
INSERT INTO entry VALUES(7,6,'lease','forced','',1611827957602663349,'{"v":1,"fence":1,"predecessor":{"forced":{"ended":{"fence":1,"replica":"web-1","work":"unknown"},"by":"ops","reason":"is \"stuck\" = 100%"}},"spent":["115e5c6c2ea96004604d35a9e74ec616"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(10,8,'lease','expired','',-482718731921915506,'{"v":1,"fence":2,"owner":{"holder":{"replica":"web-2","attempt":"53f44753152fa941a2dbfc32de7bbba2","since":1185785,"inherited":1}},"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["61f5971f55a40f0d14fd08ccab0ce3b2"]}','an earlier boot',1188785579229,NULL);
INSERT INTO entry VALUES(12,12,'schedule','nightly','',-4129306881667152360,'{"v":1,"definition":{"timetable":"external","promise":{"at-least-once":{"attempts":5}},"missed":"run-latest","overlap":"skip"},"through":"2020-03-01T02:00:00Z","last_run":"2020-03-01T02:00:00Z","busy":["2026-12-29T21:51:51Z","2026-12-29T21:51:52Z"],"past":[{"slot":"2020-03-01T02:00:00Z","outcome":"done","attempts":1,"replica":"web-1","fence":1,"ended":"2026-12-29T21:51:52Z"}]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(13,11,'lease','nightly','',-2775924604368616684,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["c612a6e1d6ae2fc64bf1accdbd5fe420"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(16,15,'lease','feeds/layout/2-sha256','',-3715205054242874981,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["3e6e5f4d08c2cea85f93be5df9f7c646"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(17,14,'lease','feeds/layout','',-3129358381622491490,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["78019bb029360e100f6142a2b18edacd"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(19,NULL,'candidate','feeds/members','3db7fc43e3479d4ad2dbb34001acbbcb',4998012970392347344,'{"replica":"web-1","priority":-2147483648}','an earlier boot',1217480949005,NULL);
INSERT INTO entry VALUES(23,21,'lease','feeds/shard/0','',-7066292212631581628,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1","work":"killed"}},"spent":["e2887480dcd260773fb57dda0f2ff372"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(24,22,'lease','feeds/shard/1','',-5885258941842133244,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1","work":"killed"}},"spent":["861084a69d7a55e8579388984723f1a0"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(27,26,'lease','exports/place/1','',2385171887888564075,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-2"}},"spent":["922834990622ab12f5eea4cb05fd4c7b"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(28,25,'lease','exports/place/0','',-5087412860887970374,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["378419e66ff41d6c3fd6e37d0e0814df"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(30,30,'schedule','failing','',-889468643382439093,'{"v":1,"definition":{"timetable":"external","promise":{"at-least-once":{"attempts":2}},"missed":"run-latest","overlap":"skip"},"through":"2020-03-01T02:00:00Z","last_run":"2020-03-01T01:59:59Z","busy":["2026-12-29T21:51:54Z","2026-12-29T21:51:56Z"],"failures":1,"past":[{"slot":"2020-03-01T02:00:00Z","outcome":{"failed":"the command ended with status 3\n--- output ---\nno \"disk\" ä"},"attempts":2,"replica":"web-1","fence":3,"ended":"2026-12-29T21:51:56Z"},{"slot":"2020-03-01T02:00:00Z","outcome":{"failed":"the command ended with status 3\n--- output ---\nno \"disk\" ä"},"attempts":1,"replica":"web-1","fence":1,"ended":"2026-12-29T21:51:54Z"}]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(35,29,'lease','failing','',-8348017945329461763,'{"v":1,"fence":3,"predecessor":{"released":{"fence":3,"replica":"web-1","work":"failed"}},"spent":["ab20f86023222baddf1d023430be9b07","ab20f8606b0fa10d381acd751aa169b9"]}',NULL,NULL,NULL);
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
