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
INSERT INTO entry VALUES(6,5,'lease','carts/layout/2-sha256','',-4606872060565756508,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["941fddc234a4ef91e1b8aeded14db017"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(7,4,'lease','carts/layout','',-3449979626459511643,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["670419cc0e5fa4dc18fcd52e72b68bbc"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(11,11,'candidate','leasehold/store-id','9606ddc75c20827d582012eecfa451cd',4241868598635154222,'{"replica":"store","priority":0}','an earlier boot',88347159441466,NULL);
INSERT INTO entry VALUES(27,14,'lease','consumer','',-145676129080110098,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["13abd831e582841a01fed10b022e2104","dacbd6a44fe223be0a1805d14737633c"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(28,13,'lease','carts/shard/1','',1060563518626025639,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["70e56dc48db6100cde4735209c6d1f8f","f694b3399656efdec76bd67c8013bf97"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(29,12,'lease','carts/shard/0','',8302616556188812864,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["17c7faa7528cd62cdd807b3268652898","cab63af56fb3f4047066872efe8b30fd"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(35,34,'lease','inboxes/layout/2-sha256','',3014970618265083986,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["5471a9bbf01954926ce766eff5b3bee3"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(36,33,'lease','inboxes/layout','',-711363768913188269,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["c30ed8981cf97e766593e43c7ff4c5ad"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(57,42,'lease','feeder','',-7052834979341755537,'{"v":1,"fence":3,"predecessor":{"released":{"fence":3,"replica":"web-2"}},"spent":["9926943b43e0e695660e2b466c877ede","a5604c922f97e3bcda38a4fef5585a36"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(58,41,'lease','inboxes/shard/1','',7950130992481145366,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["634806ed4de0a22e24feca45b17c90d5","17eb4ec74c5e1acea673b39eb835552d"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(59,40,'lease','inboxes/shard/0','',-5830978161684723793,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["7016812b88fe5ca572f9efdb52ae16d2","af0e49a575e32969671c722dd3eba1d8"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(65,64,'lease','journals/layout/2-sha256','',-8044159669990605942,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-3"}},"spent":["c7621c1cb6e3200c0ccceb9e5be92309"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(66,63,'lease','journals/layout','',8185234468626769515,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-3"}},"spent":["84a8979a17a09d1f4b529e9df59cda63"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(96,NULL,'candidate','quarantine~e64802a832492c0e5f90335cfc250ba2','c12112edb69ffaf6c17cc3902b28fad8',648014552743718906,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',1984125539219,NULL);
INSERT INTO entry VALUES(105,NULL,'candidate','quarantine~f04c7639e6b5347485942f7c0de769a4','961e340f07064d88b588fe16a2cd9802',-9100375079930079472,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',1987280600521,NULL);
INSERT INTO entry VALUES(114,NULL,'candidate','quarantine~3fa1c1104f7d1d7e3ac1f44ce9275399','27e6fd13d24e077bd1e31ae287edb719',1438462133583633112,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',1989136109786,NULL);
INSERT INTO entry VALUES(150,NULL,'candidate','quarantine~2cf8c13c2679b4dd2f37d2001b5dc90e','ccf3722df2f8c285a8bd125f1a533afa',1839928106450691754,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',1994959047850,NULL);
INSERT INTO entry VALUES(159,NULL,'candidate','quarantine~55da87c6815c176288c78cf727201eaf','a63a568f16d663e93262a76a0e454d20',3803740399869442929,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',1996657114084,NULL);
INSERT INTO entry VALUES(168,NULL,'candidate','quarantine~c826693ac8f12d9d7c8b0addba4c1e29','8bb0632a4ce34d635e544d79cb2f06dd',168266255415554406,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',1997866135609,NULL);
INSERT INTO entry VALUES(177,NULL,'candidate','quarantine~35933465a4a3d4b21c42d29ff9aeec1c','635824886236c799a6dc6772dfe4594e',-2968105920839047804,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',1999949116389,NULL);
INSERT INTO entry VALUES(186,NULL,'candidate','quarantine~a758eeea40faf31c5c11a035c0be5035','d9c93a9c9fb243f3413878b325af790c',1914033958063547514,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',2000573933317,NULL);
INSERT INTO entry VALUES(195,NULL,'candidate','quarantine~c643d7aafa0570b2a7c5c6103b3f3291','b58e4ca6ba3cc3386c001383caf4698b',-3608719678438605171,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',2001087529892,NULL);
INSERT INTO entry VALUES(204,NULL,'candidate','quarantine~929e30423368397918ea98117b1284ca','1f5704137ce256f208a02a4a75f814ff',-941167537325917379,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',2002864126008,NULL);
INSERT INTO entry VALUES(213,NULL,'candidate','quarantine~bad4ce5ee3164c32ee744c6c26964f3a','573c5f6eadbc8095263f2355a4c37047',2038629840605474465,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',2003542696320,NULL);
INSERT INTO entry VALUES(230,NULL,'candidate','starts~e16838bdcfc2fcf2','5df32ef22bdaa4c69517a439ec3621f4',-738868362932824328,'{"replica":"web-3","priority":0}','an earlier boot',3747166291386,NULL);
INSERT INTO entry VALUES(233,70,'lease','journals/shard/0','',-7101998032250208647,'{"v":1,"fence":19,"owner":{"holder":{"replica":"web-3","attempt":"604c69cb3f25af1038e1a9b5c109e4ba","since":1947483,"crash_witness":true}},"predecessor":{"released":{"fence":18,"replica":"web-3"}},"spent":["e15ab0226e2462a4e73b57c8188eca32","0babe7543fd0372257b60f832ac6e24c"]}','an earlier boot',2007484520479,'337ef898c6422683b5cab69fd22e3a93.10063193');
INSERT INTO entry VALUES(234,71,'lease','journals/shard/1','',9040639733893295843,'{"v":1,"fence":19,"owner":{"holder":{"replica":"web-3","attempt":"b19ea680b156687cea4ac2732db26338","since":1947486,"crash_witness":true}},"predecessor":{"released":{"fence":18,"replica":"web-3"}},"spent":["c7838f34b8a23cadfd43e083b1685a8d","5ed5dcab2d3d919eadec3eced3916620"]}','an earlier boot',2007490355875,'337ef898c6422683b5cab69fd22e3a93.10063193');
CREATE TABLE attachment (
  collection  TEXT    NOT NULL,
  name        TEXT    NOT NULL,
  item        TEXT    NOT NULL,
  bytes       BLOB    NOT NULL,
  PRIMARY KEY (collection, name, item)
) STRICT;
INSERT INTO attachment VALUES('lease','carts/layout/2-sha256','',X'6c61796f7574');
INSERT INTO attachment VALUES('lease','inboxes/layout/2-sha256','',X'6c61796f7574');
INSERT INTO attachment VALUES('lease','journals/layout/2-sha256','',X'6c61796f7574');
CREATE TABLE leasehold_entity_layout (version INTEGER NOT NULL, id TEXT NOT NULL) STRICT;
INSERT INTO leasehold_entity_layout VALUES(1,'6A45FB014B528FCCDDF6D16CC7488AC6');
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
INSERT INTO leasehold_entity_state VALUES('journal','packed',1,'{"texts":["n-1","n-2","n-3","n-4","n-5","n-6","n-7","n-8"]}');
INSERT INTO leasehold_entity_state VALUES('journal','ada',1,'{"texts":["\"mïlk\"\\","letter","rings","done","ding","dong"]}');
INSERT INTO leasehold_entity_state VALUES('journal','erased',1,'{"texts":["new"]}');
INSERT INTO leasehold_entity_state VALUES('journal','expired',1,'{"texts":["a","b","c"]}');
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
INSERT INTO leasehold_entity_alarm VALUES('journal','crashing-alarm',2839,1577836800000,0);
INSERT INTO leasehold_entity_alarm VALUES('journal','failing',3918,32503680000000,2);
CREATE TABLE leasehold_entity_receipt (
  call_id    TEXT NOT NULL,
  kind       TEXT NOT NULL,
  key        TEXT NOT NULL,
  reply      TEXT NOT NULL,
  expires_at INTEGER NOT NULL,
  PRIMARY KEY (call_id, kind, key)
) STRICT;
INSERT INTO leasehold_entity_receipt VALUES('order-1','cart','ada',replace(replace('1 		 \n\n\n\n\r  \r	\r	\n','\r',char(13)),'\n',char(10)),32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('1fb08e6a0aa4aeda-000000000000','cart','eve','1',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('a14befd9788d1176-000000000000','cart','ada','2',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('a14befd9788d1176-000000000001','cart','{ö}''%','1',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('a14befd9788d1176-000000000003','cart','due','null',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('a14befd9788d1176-000000000004','cart','later','null',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('11dcc0561634a318-000000000000','inbox','ada','null',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('f6e79b6d111a25f9-000000000000','inbox','ada','null',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('f6e79b6d111a25f9-000000000001','inbox','ada','null',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('f6e79b6d111a25f9-000000000002','inbox','{ö}''%','null',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('f6e79b6d111a25f9-000000000003','inbox','due','null',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('f6e79b6d111a25f9-000000000004','inbox','later','null',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('f6e79b6d111a25f9-000000000005','inbox','hanging','null',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('f6e79b6d111a25f9-000000000006','inbox','failing','null',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('f6e79b6d111a25f9-000000000007','inbox','result','null',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('1250eacff19e0ad3-000000000001','journal','packed','1',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('1250eacff19e0ad3-000000000002','journal','packed','2',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('1250eacff19e0ad3-000000000003','journal','packed','3',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('1250eacff19e0ad3-000000000004','journal','packed','4',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('1250eacff19e0ad3-000000000005','journal','packed','5',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('1250eacff19e0ad3-000000000006','journal','packed','6',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('1250eacff19e0ad3-000000000007','journal','packed','7',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('1250eacff19e0ad3-000000000008','journal','packed','8',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('1250eacff19e0ad3-000000000009','journal','ada','1',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('1250eacff19e0ad3-00000000000a','journal','{ö}''%','null',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('1250eacff19e0ad3-00000000000b','journal','ada','null',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('1250eacff19e0ad3-00000000000c','journal','ada','null',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('1250eacff19e0ad3-00000000000d','journal','ada','null',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('1250eacff19e0ad3-00000000000e','journal','erased','',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('1250eacff19e0ad3-00000000000f','journal','erased','',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('1250eacff19e0ad3-000000000010','journal','erased','',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('1250eacff19e0ad3-000000000011','journal','erased','null',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('1250eacff19e0ad3-000000000012','journal','erased','1',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('658c9a4b8abf423b-000000000000','journal','crashing-dead','null',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('b5dd9df870248657-000000000000','journal','crashing-alarm','null',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('27814562a05902e7-000000000000','journal','crashing-timer','null',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('ff80e89aac59f31b-000000000000','journal','expired','1',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('ff80e89aac59f31b-000000000001','journal','expired','2',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('ff80e89aac59f31b-000000000002','journal','expired','3',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('002437b789bb81a9-000000000000','journal','hanging','null',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('002437b789bb81a9-000000000001','journal','failing','null',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('alarm-5b63467e08d43d88f3ba8657fda01d8f','journal','failing','"no \"ink\" ä"',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('alarm-fa432373f64002877f35f1c5162072a6','journal','failing','"no \"ink\" ä"',32503680000000);
CREATE TABLE leasehold_entity_assignment (
  kind       TEXT PRIMARY KEY,
  group_name TEXT NOT NULL,
  shards     INTEGER NOT NULL
) STRICT, WITHOUT ROWID;
INSERT INTO leasehold_entity_assignment VALUES('cart','carts',2);
INSERT INTO leasehold_entity_assignment VALUES('inbox','inboxes',2);
INSERT INTO leasehold_entity_assignment VALUES('journal','journals',2);
CREATE TABLE leasehold_entity_owner (
  kind     TEXT,
  lease    TEXT,
  fence    INTEGER NOT NULL DEFAULT 0,
  process  TEXT NOT NULL DEFAULT '',
  sequence INTEGER NOT NULL DEFAULT 0,
  PRIMARY KEY (kind, lease)
) STRICT, WITHOUT ROWID;
INSERT INTO leasehold_entity_owner VALUES('cart','carts/shard/0',2,'07e9bad677ae714d45307af6681fc80c',8);
INSERT INTO leasehold_entity_owner VALUES('cart','carts/shard/1',2,'07e9bad677ae714d45307af6681fc80c',7);
INSERT INTO leasehold_entity_owner VALUES('checkpoint','consumer',2,'07e9bad677ae714d45307af6681fc80c',11);
INSERT INTO leasehold_entity_owner VALUES('checkpoint','feeder	left',3,'9708ec9b1f2205671a9b212c6bb1cd31',10);
INSERT INTO leasehold_entity_owner VALUES('checkpoint','feeder	rïght',2,'79eda0744391647598f7069698f85538',13);
INSERT INTO leasehold_entity_owner VALUES('inbox','inboxes/shard/0',2,'9708ec9b1f2205671a9b212c6bb1cd31',19);
INSERT INTO leasehold_entity_owner VALUES('inbox','inboxes/shard/1',2,'9708ec9b1f2205671a9b212c6bb1cd31',12);
INSERT INTO leasehold_entity_owner VALUES('journal','journals/shard/0',19,'d35109349d38a9f1efa6d0083d320303',8);
INSERT INTO leasehold_entity_owner VALUES('journal','journals/shard/1',19,'d35109349d38a9f1efa6d0083d320303',4);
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
INSERT INTO leasehold_entity_lease_store VALUES('cart','','9606ddc75c20827d582012eecfa451cd','sqlite:app.db','10063051',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('checkpoint','consumer','9606ddc75c20827d582012eecfa451cd','sqlite:app.db','10063051',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('checkpoint','feeder','9606ddc75c20827d582012eecfa451cd','sqlite:app.db','10063051',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('inbox','','9606ddc75c20827d582012eecfa451cd','sqlite:app.db','10063051',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('journal','','9606ddc75c20827d582012eecfa451cd','sqlite:app.db','10063051',0,0);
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
INSERT INTO leasehold_entity_message VALUES(1,'inbox','dead',2544,NULL,NULL,NULL,'inbox','ada',1,'{"Note":{"text":"refused","by":"web-1"}}',NULL,1,1798581841595,NULL,1,'not "here" ä');
INSERT INTO leasehold_entity_message VALUES(4,'inbox','blocked',2922,NULL,NULL,NULL,'inbox','ada',1,'{"Note":{"text":"refused","by":"web-2"}}',NULL,1,1798581842408,1577836800000,1,'not "here" ä');
INSERT INTO leasehold_entity_message VALUES(5,'inbox','blocked',2922,NULL,NULL,NULL,'inbox','ada',1,'{"Note":{"text":"\"mïlk\"\\","by":"web-2"}}',NULL,1,1798581842416,1577836800000,0,NULL);
INSERT INTO leasehold_entity_message VALUES(6,'inbox','blocked',2922,NULL,NULL,NULL,'checkpoint','feeder	left',1,'{"Note":{"text":"left-2","by":"web-2"}}',NULL,0,1798581842451,1577836800000,0,NULL);
INSERT INTO leasehold_entity_message VALUES(7,'inbox','blocked',2922,NULL,NULL,NULL,'inbox','{ö}''%',1,'{"Note":{"text":"second","by":"web-2"}}',NULL,1,1798581842481,1577836800000,0,NULL);
INSERT INTO leasehold_entity_message VALUES(8,'inbox','due',437,'rings',NULL,NULL,'inbox','due',1,'{"Note":{"text":"rings","by":"web-2"}}',NULL,1,1798581842492,1577836800000,0,NULL);
INSERT INTO leasehold_entity_message VALUES(9,'inbox','later',1050,'waits',NULL,NULL,'inbox','later',1,'{"Note":{"text":"waits","by":"web-2"}}',NULL,1,1798581842505,32503680000000,0,NULL);
INSERT INTO leasehold_entity_message VALUES(10,'inbox','hanging',620,'hanging','work','861463809de573ab9466cd29833d46e5','inbox','hanging',1,'{"text":"hanging","by":"web-2"}',NULL,1,1798581842517,1577836800000,0,NULL);
INSERT INTO leasehold_entity_message VALUES(11,'inbox','failing',3918,'failing','work','4cdb0b56d4bb3dba06e0ba537a303ed2','inbox','failing',1,'{"text":"failing","by":"web-2"}',NULL,1,1798581842527,1577836800000,1,'not now');
INSERT INTO leasehold_entity_message VALUES(12,'inbox','result',2572,'refused',NULL,'2f4e967f470087afdf5170a5ed83043e','inbox','result',1,'{"Note":{"text":"refused","by":"web-2"}}',NULL,1,1798581842546,1577836800000,1,'not "here" ä');
INSERT INTO leasehold_entity_message VALUES(13,'inbox','blocked',2922,NULL,NULL,NULL,NULL,NULL,NULL,'{"Note":{"text":"sql","by":"ops"}}',NULL,0,1798581844052,1577836800000,0,NULL);
INSERT INTO leasehold_entity_message VALUES(14,'inbox','{ö}''%',1117,NULL,NULL,NULL,NULL,NULL,NULL,'{"Note":{"text":"sql","by":"ops"}}',NULL,0,1798581844138,1577836800000,0,NULL);
INSERT INTO leasehold_entity_message VALUES(18,'journal','crashing-dead',3525,'',NULL,NULL,'journal','crashing-dead',0,'"the alarm: its process has ended 4 times while its code ran, as by an abort, a stack overflow or a lack of memory"',NULL,0,1798581857874,NULL,0,NULL);
INSERT INTO leasehold_entity_message VALUES(19,'journal','crashing-timer',3479,'never',NULL,NULL,'journal','crashing-timer',1,'{"Add":["never",null]}',NULL,1,1798581865954,1577836800000,0,NULL);
INSERT INTO leasehold_entity_message VALUES(20,'journal','hanging',620,'late','announce','53f29d27e4b49968bde88350c59885ca','journal','hanging',1,'"late"',NULL,1,1798581873189,1577836800000,0,NULL);
CREATE TABLE leasehold_entity_suspect (
  kind          TEXT,
  work          TEXT,             -- the id of its row, or for an alarm a hash of its key
  crashes       INTEGER NOT NULL, -- those while its own code ran
  interruptions INTEGER NOT NULL, -- all crashes during its runs
  marked_at     INTEGER NOT NULL,
  PRIMARY KEY (kind, work)
) STRICT, WITHOUT ROWID;
INSERT INTO leasehold_entity_suspect VALUES('journal','19',4,4,1798581870333);
INSERT INTO leasehold_entity_suspect VALUES('journal','alarm c0768d8036301b17e0be1b63fbdc4309',4,4,1798581865361);
CREATE TABLE leasehold_entity_history (
  sequence     INTEGER NOT NULL,
  committed_at INTEGER NOT NULL,
  expires_at   INTEGER NOT NULL,
  bytes        INTEGER NOT NULL, -- of `recorded`
  kind         TEXT NOT NULL,
  key          TEXT NOT NULL,
  trigger      TEXT NOT NULL,
  variant      TEXT,
  sender_kind  TEXT,
  sender_key   TEXT,
  trace_id     TEXT,
  recorded     TEXT,             -- a JSON array of the handler's values
  PRIMARY KEY (kind, key, sequence)
) STRICT;
INSERT INTO leasehold_entity_history VALUES(1,1798581845769,4920645845769,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-1"]');
INSERT INTO leasehold_entity_history VALUES(2,1798581845771,4920645845771,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-2"]');
INSERT INTO leasehold_entity_history VALUES(3,1798581845771,4920645845771,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-3"]');
INSERT INTO leasehold_entity_history VALUES(4,1798581845790,4920645845790,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-4"]');
INSERT INTO leasehold_entity_history VALUES(5,1798581845790,4920645845790,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-5"]');
INSERT INTO leasehold_entity_history VALUES(6,1798581845790,4920645845790,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-6"]');
INSERT INTO leasehold_entity_history VALUES(7,1798581845790,4920645845790,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-7"]');
INSERT INTO leasehold_entity_history VALUES(8,1798581845790,4920645845790,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-8"]');
INSERT INTO leasehold_entity_history VALUES(1,1798581845809,4920645845809,15,'journal','ada','call','Add',NULL,NULL,NULL,'["\"mïlk\"\\"]');
INSERT INTO leasehold_entity_history VALUES(1,1798581845828,4920645845828,0,'journal','{ö}''%','call','Send',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(2,1798581845843,4920645845843,10,'journal','ada','message','Add','journal','{ö}''%',NULL,'["letter"]');
INSERT INTO leasehold_entity_history VALUES(3,1798581845864,4920645845864,0,'journal','ada','call','Timer',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(4,1798581845892,4920645845892,9,'journal','ada','timer','Add','journal','ada',NULL,'["rings"]');
INSERT INTO leasehold_entity_history VALUES(5,1798581846021,4920645846021,0,'journal','ada','call','Start',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(6,1798581846043,4920645846043,8,'journal','ada','result','Add','journal','ada',NULL,'["done"]');
INSERT INTO leasehold_entity_history VALUES(7,1798581846195,4920645846195,0,'journal','ada','call','Alarm',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(8,1798581846322,4920645846322,15,'journal','ada','alarm',NULL,NULL,NULL,NULL,'["ding","dong"]');
INSERT INTO leasehold_entity_history VALUES(1,1798581846349,4920645846349,10,'journal','erased','call','Add',NULL,NULL,NULL,'["secret"]');
INSERT INTO leasehold_entity_history VALUES(2,1798581846357,4920645846357,10,'journal','erased','call','Add',NULL,NULL,NULL,'["secret"]');
INSERT INTO leasehold_entity_history VALUES(3,1798581846375,0,0,'journal','erased','erasure',NULL,NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(4,1798581846381,4920645846381,7,'journal','erased','call','Add',NULL,NULL,NULL,'["new"]');
INSERT INTO leasehold_entity_history VALUES(1,1798581847136,4920645847136,0,'journal','crashing-dead','call','Alarm',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(1,1798581858618,4920645858618,0,'journal','crashing-alarm','call','Alarm',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(1,1798581865954,4920645865954,0,'journal','crashing-timer','call','Timer',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(4,1798581873189,4920645873189,0,'journal','hanging','call','Start',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(4,1798581873197,4920645873197,0,'journal','failing','call','Alarm',NULL,NULL,NULL,NULL);
CREATE TABLE leasehold_entity_history_floor (id INTEGER PRIMARY KEY, sequence INTEGER NOT NULL) STRICT;
INSERT INTO leasehold_entity_history_floor VALUES(1,3);
CREATE TABLE leasehold_entity_task_run (
  kind    TEXT,
  replica TEXT,
  runs    TEXT NOT NULL, -- as JSON, for each its id, its failures, and for how many milliseconds it has run
  seen_at INTEGER NOT NULL,
  PRIMARY KEY (kind, replica)
) STRICT, WITHOUT ROWID;
INSERT INTO leasehold_entity_task_run VALUES('journal','web-3','[[20,0,1667]]',1798581874872);
DELETE FROM sqlite_sequence;
INSERT INTO sqlite_sequence VALUES('entry',234);
INSERT INTO sqlite_sequence VALUES('leasehold_entity_message',20);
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
CREATE INDEX leasehold_entity_receipt_key ON leasehold_entity_receipt (key);
CREATE INDEX leasehold_entity_lease_store_contested ON leasehold_entity_lease_store (id) WHERE is_contested;
CREATE INDEX leasehold_entity_message_mailbox ON leasehold_entity_message (kind, slot, key)
  WHERE name IS NULL AND due_at IS NOT NULL;
CREATE INDEX leasehold_entity_message_dead ON leasehold_entity_message (kind, key) WHERE due_at IS NULL;
CREATE UNIQUE INDEX leasehold_entity_message_name ON leasehold_entity_message (kind, key, name) WHERE name IS NOT NULL;
CREATE INDEX leasehold_entity_message_due ON leasehold_entity_message (kind, task IS NULL, due_at) WHERE name IS NOT NULL;
CREATE INDEX leasehold_entity_message_due_of_key ON leasehold_entity_message (kind, task IS NULL, key, due_at)
  WHERE name IS NOT NULL;
CREATE INDEX leasehold_entity_history_expires_at ON leasehold_entity_history (expires_at);
CREATE INDEX leasehold_entity_message_failing ON leasehold_entity_message (kind, key)
  WHERE failures > 0 AND due_at IS NOT NULL;
CREATE INDEX leasehold_entity_alarm_failing ON leasehold_entity_alarm (kind, key) WHERE failures > 0;
COMMIT;
