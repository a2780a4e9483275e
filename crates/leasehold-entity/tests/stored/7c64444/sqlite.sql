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
INSERT INTO entry VALUES(6,5,'lease','carts/layout/2-sha256','',-6499554956260007013,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["5e625d545f66354b5ed3c94c24176c09"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(7,4,'lease','carts/layout','',1631001231166868687,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["8f5bf6f47933747101f8921d910d8c2d"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(11,11,'candidate','leasehold/store-id','5be9d69db05031823ebc357898614072',8443672460512486965,'{"replica":"store","priority":0}','an earlier boot',87990792978466,NULL);
INSERT INTO entry VALUES(27,14,'lease','consumer','',9097313167335558842,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["04632c6066dbef6c1e6dccd24472ad6f","844c5c19883115141e3e650e63be3d63"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(28,12,'lease','carts/shard/0','',3744278057970747165,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["9c72f0315e3461627148ed03c7a359a3","501c4d3d12e6434a3f055508cff3b5c7"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(29,13,'lease','carts/shard/1','',7314382418120755689,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["5e8f28557c9463d40e3f2f0829b9e9eb","152e5ff09a361c6290c0c390093c9b16"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(35,34,'lease','inboxes/layout/2-sha256','',-43324673387122747,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["e19e9cdf0b99c38d4c0c2810210ef4df"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(36,33,'lease','inboxes/layout','',7881411764120198946,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["a28c721801ed149a4829c5ce90272441"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(52,NULL,'candidate','inboxes/members','386a8f0e15f90a5ce176f6da8fa340ac',-1219265670347192780,'{"replica":"web-2","priority":-2147483648}','an earlier boot',1590871171610,NULL);
INSERT INTO entry VALUES(57,42,'lease','feeder','',2245081985126812033,'{"v":1,"fence":3,"predecessor":{"released":{"fence":3,"replica":"web-2"}},"spent":["603928f553c131d5615d915e3b38e418","f07badbd9cb0f3a640fad37353e03a5f"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(58,41,'lease','inboxes/shard/1','',-2259469966829779172,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["ea174cff6f1256626fcdf39e260fd291","08130b332aba933219119b973ee8216c"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(59,40,'lease','inboxes/shard/0','',-1854028350596642584,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["7f4e3f0876204f0faa646eb4d9ac1cdf","a1812f64abeebdb9f74b6a3d1b7d70bf"]}',NULL,NULL,NULL);
CREATE TABLE attachment (
  collection  TEXT    NOT NULL,
  name        TEXT    NOT NULL,
  item        TEXT    NOT NULL,
  bytes       BLOB    NOT NULL,
  PRIMARY KEY (collection, name, item)
) STRICT;
INSERT INTO attachment VALUES('lease','carts/layout/2-sha256','',X'6c61796f7574');
INSERT INTO attachment VALUES('lease','inboxes/layout/2-sha256','',X'6c61796f7574');
CREATE TABLE leasehold_entity_layout (version INTEGER NOT NULL, id TEXT NOT NULL) STRICT;
INSERT INTO leasehold_entity_layout VALUES(1,'870D0F045D816490A5ED57AEBA15988E');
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
INSERT INTO leasehold_entity_state VALUES('checkpoint','feeder	left',3,'2');
INSERT INTO leasehold_entity_state VALUES('inbox','fed',1,'{"letters":[{"text":"left-1","from":"checkpoint feeder\tleft","by":"web-1","at":"web-1"},{"text":"rïght-1","from":"checkpoint feeder\trïght","by":"web-1","at":"web-1"}]}');
INSERT INTO leasehold_entity_state VALUES('checkpoint','feeder	rïght',3,'1');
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
INSERT INTO leasehold_entity_receipt VALUES('order-1','cart','ada',replace(replace('1 		 \n\n\n\n\r  \r	\r	\n','\r',char(13)),'\n',char(10)),32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('a699b2ea4b684951-000000000000','cart','eve','1',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('19dfe647f7795539-000000000000','cart','ada','2',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('19dfe647f7795539-000000000001','cart','{ö}''%','1',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('19dfe647f7795539-000000000003','cart','due','null',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('19dfe647f7795539-000000000004','cart','later','null',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8ae3e516848a18b0-000000000000','inbox','ada','null',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('691848874f1e3766-000000000000','inbox','ada','null',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('691848874f1e3766-000000000001','inbox','ada','null',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('691848874f1e3766-000000000002','inbox','{ö}''%','null',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('691848874f1e3766-000000000003','inbox','due','null',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('691848874f1e3766-000000000004','inbox','later','null',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('691848874f1e3766-000000000005','inbox','hanging','null',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('691848874f1e3766-000000000006','inbox','failing','null',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('691848874f1e3766-000000000007','inbox','result','null',32503680000000);
CREATE TABLE leasehold_entity_assignment (
  kind       TEXT PRIMARY KEY,
  group_name TEXT NOT NULL,
  shards     INTEGER NOT NULL
) STRICT, WITHOUT ROWID;
INSERT INTO leasehold_entity_assignment VALUES('cart','carts',2);
INSERT INTO leasehold_entity_assignment VALUES('inbox','inboxes',2);
CREATE TABLE leasehold_entity_owner (
  kind     TEXT,
  lease    TEXT,
  fence    INTEGER NOT NULL DEFAULT 0,
  process  TEXT NOT NULL DEFAULT '',
  sequence INTEGER NOT NULL DEFAULT 0,
  PRIMARY KEY (kind, lease)
) STRICT, WITHOUT ROWID;
INSERT INTO leasehold_entity_owner VALUES('cart','carts/shard/0',2,'bc3bbb18e81fd23e7984e0a95771adec',8);
INSERT INTO leasehold_entity_owner VALUES('cart','carts/shard/1',2,'bc3bbb18e81fd23e7984e0a95771adec',7);
INSERT INTO leasehold_entity_owner VALUES('checkpoint','consumer',2,'bc3bbb18e81fd23e7984e0a95771adec',11);
INSERT INTO leasehold_entity_owner VALUES('checkpoint','feeder	left',3,'c987702a91d06cd0dfbab2bc39b6206a',9);
INSERT INTO leasehold_entity_owner VALUES('checkpoint','feeder	rïght',2,'ea8056fd066819e59f296528bc2acff1',13);
INSERT INTO leasehold_entity_owner VALUES('inbox','inboxes/shard/0',2,'c987702a91d06cd0dfbab2bc39b6206a',20);
INSERT INTO leasehold_entity_owner VALUES('inbox','inboxes/shard/1',2,'c987702a91d06cd0dfbab2bc39b6206a',11);
CREATE TABLE leasehold_entity_lease_store (
  kind         TEXT,
  lease        TEXT,
  id           TEXT NOT NULL,
  address      TEXT NOT NULL,
  instance     TEXT NOT NULL, -- tells this file from a copy
  is_contested INTEGER NOT NULL DEFAULT false,
  objections   INTEGER NOT NULL DEFAULT 0,
  PRIMARY KEY (kind, lease)
) STRICT, WITHOUT ROWID;
INSERT INTO leasehold_entity_lease_store VALUES('cart','','5be9d69db05031823ebc357898614072','sqlite:app.db','10018834',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('checkpoint','consumer','5be9d69db05031823ebc357898614072','sqlite:app.db','10018834',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('checkpoint','feeder','5be9d69db05031823ebc357898614072','sqlite:app.db','10018834',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('inbox','','5be9d69db05031823ebc357898614072','sqlite:app.db','10018834',0,0);
CREATE TABLE leasehold_entity_message (
  id          INTEGER PRIMARY KEY AUTOINCREMENT,
  kind        TEXT NOT NULL,
  key         TEXT NOT NULL,
  slot        INTEGER NOT NULL,
  name        TEXT,    -- of a timer or task
  task        TEXT,    -- the kind of a task that has no result yet
  task_id     TEXT,
  sender_kind TEXT,
  sender_key  TEXT,
  version     INTEGER, -- of the protocol; NULL if it is not to be checked
  body        TEXT NOT NULL,
  trace       TEXT,
  hops        INTEGER NOT NULL DEFAULT 0,
  sent_at     INTEGER NOT NULL,
  due_at      INTEGER, -- NULL for a dead letter
  failures    INTEGER NOT NULL DEFAULT 0,
  error       TEXT
) STRICT;
INSERT INTO leasehold_entity_message VALUES(1,'inbox','dead',2544,NULL,NULL,NULL,'inbox','ada',1,'{"Note":{"text":"refused","by":"web-1"}}',NULL,1,1798507648612,NULL,1,'not "here" ä');
INSERT INTO leasehold_entity_message VALUES(4,'inbox','blocked',2922,NULL,NULL,NULL,'inbox','ada',1,'{"Note":{"text":"refused","by":"web-2"}}',NULL,1,1798507649305,1577836800000,2,'not "here" ä');
INSERT INTO leasehold_entity_message VALUES(5,'inbox','blocked',2922,NULL,NULL,NULL,'inbox','ada',1,'{"Note":{"text":"\"mïlk\"\\","by":"web-2"}}',NULL,1,1798507649313,1577836800000,0,NULL);
INSERT INTO leasehold_entity_message VALUES(6,'inbox','blocked',2922,NULL,NULL,NULL,'checkpoint','feeder	left',1,'{"Note":{"text":"left-2","by":"web-2"}}',NULL,0,1798507649337,1577836800000,0,NULL);
INSERT INTO leasehold_entity_message VALUES(7,'inbox','blocked',2922,NULL,NULL,NULL,'inbox','{ö}''%',1,'{"Note":{"text":"second","by":"web-2"}}',NULL,1,1798507649353,1577836800000,0,NULL);
INSERT INTO leasehold_entity_message VALUES(8,'inbox','due',437,'rings',NULL,NULL,'inbox','due',1,'{"Note":{"text":"rings","by":"web-2"}}',NULL,1,1798507649359,1577836800000,0,NULL);
INSERT INTO leasehold_entity_message VALUES(9,'inbox','later',1050,'waits',NULL,NULL,'inbox','later',1,'{"Note":{"text":"waits","by":"web-2"}}',NULL,1,1798507649380,32503680000000,0,NULL);
INSERT INTO leasehold_entity_message VALUES(10,'inbox','hanging',620,'hanging','work','432a0079b21bba6a75381e3c71ae689f','inbox','hanging',1,'{"text":"hanging","by":"web-2"}',NULL,1,1798507649397,1577836800000,0,NULL);
INSERT INTO leasehold_entity_message VALUES(11,'inbox','failing',3918,'failing','work','6f10c3b693bd0d8015833e9411044ac3','inbox','failing',1,'{"text":"failing","by":"web-2"}',NULL,1,1798507649408,1577836800000,1,'not now');
INSERT INTO leasehold_entity_message VALUES(12,'inbox','result',2572,'refused',NULL,'1b053535ef8300416988a65cc2446a4d','inbox','result',1,'{"Note":{"text":"refused","by":"web-2"}}',NULL,1,1798507649424,1577836800000,2,'not "here" ä');
INSERT INTO leasehold_entity_message VALUES(13,'inbox','blocked',2922,NULL,NULL,NULL,NULL,NULL,NULL,'{"Note":{"text":"sql","by":"ops"}}',NULL,0,1798507650735,1577836800000,0,NULL);
INSERT INTO leasehold_entity_message VALUES(14,'inbox','{ö}''%',1117,NULL,NULL,NULL,NULL,NULL,NULL,'{"Note":{"text":"sql","by":"ops"}}',NULL,0,1798507650824,1577836800000,0,NULL);
DELETE FROM sqlite_sequence;
INSERT INTO sqlite_sequence VALUES('entry',59);
INSERT INTO sqlite_sequence VALUES('leasehold_entity_message',14);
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
CREATE INDEX leasehold_entity_lease_store_contested ON leasehold_entity_lease_store (id) WHERE is_contested;
CREATE INDEX leasehold_entity_message_mailbox ON leasehold_entity_message (kind, slot, key)
  WHERE name IS NULL AND due_at IS NOT NULL;
CREATE INDEX leasehold_entity_message_dead ON leasehold_entity_message (kind, key) WHERE due_at IS NULL;
CREATE UNIQUE INDEX leasehold_entity_message_name ON leasehold_entity_message (kind, key, name) WHERE name IS NOT NULL;
CREATE INDEX leasehold_entity_message_due ON leasehold_entity_message (kind, task IS NULL, due_at) WHERE name IS NOT NULL;
CREATE INDEX leasehold_entity_message_due_of_key ON leasehold_entity_message (kind, task IS NULL, key, due_at)
  WHERE name IS NOT NULL;
CREATE INDEX leasehold_entity_receipt_key ON leasehold_entity_receipt (key);
COMMIT;
