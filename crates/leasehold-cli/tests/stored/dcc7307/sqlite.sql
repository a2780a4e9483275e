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
INSERT INTO entry VALUES(4,1,'lease','noted {ä}%','',3094956152530897224,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["8849e8a95855ace704bab8c1f375273d","8ac5e1dc299974c4666494fbc742cd96"],"note":2}',NULL,NULL,NULL);
INSERT INTO entry VALUES(5,NULL,'fence','noted {ä}%','disk:{ö}',300732303003546064,'2',NULL,NULL,NULL);
INSERT INTO entry VALUES(7,6,'lease','forced','',8577657978687509063,'{"v":1,"fence":1,"predecessor":{"forced":{"ended":{"fence":1,"replica":"web-1","work":"unknown"},"by":"ops","reason":"is \"stuck\" = 100%"}},"spent":["82a1e516942f6d9b2a53f4aa2a00a7b5"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(10,8,'lease','expired','',2046730139542799439,'{"v":1,"fence":2,"owner":{"holder":{"replica":"web-2","attempt":"40455b8d3230f185453cc7fb4e869115","since":1137344,"inherited":1}},"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["410b4daf8eca5d7c688e1e041ce73209"]}','an earlier boot',1140344654373,NULL);
INSERT INTO entry VALUES(12,12,'schedule','nightly','',-1896045804288213942,'{"v":1,"definition":{"timetable":"external","promise":{"at-least-once":{"attempts":5}},"missed":"run-latest","overlap":"skip"},"through":"2020-03-01T02:00:00Z","last_run":"2020-03-01T02:00:00Z","busy":["2026-12-26T20:11:45Z","2026-12-26T20:11:45Z"],"past":[{"slot":"2020-03-01T02:00:00Z","outcome":"done","attempts":1,"replica":"web-1","fence":1,"ended":"2026-12-26T20:11:45Z"}]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(13,11,'lease','nightly','',-7677415455416363633,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["466259ac4b74140cc206dea659c3d2b2"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(16,15,'lease','feeds/layout/2-sha256','',758339089879001685,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["958adf8f78da704c6c3438123e7258e1"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(17,14,'lease','feeds/layout','',-2110882677313259217,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["a7f94cda540c3511e9886d75d2c76015"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(19,NULL,'candidate','feeds/members','662eba713e5c94944dac0fc8d74ce885',5569842508776419838,'{"replica":"web-1","priority":-2147483648}','an earlier boot',1168057597490,NULL);
INSERT INTO entry VALUES(23,21,'lease','feeds/shard/0','',4261403794889783534,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1","work":"killed"}},"spent":["a3826d4f694ed9f0ebcf93cdd7bf9733"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(24,22,'lease','feeds/shard/1','',-525320744548876246,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1","work":"killed"}},"spent":["359b27c0edf2ec997c49f8d53fa99c10"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(27,26,'lease','exports/place/1','',-1181914802142078276,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-2"}},"spent":["1fa25c75857131a36a314cb6efed3224"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(28,25,'lease','exports/place/0','',-8471532450376680861,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["09e39866e495310e068c6c294a1a0a49"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(30,30,'schedule','failing','',-1394968941974372418,'{"v":1,"definition":{"timetable":"external","promise":{"at-least-once":{"attempts":2}},"missed":"run-latest","overlap":"skip"},"through":"2020-03-01T02:00:00Z","last_run":"2020-03-01T01:59:59Z","busy":["2026-12-26T20:11:46Z","2026-12-26T20:11:48Z"],"failures":1,"past":[{"slot":"2020-03-01T02:00:00Z","outcome":{"failed":"the command ended with status 3\n--- output ---\nno \"disk\" ä"},"attempts":2,"replica":"web-1","fence":3,"ended":"2026-12-26T20:11:48Z"},{"slot":"2020-03-01T02:00:00Z","outcome":{"failed":"the command ended with status 3\n--- output ---\nno \"disk\" ä"},"attempts":1,"replica":"web-1","fence":1,"ended":"2026-12-26T20:11:46Z"}]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(35,29,'lease','failing','',2780746944186679680,'{"v":1,"fence":3,"predecessor":{"released":{"fence":3,"replica":"web-1","work":"failed"}},"spent":["d78aa1ff9b6912b5ba8f8abb914f1a47","d78aa1ff42fc7498a12e7e77f3e74faf"]}',NULL,NULL,NULL);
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
