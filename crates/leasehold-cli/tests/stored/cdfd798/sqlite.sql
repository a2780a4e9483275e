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
INSERT INTO entry VALUES(4,1,'lease','noted {ä}%','',-5801671603044850165,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["a7a230968bd1518dd5e91228760ebd32","ef36b276a13814afce2513b578a181ba"],"note":2}',NULL,NULL,NULL);
INSERT INTO entry VALUES(5,NULL,'fence','noted {ä}%','disk:{ö}',1725923992990833362,'2',NULL,NULL,NULL);
INSERT INTO entry VALUES(7,6,'lease','forced','',-8717872955542076055,'{"v":1,"fence":1,"predecessor":{"forced":{"ended":{"fence":1,"replica":"web-1","work":"unknown"},"by":"ops","reason":"is \"stuck\" = 100%"}},"spent":["d11c99423c65b6e79f8c358061287e3e"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(10,8,'lease','expired','',-366367615722227720,'{"v":1,"fence":2,"owner":{"holder":{"replica":"web-2","attempt":"fbe3b5187c7c6c675bb084c15da89897","since":5061313,"inherited":1}},"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["254bf1cc86e0d43c67d5e3cd63017a64"]}','an earlier boot',5064313910297,NULL);
INSERT INTO entry VALUES(12,12,'schedule','nightly','',-8914294187583507034,'{"v":1,"definition":{"timetable":"external","promise":{"at-least-once":{"attempts":5}},"missed":"run-latest","overlap":"skip"},"through":"2020-03-01T02:00:00Z","last_run":"2020-03-01T02:00:00Z","busy":["2027-01-01T01:20:21Z","2027-01-01T01:20:21Z"],"past":[{"slot":"2020-03-01T02:00:00Z","outcome":"done","attempts":1,"replica":"web-1","fence":1,"ended":"2027-01-01T01:20:21Z"}]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(13,11,'lease','nightly','',-1752782781413752942,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["2bd95285c8e722acf60eb34aab04e199"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(16,15,'lease','feeds/layout/2-sha256','',-8290968455551341485,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["4b4e430c23d9042b225d8425850e929f"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(17,14,'lease','feeds/layout','',-1362974800865753803,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["e18e3be3a5892053e9aba9a8f9e9ec38"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(19,NULL,'candidate','feeds/members','93c6d19e71f21f69eb112e9b7f2d5648',2418411460116375216,'{"replica":"web-1","priority":-2147483648}','an earlier boot',5092163419698,NULL);
INSERT INTO entry VALUES(23,21,'lease','feeds/shard/0','',4133864917607582465,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1","work":"killed"}},"spent":["51c00fc3871cd0e6d00eaff1a8a80c97"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(24,22,'lease','feeds/shard/1','',4652846366467665990,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1","work":"killed"}},"spent":["41ff8ebb0b1cd9a51b23e40188cb42e7"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(27,26,'lease','exports/place/1','',9201153497220918151,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-2"}},"spent":["5c35619c74d87d8ea3e968f8a20bb178"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(28,25,'lease','exports/place/0','',-827670736877831632,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["df1ccc11bc7f197c8fc85b4cfa3afda1"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(30,29,'lease','shared-released','',-8242178370184239927,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"(shared)"}},"spent":["1a2453e93c924e10ceb145535973688d"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(31,NULL,'lease','shared-expired','',-1232649238209868946,'{"v":1,"fence":1,"owner":{"holder":{"replica":"(shared)","attempt":"3d90d98926ec9fc1293397209573688d","since":5063249,"shared":{"ttl_ms":3000,"writes":1,"seats":{"3d90d98926ec9fc12933972095736872":"web-1"}}}}}','an earlier boot',5066250203494,NULL);
INSERT INTO entry VALUES(33,33,'schedule','failing','',773008756062595954,'{"v":1,"definition":{"timetable":"external","promise":{"at-least-once":{"attempts":2}},"missed":"run-latest","overlap":"skip"},"through":"2020-03-01T02:00:00Z","last_run":"2020-03-01T01:59:59Z","busy":["2027-01-01T01:20:23Z","2027-01-01T01:20:25Z"],"failures":1,"past":[{"slot":"2020-03-01T02:00:00Z","outcome":{"failed":"the command ended with status 3\n--- output ---\nno \"disk\" ä"},"attempts":2,"replica":"web-1","fence":3,"ended":"2027-01-01T01:20:25Z"},{"slot":"2020-03-01T02:00:00Z","outcome":{"failed":"the command ended with status 3\n--- output ---\nno \"disk\" ä"},"attempts":1,"replica":"web-1","fence":1,"ended":"2027-01-01T01:20:23Z"}]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(38,32,'lease','failing','',-2892366466377848039,'{"v":1,"fence":3,"predecessor":{"released":{"fence":3,"replica":"web-1","work":"failed"}},"spent":["cbb9adcd82bcb07b48be6ea56072bacb","cbb9adcd89da3e3373656f876642fa71"]}',NULL,NULL,NULL);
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
INSERT INTO sqlite_sequence VALUES('entry',38);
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
