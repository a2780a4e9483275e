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
INSERT INTO entry VALUES(4,1,'lease','noted {ä}%','',-5620697365913035585,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["b31b08bdaea45f631175dad787afebb8","14449932c0f57d9249088f1bca149c03"],"note":2}',NULL,NULL,NULL);
INSERT INTO entry VALUES(5,NULL,'fence','noted {ä}%','disk:{ö}',4797710519098806271,'2',NULL,NULL,NULL);
INSERT INTO entry VALUES(7,6,'lease','forced','',3724638840991540200,'{"v":1,"fence":1,"predecessor":{"forced":{"ended":{"fence":1,"replica":"web-1","work":"unknown"},"by":"ops","reason":"is \"stuck\" = 100%"}},"spent":["0add3aedf419b512a23fb35fabb2a4e8"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(10,8,'lease','expired','',-1749479115359553783,'{"v":1,"fence":2,"owner":{"holder":{"replica":"web-2","attempt":"60c4512bacc7a56777885f7be2b3832f","since":4384995,"inherited":1}},"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["6c011d6a238b91e30cee4e8180fb1c55"]}','an earlier boot',4387995318887,NULL);
INSERT INTO entry VALUES(12,12,'schedule','nightly','',9064976838973345233,'{"v":1,"definition":{"timetable":"external","promise":{"at-least-once":{"attempts":5}},"missed":"run-latest","overlap":"skip"},"through":"2020-03-01T02:00:00Z","last_run":"2020-03-01T02:00:00Z","busy":["2027-01-01T21:42:11Z","2027-01-01T21:42:11Z"],"past":[{"slot":"2020-03-01T02:00:00Z","outcome":"done","attempts":1,"replica":"web-1","fence":1,"ended":"2027-01-01T21:42:11Z"}]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(13,11,'lease','nightly','',7736078073688885767,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["c9a76ad91b6372dfadc4dd88fcd8ca42"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(16,15,'lease','feeds/layout/2-sha256','',-3446197047112591211,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["5e3c93a9b439d534f79a7fab6c355c16"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(17,14,'lease','feeds/layout','',-167568552454256450,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["44ca28b58a72e56cd25dc2626b3b1f4b"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(19,NULL,'candidate','feeds/members','ca1c8612cce3e097facce57cce0afb32',-1004584701189173672,'{"replica":"web-1","priority":-2147483648}','an earlier boot',4417080169586,NULL);
INSERT INTO entry VALUES(23,22,'lease','feeds/shard/1','',-8355856745454858090,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1","work":"killed"}},"spent":["2000c9e56c16643dc9cadfd978281f96"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(24,21,'lease','feeds/shard/0','',-3948423715261917859,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1","work":"killed"}},"spent":["0045b1f52e01bc7bc01cc610305a2645"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(27,26,'lease','exports/place/1','',-7711885779237919766,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-2"}},"spent":["2719b1b0068eb42a37df053fa1a917c3"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(28,25,'lease','exports/place/0','',9056753391304866483,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["97f5cd729d4ab8cc03869a430118f088"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(30,29,'lease','shared-released','',2518797924002695270,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"(shared)"}},"spent":["dff47b92281f69be4c18a5313273688d"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(31,NULL,'lease','shared-expired','',-109281383211000845,'{"v":1,"fence":1,"owner":{"holder":{"replica":"(shared)","attempt":"a6b8ccecb47650ed5fcc20fc4673688d","since":4388991,"shared":{"ttl_ms":3000,"writes":1,"seats":{"a6b8ccecb47650ed5fcc20fc46736872":"web-1"},"own":{"a6b8ccecb47650ed5fcc20fc46736872":{"ttl":3000,"at":4388991}},"visits":1}}}}','an earlier boot',4391991817273,NULL);
INSERT INTO entry VALUES(33,33,'schedule','failing','',-6696966376339287583,'{"v":1,"definition":{"timetable":"external","promise":{"at-least-once":{"attempts":2}},"missed":"run-latest","overlap":"skip"},"through":"2020-03-01T02:00:00Z","last_run":"2020-03-01T01:59:59Z","busy":["2027-01-01T21:42:14Z","2027-01-01T21:42:16Z"],"failures":1,"past":[{"slot":"2020-03-01T02:00:00Z","outcome":{"failed":"the command ended with status 3\n--- output ---\nno \"disk\" ä"},"attempts":2,"replica":"web-1","fence":3,"ended":"2027-01-01T21:42:16Z"},{"slot":"2020-03-01T02:00:00Z","outcome":{"failed":"the command ended with status 3\n--- output ---\nno \"disk\" ä"},"attempts":1,"replica":"web-1","fence":1,"ended":"2027-01-01T21:42:14Z"}]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(38,32,'lease','failing','',8864276833908291696,'{"v":1,"fence":3,"predecessor":{"released":{"fence":3,"replica":"web-1","work":"failed"}},"spent":["59ffa1e009d9a837a818638fdcdbbfe8","59ffa1e0b91bb75c3e40ed913e4033ae"]}',NULL,NULL,NULL);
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
