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
INSERT INTO entry VALUES(5,4,'lease','carts/layout/2-sha256','',5928325875689217677,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["9277cedacd4f0d623e3bc433eb75d5a3"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(6,3,'lease','carts/layout','',3909412396554935874,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["00a0323dfa62ccb1bb13be3126d60b4b"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(19,NULL,'candidate','carts/members','9067a9ef50b7e51365bea8cbbae919df',-5161701537068431449,'{"replica":"web-2","priority":-2147483648}','an earlier boot',1140819849726,NULL);
INSERT INTO entry VALUES(24,12,'lease','consumer','',-1189693840944018060,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["7f88b7d30953cadeceeb3eefd44f31ff","fca136868c0cda3ea589786b5f7bd41b"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(25,10,'lease','carts/shard/0','',923461079282340348,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["19d9ceb1c7e4a8e1c568b5b32867eca3","f1a607fc1128b4a2bddf0f4076901029"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(26,11,'lease','carts/shard/1','',-3277054571898102830,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["0eea9379c5e51f647007a4487b1b92a5","96f75f894d3d7ae3ea26733d0d8f40bf"]}',NULL,NULL,NULL);
CREATE TABLE attachment (
  collection  TEXT    NOT NULL,
  name        TEXT    NOT NULL,
  item        TEXT    NOT NULL,
  bytes       BLOB    NOT NULL,
  PRIMARY KEY (collection, name, item)
) STRICT;
INSERT INTO attachment VALUES('lease','carts/layout/2-sha256','',X'6c61796f7574');
CREATE TABLE leasehold_entity_layout (version INTEGER NOT NULL, id TEXT NOT NULL) STRICT;
INSERT INTO leasehold_entity_layout VALUES(1,'9EA92F5E9AA2AD8B6D5D2B61704B4054');
CREATE TABLE leasehold_entity_state (
  kind    TEXT NOT NULL,
  key     TEXT NOT NULL,
  version INTEGER NOT NULL,
  state   TEXT NOT NULL,
  PRIMARY KEY (kind, key)
) STRICT;
INSERT INTO leasehold_entity_state VALUES('cart','ada',2,'{"items":["tea","\"mïlk\"\\"]}');
INSERT INTO leasehold_entity_state VALUES('cart','eve',2,'{"items":["rice"]}');
INSERT INTO leasehold_entity_state VALUES('checkpoint','consumer',3,'2');
INSERT INTO leasehold_entity_state VALUES('cart','{ö}''%',2,'{"items":["salt"]}');
CREATE TABLE leasehold_entity_alarm (
  kind     TEXT,
  key      TEXT,
  slot     INTEGER NOT NULL, -- the key's shard in a group of 4,096
  due_at   INTEGER NOT NULL,
  failures INTEGER NOT NULL,
  PRIMARY KEY (kind, key)
) STRICT, WITHOUT ROWID;
INSERT INTO leasehold_entity_alarm VALUES('cart','due',437,1577836800000,0);
INSERT INTO leasehold_entity_alarm VALUES('cart','later',1050,32503680000000,0);
CREATE TABLE leasehold_entity_receipt (
  call_id    TEXT NOT NULL,
  kind       TEXT NOT NULL,
  key        TEXT NOT NULL,
  reply      TEXT NOT NULL,
  expires_at INTEGER NOT NULL,
  PRIMARY KEY (call_id, kind, key)
) STRICT;
INSERT INTO leasehold_entity_receipt VALUES('order-1','cart','ada','1',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('53b04a5a96d1e1bc-000000000000','cart','eve','1',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8d5d5f44fc360964-000000000000','cart','ada','2',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8d5d5f44fc360964-000000000001','cart','{ö}''%','1',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8d5d5f44fc360964-000000000003','cart','due','null',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8d5d5f44fc360964-000000000004','cart','later','null',32503680000000);
CREATE TABLE leasehold_entity_assignment (
  kind       TEXT PRIMARY KEY,
  group_name TEXT NOT NULL,
  shards     INTEGER NOT NULL
) STRICT, WITHOUT ROWID;
INSERT INTO leasehold_entity_assignment VALUES('cart','carts',2);
CREATE TABLE leasehold_entity_owner (
  kind     TEXT,
  lease    TEXT,
  fence    INTEGER NOT NULL DEFAULT 0,
  process  TEXT NOT NULL DEFAULT '',
  sequence INTEGER NOT NULL DEFAULT 0,
  PRIMARY KEY (kind, lease)
) STRICT, WITHOUT ROWID;
INSERT INTO leasehold_entity_owner VALUES('cart','carts/shard/0',2,'2c057cf3ba38eac0fe313a3af66e98c5',8);
INSERT INTO leasehold_entity_owner VALUES('cart','carts/shard/1',2,'2c057cf3ba38eac0fe313a3af66e98c5',7);
INSERT INTO leasehold_entity_owner VALUES('checkpoint','consumer',2,'2c057cf3ba38eac0fe313a3af66e98c5',11);
DELETE FROM sqlite_sequence;
INSERT INTO sqlite_sequence VALUES('entry',26);
CREATE INDEX entry_by_session ON entry (session) WHERE session IS NOT NULL;
CREATE INDEX entry_by_end ON entry (until) WHERE collection NOT IN ('lease', 'fence');
CREATE TRIGGER entry_edited AFTER UPDATE OF value, session ON entry BEGIN
  INSERT OR REPLACE INTO entry (created, collection, name, item, value, boot, until, session)
  VALUES (ifnull(new.created, new.number), new.collection, new.name, new.item, new.value, new.boot, new.until, new.session);
END;
CREATE TRIGGER lease_removed AFTER DELETE ON entry WHEN old.collection = 'lease' BEGIN
  INSERT OR REPLACE INTO entry (collection, name, value) VALUES ('removed', old.name, '');
END;
CREATE INDEX leasehold_entity_alarm_due_at ON leasehold_entity_alarm (kind, due_at, slot);
CREATE INDEX leasehold_entity_receipt_expires_at ON leasehold_entity_receipt (expires_at);
COMMIT;
