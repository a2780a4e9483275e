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
INSERT INTO entry VALUES(4,1,'lease','noted {ä}%','',-4779176547350650208,'{"v":1,"fence":1799495135982,"predecessor":{"released":{"fence":1799495135982,"replica":"web-2"}},"spent":["26f5ce3ea4e1f491dafcd0c464bd5a07","d7fc9984a2aacfbd84df31e8d5918db9"],"note":1799495135982}',NULL,NULL,NULL);
INSERT INTO entry VALUES(5,NULL,'fence','noted {ä}%','disk:{ö}',-7206966409989958096,'1799495135982',NULL,NULL,NULL);
INSERT INTO entry VALUES(7,6,'lease','forced','',-30196210121013329,'{"v":1,"fence":1799495136125,"predecessor":{"forced":{"ended":{"fence":1799495136125,"replica":"web-1","work":"unknown"},"by":"ops","reason":"is \"stuck\" = 100%"}},"spent":["39231c14887884fa6a269a74248d04b9"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(10,8,'lease','expired','',-7717737712048197005,'{"v":1,"fence":1799495136380,"owner":{"holder":{"replica":"web-2","attempt":"17ed2ad18066853d4d553cfec2fdcc63","since":900687,"inherited":1799495136269}},"predecessor":{"released":{"fence":1799495136269,"replica":"web-1"}},"spent":["09a3ff48348aa37f03f1b0db5ab599ad"]}','an earlier boot',903687646118,NULL);
INSERT INTO entry VALUES(12,12,'schedule','nightly','',9085208813855120794,'{"v":1,"definition":{"timetable":"external","promise":{"at-least-once":{"attempts":5}},"missed":"run-latest","overlap":"skip"},"through":"2020-03-01T02:00:00Z","last_run":"2020-03-01T02:00:00Z","busy":["2027-01-09T11:45:37Z","2027-01-09T11:45:37Z"],"past":[{"slot":"2020-03-01T02:00:00Z","outcome":"done","attempts":1,"replica":"web-1","fence":1799495136579,"ended":"2027-01-09T11:45:37Z"}]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(13,11,'lease','nightly','',4220067226057245403,'{"v":1,"fence":1799495136579,"predecessor":{"released":{"fence":1799495136579,"replica":"web-1"}},"spent":["3e9edc5187450bc790e70b497d6706ea"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(16,15,'lease','feeds/layout/2-sha256','',-1444303942221619125,'{"v":1,"fence":1799495138164,"predecessor":{"released":{"fence":1799495138164,"replica":"web-1"}},"spent":["bf80c6c63f97b7b2b953ab953a4b8fe9"],"note":1799495138164}',NULL,NULL,NULL);
INSERT INTO entry VALUES(17,14,'lease','feeds/layout','',3579100262319847355,'{"v":1,"fence":1799495137654,"predecessor":{"released":{"fence":1799495137654,"replica":"web-1"}},"spent":["b6ff4e532f8a3677106521dc3e05ae41"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(19,NULL,'candidate','feeds/members','106a5019b4c9a9ace5f59fa4a7bda29d',-1533194065642470102,'{"replica":"web-1","priority":-2147483648}','an earlier boot',932486909756,NULL);
INSERT INTO entry VALUES(23,22,'lease','feeds/shard/1','',-522470540081227987,'{"v":1,"fence":1799495138484,"predecessor":{"released":{"fence":1799495138484,"replica":"web-1","work":"killed"}},"spent":["7c260ae5c47a2e1016b755ff95eb8314"],"note":1799495138484}',NULL,NULL,NULL);
INSERT INTO entry VALUES(24,21,'lease','feeds/shard/0','',7388442228727462347,'{"v":1,"fence":1799495138484,"predecessor":{"released":{"fence":1799495138484,"replica":"web-1","work":"killed"}},"spent":["f04e80b1f877329993e3fa577e5ccd70"],"note":1799495138484}',NULL,NULL,NULL);
INSERT INTO entry VALUES(27,26,'lease','exports/place/1','',-7378459636126482766,'{"v":1,"fence":1799495138799,"predecessor":{"released":{"fence":1799495138799,"replica":"web-2"}},"spent":["b646f102f115e126e7c6306cbe9f6c3a"],"note":1799495138799}',NULL,NULL,NULL);
INSERT INTO entry VALUES(28,25,'lease','exports/place/0','',-3549736463282287870,'{"v":1,"fence":1799495138726,"predecessor":{"released":{"fence":1799495138726,"replica":"web-1"}},"spent":["f1889f395aa97944eb805c70b68cbb81"],"note":1799495138726}',NULL,NULL,NULL);
INSERT INTO entry VALUES(30,29,'lease','shared-released','',582408548758339149,'{"v":1,"fence":1799495138959,"predecessor":{"released":{"fence":1799495138959,"replica":"(shared)"}},"spent":["3f6f8945a1436995f7cd956bb173688d"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(31,NULL,'lease','shared-expired','',5905905074610722708,'{"v":1,"fence":1799495139074,"owner":{"holder":{"replica":"(shared)","attempt":"47147007d50ed5771241e90ec373688d","since":903381,"shared":{"ttl_ms":3000,"writes":1,"seats":{"47147007d50ed5771241e90ec3736872":"web-1"},"own":{"47147007d50ed5771241e90ec3736872":{"ttl":3000,"at":903381}},"visits":1}}}}','an earlier boot',906381640805,NULL);
INSERT INTO entry VALUES(33,33,'schedule','failing','',-8998651100491897303,'{"v":1,"definition":{"timetable":"external","promise":{"at-least-once":{"attempts":2}},"missed":"run-latest","overlap":"skip"},"through":"2020-03-01T02:00:00Z","last_run":"2020-03-01T01:59:59Z","busy":["2027-01-09T11:45:39Z","2027-01-09T11:45:41Z"],"failures":1,"past":[{"slot":"2020-03-01T02:00:00Z","outcome":{"failed":"the command ended with status 3\n--- output ---\nno \"disk\" ä"},"attempts":2,"replica":"web-1","fence":1799495140326,"ended":"2027-01-09T11:45:41Z"},{"slot":"2020-03-01T02:00:00Z","outcome":{"failed":"the command ended with status 3\n--- output ---\nno \"disk\" ä"},"attempts":1,"replica":"web-1","fence":1799495139207,"ended":"2027-01-09T11:45:39Z"}]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(38,32,'lease','failing','',4077460546839403887,'{"v":1,"fence":1799495140326,"predecessor":{"released":{"fence":1799495140326,"replica":"web-1","work":"failed","trace":";failures=2;error=the command ended with status 3"}},"spent":["d633efbeb308c004c9f36d7151f77e9e","d633efbe62570ce55a0f7a3b0cb5e463"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(44,39,'lease','failed','',4522916251121956522,'{"v":1,"fence":1799495142290,"predecessor":{"released":{"fence":1799495142290,"replica":"web-1","work":"failed","trace":";failures=3;error=the command ended with status 3"}},"spent":["181132a8984d109247fb52c1cb209496","722ada4ba65ac7d9f57732306d085bf5"]}',NULL,NULL,NULL);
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
INSERT INTO attachment VALUES('lease','feeds/shard/1','',X'66656564732f73686172642f310a');
INSERT INTO attachment VALUES('lease','feeds/shard/0','',X'66656564732f73686172642f300a');
INSERT INTO attachment VALUES('lease','exports/place/1','',X'6578706f7274732f706c6163652f310a');
INSERT INTO attachment VALUES('lease','exports/place/0','',X'6578706f7274732f706c6163652f300a');
DELETE FROM sqlite_sequence;
INSERT INTO sqlite_sequence VALUES('entry',44);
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
