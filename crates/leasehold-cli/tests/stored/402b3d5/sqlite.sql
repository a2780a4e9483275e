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
INSERT INTO entry VALUES(4,1,'lease','noted {ä}%','',7055102229198416282,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["aca55c136563a86d482061b92fd4736e","83e6ec2203f6b395c8e1eba3537fe001"],"note":2}',NULL,NULL,NULL);
INSERT INTO entry VALUES(5,NULL,'fence','noted {ä}%','disk:{ö}',2062760870401818480,'2',NULL,NULL,NULL);
INSERT INTO entry VALUES(7,6,'lease','forced','',-436002717096088626,'{"v":1,"fence":1,"predecessor":{"forced":{"ended":{"fence":1,"replica":"web-1","work":"unknown"},"by":"ops","reason":"is \"stuck\" = 100%"}},"spent":["50ca9adb16742172f33da299330d30ff"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(10,8,'lease','expired','',-1878480878389921333,'{"v":1,"fence":2,"owner":{"holder":{"replica":"web-2","attempt":"0bf1e9e8b35b19be8b95e63e54bbe526","since":889368,"inherited":1}},"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["283f6e5f22729bb27cf9b3e9b5694ee3"]}','an earlier boot',892372103341,NULL);
INSERT INTO entry VALUES(12,12,'schedule','nightly','',-7177484886064916784,'{"v":1,"definition":{"timetable":"external","promise":{"at-least-once":{"attempts":5}},"missed":"run-latest","overlap":"skip"},"through":"2020-03-01T02:00:00Z","last_run":"2020-03-01T02:00:00Z","busy":["2027-01-05T17:40:25Z","2027-01-05T17:40:25Z"],"past":[{"slot":"2020-03-01T02:00:00Z","outcome":"done","attempts":1,"replica":"web-1","fence":1,"ended":"2027-01-05T17:40:25Z"}]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(13,11,'lease','nightly','',-7054809002422095581,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["a2cbcc8163aef5bd110a03a2ba60f732"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(16,15,'lease','feeds/layout/2-sha256','',6621054229100325433,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["0d79a23df25b741d1233e0b0a321bafb"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(17,14,'lease','feeds/layout','',5324466387999343805,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["c42a735f5c1937965d5aac1f9139f1e0"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(19,NULL,'candidate','feeds/members','2f26c38bee21a04987c02a25fd585215',5129751774878973435,'{"replica":"web-1","priority":-2147483648}','an earlier boot',920148904316,NULL);
INSERT INTO entry VALUES(23,22,'lease','feeds/shard/1','',-6387868348517020257,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1","work":"killed"}},"spent":["b41dd0694793a4bff02574707202dc08"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(24,21,'lease','feeds/shard/0','',8001432498050705761,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1","work":"killed"}},"spent":["b108bff6044ef92aec919526c39aae94"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(27,26,'lease','exports/place/1','',7832039074042246854,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-2"}},"spent":["01f69c2567be86ba41d91c695abe7e70"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(28,25,'lease','exports/place/0','',-5170811802852872510,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["94d0f8eee2c198f75dd9ff005b881f00"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(30,29,'lease','shared-released','',-241092416247072766,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"(shared)"}},"spent":["1c9026a03d7e8a44cb5eeb516173688d"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(31,NULL,'lease','shared-expired','',4240204284824693086,'{"v":1,"fence":1,"owner":{"holder":{"replica":"(shared)","attempt":"5ec640f8733491fab48cce9faa73688d","since":890822,"shared":{"ttl_ms":3000,"writes":1,"seats":{"5ec640f8733491fab48cce9faa736872":"web-1"},"own":{"5ec640f8733491fab48cce9faa736872":{"ttl":3000,"at":890822}},"visits":1}}}}','an earlier boot',893823105372,NULL);
INSERT INTO entry VALUES(33,33,'schedule','failing','',6061450239773514385,'{"v":1,"definition":{"timetable":"external","promise":{"at-least-once":{"attempts":2}},"missed":"run-latest","overlap":"skip"},"through":"2020-03-01T02:00:00Z","last_run":"2020-03-01T01:59:59Z","busy":["2027-01-05T17:40:26Z","2027-01-05T17:40:29Z"],"failures":1,"past":[{"slot":"2020-03-01T02:00:00Z","outcome":{"failed":"the command ended with status 3\n--- output ---\nno \"disk\" ä"},"attempts":2,"replica":"web-1","fence":3,"ended":"2027-01-05T17:40:29Z"},{"slot":"2020-03-01T02:00:00Z","outcome":{"failed":"the command ended with status 3\n--- output ---\nno \"disk\" ä"},"attempts":1,"replica":"web-1","fence":1,"ended":"2027-01-05T17:40:27Z"}]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(38,32,'lease','failing','',-8295600458172127906,'{"v":1,"fence":3,"predecessor":{"released":{"fence":3,"replica":"web-1","work":"failed","trace":";failures=2;error=the command ended with status 3"}},"spent":["effc5f8d5c9d55bf79d36dbff18c6922","effc5f8df463d2a2d540cea5cf39ef92"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(44,39,'lease','failed','',-4848227039118144921,'{"v":1,"fence":3,"predecessor":{"released":{"fence":3,"replica":"web-1","work":"failed","trace":";failures=3;error=the command ended with status 3"}},"spent":["8bdd223e62b4de0246e8eea9ea253fdc","795ae14e390059d4282d6e58fc165131"]}',NULL,NULL,NULL);
CREATE TABLE attachment (
  collection  TEXT    NOT NULL,
  name        TEXT    NOT NULL,
  item        TEXT    NOT NULL,
  bytes       BLOB    NOT NULL,
  PRIMARY KEY (collection, name, item)
) STRICT;
INSERT INTO attachment VALUES('lease','noted {ä}%','',x'610d0a00c3a40a');
INSERT INTO attachment VALUES('lease','expired','',x'610d0a00c3a40a');
INSERT INTO attachment VALUES('lease','feeds/layout/2-sha256','',x'6c61796f7574');
INSERT INTO attachment VALUES('lease','feeds/shard/1','',x'66656564732f73686172642f310a');
INSERT INTO attachment VALUES('lease','feeds/shard/0','',x'66656564732f73686172642f300a');
INSERT INTO attachment VALUES('lease','exports/place/1','',x'6578706f7274732f706c6163652f310a');
INSERT INTO attachment VALUES('lease','exports/place/0','',x'6578706f7274732f706c6163652f300a');
PRAGMA writable_schema=ON;
CREATE TABLE IF NOT EXISTS sqlite_sequence(name,seq);
DELETE FROM sqlite_sequence;
INSERT INTO sqlite_sequence VALUES('entry',44);
CREATE TRIGGER entry_edited AFTER UPDATE OF value, session ON entry BEGIN
  INSERT OR REPLACE INTO entry (created, collection, name, item, value, boot, until, session)
  VALUES (ifnull(new.created, new.number), new.collection, new.name, new.item, new.value, new.boot, new.until, new.session);
END;
CREATE TRIGGER lease_removed AFTER DELETE ON entry WHEN old.collection = 'lease' BEGIN
  INSERT OR REPLACE INTO entry (collection, name, value) VALUES ('removed', old.name, '');
END;
CREATE INDEX entry_by_session ON entry (session) WHERE session IS NOT NULL;
CREATE INDEX entry_by_end ON entry (until) WHERE collection NOT IN ('lease', 'fence');
PRAGMA writable_schema=OFF;
COMMIT;
