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
INSERT INTO entry VALUES(4,1,'lease','noted {ä}%','',6315089727507754377,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["28b995d59404d3323715db1d8e611660","e947002b3cddbc703b7fd773d66bb04a"],"note":2}',NULL,NULL,NULL);
INSERT INTO entry VALUES(5,NULL,'fence','noted {ä}%','disk:{ö}',1194174553790617524,'2',NULL,NULL,NULL);
INSERT INTO entry VALUES(7,6,'lease','forced','',2545547020780486847,'{"v":1,"fence":1,"predecessor":{"forced":{"ended":{"fence":1,"replica":"web-1","work":"unknown"},"by":"ops","reason":"is \"stuck\" = 100%"}},"spent":["33f6ae55c2f08da9f1dca094499aec3c"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(10,8,'lease','expired','',-6167607518121065459,'{"v":1,"fence":2,"owner":{"holder":{"replica":"web-2","attempt":"b6cee049c6c210f3187ec2a6f8b296d1","since":759800,"inherited":1}},"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["19fb9e61787791f47197259e65f058f6"]}','an earlier boot',762800782175,NULL);
INSERT INTO entry VALUES(12,12,'schedule','nightly','',3529600411749047964,'{"v":1,"definition":{"timetable":"external","promise":{"at-least-once":{"attempts":5}},"missed":"run-latest","overlap":"skip"},"through":"2020-03-01T02:00:00Z","last_run":"2020-03-01T02:00:00Z","busy":["2026-12-29T01:13:38Z","2026-12-29T01:13:38Z"],"past":[{"slot":"2020-03-01T02:00:00Z","outcome":"done","attempts":1,"replica":"web-1","fence":1,"ended":"2026-12-29T01:13:38Z"}]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(13,11,'lease','nightly','',-4864363033858775075,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["463ff3d1dc81899534774c196b0aaa91"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(16,15,'lease','feeds/layout/2-sha256','',5435100371473485178,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["452112510816e18a08efd8fbcc962fd9"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(17,14,'lease','feeds/layout','',6887612874375722501,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["93fc27743afea4bf9cc21e9c6e7ee59d"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(19,NULL,'candidate','feeds/members','fdef6f859706af07284a2582a0512d92',-2000722839812932525,'{"replica":"web-1","priority":-2147483648}','an earlier boot',790567232906,NULL);
INSERT INTO entry VALUES(23,21,'lease','feeds/shard/0','',-7343881589650572739,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1","work":"killed"}},"spent":["0d997c719d2f2e349ff46a3db31a69d5"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(24,22,'lease','feeds/shard/1','',-5084344644971484252,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1","work":"killed"}},"spent":["70e59a3b3ff7e69378a82aa5d43f1388"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(27,26,'lease','exports/place/1','',3703283776227208183,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-2"}},"spent":["a8d353e1d4c7473b3bd951957ea8f0be"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(28,25,'lease','exports/place/0','',-405572700858054353,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["1d9ef92029b31735ef8a96f7648d94ed"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(30,30,'schedule','failing','',8017942529851834502,'{"v":1,"definition":{"timetable":"external","promise":{"at-least-once":{"attempts":2}},"missed":"run-latest","overlap":"skip"},"through":"2020-03-01T02:00:00Z","last_run":"2020-03-01T01:59:59Z","busy":["2026-12-29T01:13:39Z","2026-12-29T01:13:41Z"],"failures":1,"past":[{"slot":"2020-03-01T02:00:00Z","outcome":{"failed":"the command ended with status 3\n--- output ---\nno \"disk\" ä"},"attempts":2,"replica":"web-1","fence":3,"ended":"2026-12-29T01:13:41Z"},{"slot":"2020-03-01T02:00:00Z","outcome":{"failed":"the command ended with status 3\n--- output ---\nno \"disk\" ä"},"attempts":1,"replica":"web-1","fence":1,"ended":"2026-12-29T01:13:39Z"}]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(35,29,'lease','failing','',-4463677358158612826,'{"v":1,"fence":3,"predecessor":{"released":{"fence":3,"replica":"web-1","work":"failed"}},"spent":["3355272f6c53eec77e2a335d964e8363","3355272f84fbb2dc11c80947d54ae665"]}',NULL,NULL,NULL);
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
