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
INSERT INTO entry VALUES(6,5,'lease','carts/layout/2-sha256','',-6383413258625527252,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["622b9e41af9fb41c53e24b6187fe3614"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(7,4,'lease','carts/layout','',-8464992721781974779,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["caa28e595a002eb6939555c62afd7fa1"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(11,11,'candidate','leasehold/store-id','88e6b55df4edec4f7af6d436366c1ce5',-1906146742488292243,'{"replica":"store","priority":0}','an earlier boot',90431570941763,NULL);
INSERT INTO entry VALUES(27,14,'lease','consumer','',-7608668755055341777,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["f63a62b9d87aeedecc3e8d68236ae524","4676799553acf2d7e7d16745b0b92639"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(28,13,'lease','carts/shard/0','',409596109526535187,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["6360457275c3b343eb9f20d85ceabbcf","64f7eaaffe4fc879b75152107300d781"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(29,12,'lease','carts/shard/1','',3627137030815720391,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["416a0fbab67341077df1c7e80494c404","a9107f73770013c4cb8966dc82100d86"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(35,34,'lease','inboxes/layout/2-sha256','',4509569055968576224,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["7227b5221f40cb6a9919e19103f68efd"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(36,33,'lease','inboxes/layout','',-2613979490069356028,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["085cbbdb27fa9919c044fed3a601498f"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(57,42,'lease','feeder','',-2531348864635150241,'{"v":1,"fence":3,"predecessor":{"released":{"fence":3,"replica":"web-2"}},"spent":["ab6d8ac926df2e1eb8fc9895a3d462e2","f272a691f1828af3aad60a58701fb22e"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(58,41,'lease','inboxes/shard/1','',-4763514206504569406,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["cf3d4508ad1f2083caf0ea25ed8bd46a","9f93298bae5c38f3dc2bccbe0b7d6235"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(59,40,'lease','inboxes/shard/0','',4516792568563095878,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["a4110bc1b6bad103716c696621dd0cb9","a9d46e84e37d55c6c3eb858a8d6451a7"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(65,64,'lease','journals/layout/2-sha256','',-3209052085663896365,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-3"}},"spent":["3c6e5ff8ec2dce5b834c6aaaaf8e5037"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(66,63,'lease','journals/layout','',2959616799240140953,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-3"}},"spent":["428cbdd4ed8722cedc8a6734476d4caa"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(230,NULL,'candidate','starts~e16838bdcfc2fcf2','8efa0065391957b9910bb02645ff139e',7312618256951614576,'{"replica":"web-3","priority":0}','an earlier boot',5582284194910,NULL);
INSERT INTO entry VALUES(233,70,'lease','journals/shard/1','',-9024317604402715425,'{"v":1,"fence":19,"owner":{"holder":{"replica":"web-3","attempt":"5df5515250f88b682ca60b27d03ae853","since":3782715,"crash_witness":true}},"predecessor":{"released":{"fence":18,"replica":"web-3"}},"spent":["79b0c7a95ed8a1769509e7f9fb11eda5","ad15079be246e5745724bae3bb034ebd"]}','an earlier boot',3842728444719,'8719633056c6757af4531ac921614688.10018903');
INSERT INTO entry VALUES(234,71,'lease','journals/shard/0','',-8410596600593972836,'{"v":1,"fence":19,"owner":{"holder":{"replica":"web-3","attempt":"983bf0f6b43c72c59890710d1caa8b7d","since":3782717,"crash_witness":true}},"predecessor":{"released":{"fence":18,"replica":"web-3"}},"spent":["4bdfc34aaad7aec60545c98d770b5ae2","b5383ea8a327cf9e8ec8eb45d6f0dd4a"]}','an earlier boot',3842728444719,'8719633056c6757af4531ac921614688.10018903');
INSERT INTO entry VALUES(240,239,'lease','tallies-2/layout/2-sha256','',8002647226849136388,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-4"}},"spent":["14d7b653118961d8129d54f9f15a68ba"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(241,238,'lease','tallies-2/layout','',3228406252112520262,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-4"}},"spent":["f68b6e52d271de62dc69cd033b59ed96"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(247,246,'lease','tallies-2/shard/0','',1882485806576889527,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-4"}},"spent":["f5c62e0fb206f6e117941245438f0815"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(248,245,'lease','tallies-2/shard/1','',-6584888672254975622,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-4"}},"spent":["14ee5f508812131445f6ef333a244a44"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(254,253,'lease','tallies-4/layout/4-sha256','',3503319551484957686,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-5"}},"spent":["2e6c85b57c9ebb41eaff604c972a0694"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(255,252,'lease','tallies-4/layout','',7523116074767481151,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-5"}},"spent":["13b601f585493b02e64f640fa14fe8c4"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(263,262,'lease','tallies-4/shard/3','',-8449907158638701430,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-5"}},"spent":["360dc82d6163d7ce5cfa6d4a7e02f077"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(264,260,'lease','tallies-4/shard/1','',-4077590881273241417,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-5"}},"spent":["4b72efa17b99d0712d23bede551c8e56"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(265,259,'lease','tallies-4/shard/0','',-3508923408103489837,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-5"}},"spent":["28503ff55ac79a9696f1d21f51ccf7c6"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(266,261,'lease','tallies-4/shard/2','',-3078372492058975761,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-5"}},"spent":["088fe3567be4c7442a0d1728e1af75a8"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(269,268,'lease','tallies-bonus','',-2082836853334960078,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-6"}},"spent":["051dfc8c64cef84071d7ff1fb43053f0"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(271,270,'lease','tallies-import','',5019899456055244494,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-6","work":"failed"}},"spent":["16f3af42babba94534a2f5f3c63d4cd2"]}',NULL,NULL,NULL);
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
INSERT INTO attachment VALUES('lease','tallies-2/layout/2-sha256','',X'6c61796f7574');
INSERT INTO attachment VALUES('lease','tallies-4/layout/4-sha256','',X'6c61796f7574');
CREATE TABLE leasehold_entity_layout (version INTEGER NOT NULL, id TEXT NOT NULL) STRICT;
INSERT INTO leasehold_entity_layout VALUES(1,'E2BAA1245927DB559041BFC2CAF5D016');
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
INSERT INTO leasehold_entity_state VALUES('tally','kept',1,'{"sum":1}');
INSERT INTO leasehold_entity_state VALUES('tally','gone',1,'{"sum":1}');
INSERT INTO leasehold_entity_state VALUES('checkpoint','tallies-bonus	leasehold.send_to_all',1,'{"kind":"tally","sent":2,"after":null,"is_done":true}');
INSERT INTO leasehold_entity_state VALUES('checkpoint','tallies-import	leasehold.send_to_many',1,'{"kind":"tally","sent":2,"after":2,"is_done":false}');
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
INSERT INTO leasehold_entity_receipt VALUES('6de64e784e2d5958-000000000000','cart','eve','1 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('274f43a9cb6b4e6a-000000000000','cart','ada','2 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('274f43a9cb6b4e6a-000000000001','cart','{ö}''%','1 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('274f43a9cb6b4e6a-000000000003','cart','due','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('274f43a9cb6b4e6a-000000000004','cart','later','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('0bd77f0009b6dcc5-000000000000','inbox','ada','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('beccdef573960f34-000000000000','inbox','ada','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('beccdef573960f34-000000000001','inbox','ada','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('beccdef573960f34-000000000002','inbox','{ö}''%','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('beccdef573960f34-000000000003','inbox','due','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('beccdef573960f34-000000000004','inbox','later','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('beccdef573960f34-000000000005','inbox','hanging','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('beccdef573960f34-000000000006','inbox','failing','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('beccdef573960f34-000000000007','inbox','result','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8746fb026dfb977c-000000000001','journal','packed','1 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8746fb026dfb977c-000000000002','journal','packed','2 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8746fb026dfb977c-000000000003','journal','packed','3 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8746fb026dfb977c-000000000004','journal','packed','4 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8746fb026dfb977c-000000000005','journal','packed','5 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8746fb026dfb977c-000000000006','journal','packed','6 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8746fb026dfb977c-000000000007','journal','packed','7 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8746fb026dfb977c-000000000008','journal','packed','8 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8746fb026dfb977c-000000000009','journal','ada','1 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8746fb026dfb977c-00000000000a','journal','{ö}''%','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8746fb026dfb977c-00000000000b','journal','ada','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8746fb026dfb977c-00000000000c','journal','ada','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8746fb026dfb977c-00000000000d','journal','ada','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8746fb026dfb977c-00000000000e','journal','erased','',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8746fb026dfb977c-00000000000f','journal','erased','',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8746fb026dfb977c-000000000010','journal','erased','',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8746fb026dfb977c-000000000011','journal','erased','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8746fb026dfb977c-000000000012','journal','erased','1 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('48cabb9b65c9b160-000000000000','journal','crashing-dead','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('e1301a6e4af0b2dc-000000000000','journal','crashing-alarm','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('cace57019fad3365-000000000000','journal','crashing-timer','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('b69bf90efb8f30c1-000000000000','journal','expired','1 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('b69bf90efb8f30c1-000000000001','journal','expired','2 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('b69bf90efb8f30c1-000000000002','journal','expired','3 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('72175b3d9a64ebaa-000000000000','journal','hanging','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('72175b3d9a64ebaa-000000000001','journal','failing','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('failing-since','journal','failing','1798643508372',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('alarm-096e14bd794c9c3cfa2adf182c8f0844','journal','failing','"no \"ink\" ä"',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('alarm-2bf9b2a55ea4d9ca91a4113a60bdfbf5','journal','failing','"no \"ink\" ä"',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('first','tally','kept',replace(replace('1 		 \n\n\n\n\r  \r	\r	\n','\r',char(13)),'\n',char(10)),1798730153350);
INSERT INTO leasehold_entity_receipt VALUES('first','tally','gone',replace(replace('1 		 \n\n\n\n\r  \r	\r	\n','\r',char(13)),'\n',char(10)),1798730155749);
CREATE TABLE leasehold_entity_assignment (
  kind       TEXT PRIMARY KEY,
  group_name TEXT NOT NULL,
  shards     INTEGER NOT NULL
) STRICT, WITHOUT ROWID;
INSERT INTO leasehold_entity_assignment VALUES('cart','carts',2);
INSERT INTO leasehold_entity_assignment VALUES('inbox','inboxes',2);
INSERT INTO leasehold_entity_assignment VALUES('journal','journals',2);
INSERT INTO leasehold_entity_assignment VALUES('tally','tallies-4',4);
CREATE TABLE leasehold_entity_owner (
  kind     TEXT,
  lease    TEXT,
  fence    INTEGER NOT NULL DEFAULT 0,
  process  TEXT NOT NULL DEFAULT '',
  sequence INTEGER NOT NULL DEFAULT 0,
  PRIMARY KEY (kind, lease)
) STRICT, WITHOUT ROWID;
INSERT INTO leasehold_entity_owner VALUES('cart','carts/shard/0',2,'44dda14e470eb870f948b184557f5bdc',8);
INSERT INTO leasehold_entity_owner VALUES('cart','carts/shard/1',2,'44dda14e470eb870f948b184557f5bdc',7);
INSERT INTO leasehold_entity_owner VALUES('checkpoint','consumer',2,'44dda14e470eb870f948b184557f5bdc',11);
INSERT INTO leasehold_entity_owner VALUES('checkpoint','feeder	left',3,'6aad027807ed2fa07b6ba586a8eda172',9);
INSERT INTO leasehold_entity_owner VALUES('checkpoint','feeder	rïght',2,'7deb4a1ec5ed0abf4364c9108f040f83',13);
INSERT INTO leasehold_entity_owner VALUES('checkpoint','tallies-bonus	leasehold.send_to_all',1,'6d7053d07e39b5774c5062c732ba541b',4);
INSERT INTO leasehold_entity_owner VALUES('checkpoint','tallies-import	leasehold.send_to_many',1,'6d7053d07e39b5774c5062c732ba541b',8);
INSERT INTO leasehold_entity_owner VALUES('inbox','inboxes/shard/0',2,'6aad027807ed2fa07b6ba586a8eda172',21);
INSERT INTO leasehold_entity_owner VALUES('inbox','inboxes/shard/1',2,'6aad027807ed2fa07b6ba586a8eda172',11);
INSERT INTO leasehold_entity_owner VALUES('journal','journals/shard/0',19,'0aef245076ae46feb8c22d3d25786b8d',8);
INSERT INTO leasehold_entity_owner VALUES('journal','journals/shard/1',19,'0aef245076ae46feb8c22d3d25786b8d',4);
INSERT INTO leasehold_entity_owner VALUES('tally','tallies-4/shard/0',1,'7aac391f02a0cf0f89429835d654fced',9);
INSERT INTO leasehold_entity_owner VALUES('tally','tallies-4/shard/1',1,'7aac391f02a0cf0f89429835d654fced',5);
INSERT INTO leasehold_entity_owner VALUES('tally','tallies-4/shard/2',1,'7aac391f02a0cf0f89429835d654fced',6);
INSERT INTO leasehold_entity_owner VALUES('tally','tallies-4/shard/3',1,'7aac391f02a0cf0f89429835d654fced',8);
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
INSERT INTO leasehold_entity_lease_store VALUES('cart','','88e6b55df4edec4f7af6d436366c1ce5','sqlite:app.db','10018869',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('checkpoint','consumer','88e6b55df4edec4f7af6d436366c1ce5','sqlite:app.db','10018869',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('checkpoint','feeder','88e6b55df4edec4f7af6d436366c1ce5','sqlite:app.db','10018869',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('checkpoint','tallies-bonus','88e6b55df4edec4f7af6d436366c1ce5','sqlite:app.db','10018869',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('checkpoint','tallies-import','88e6b55df4edec4f7af6d436366c1ce5','sqlite:app.db','10018869',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('inbox','','88e6b55df4edec4f7af6d436366c1ce5','sqlite:app.db','10018869',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('journal','','88e6b55df4edec4f7af6d436366c1ce5','sqlite:app.db','10018869',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('tally','','88e6b55df4edec4f7af6d436366c1ce5','sqlite:app.db','10018869',0,0);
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
, failing_since INTEGER) STRICT;
INSERT INTO leasehold_entity_message VALUES(1,'inbox','dead',2544,NULL,NULL,NULL,'inbox','ada',1,'{"Note":{"text":"refused","by":"web-1"}}',NULL,1,1798643424110,NULL,1,'not "here" ä',1798643424226);
INSERT INTO leasehold_entity_message VALUES(4,'inbox','blocked',2922,NULL,NULL,NULL,'inbox','ada',1,'{"Note":{"text":"refused","by":"web-2"}}',NULL,1,1798643428005,1577836800000,3,'not "here" ä',1798643428110);
INSERT INTO leasehold_entity_message VALUES(5,'inbox','blocked',2922,NULL,NULL,NULL,'inbox','ada',1,'{"Note":{"text":"\"mïlk\"\\","by":"web-2"}}',NULL,1,1798643428110,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(6,'inbox','blocked',2922,NULL,NULL,NULL,'checkpoint','feeder	left',1,'{"Note":{"text":"left-2","by":"web-2"}}',NULL,0,1798643428386,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(7,'inbox','blocked',2922,NULL,NULL,NULL,'inbox','{ö}''%',1,'{"Note":{"text":"second","by":"web-2"}}',NULL,1,1798643428622,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(8,'inbox','due',437,'rings',NULL,NULL,'inbox','due',1,'{"Note":{"text":"rings","by":"web-2"}}',NULL,1,1798643428779,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(9,'inbox','later',1050,'waits',NULL,NULL,'inbox','later',1,'{"Note":{"text":"waits","by":"web-2"}}',NULL,1,1798643429038,32503680000000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(10,'inbox','hanging',620,'hanging','work','8d1106240a36a904140d73499162efec','inbox','hanging',1,'{"text":"hanging","by":"web-2"}',NULL,1,1798643429207,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(11,'inbox','failing',3918,'failing','work','8ed6c2a3d2f395281cf10028ee67f9e9','inbox','failing',1,'{"text":"failing","by":"web-2"}',NULL,1,1798643429498,1577836800000,1,'not now',1798643429600);
INSERT INTO leasehold_entity_message VALUES(12,'inbox','result',2572,'refused',NULL,'a73d124a31b4728aeb77bf4a6ce58795','inbox','result',1,'{"Note":{"text":"refused","by":"web-2"}}',NULL,1,1798643429634,1577836800000,2,'not "here" ä',1798643429890);
INSERT INTO leasehold_entity_message VALUES(13,'inbox','blocked',2922,NULL,NULL,NULL,NULL,NULL,NULL,'{"Note":{"text":"sql","by":"ops"}}',NULL,0,1798643432838,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(14,'inbox','{ö}''%',1117,NULL,NULL,NULL,NULL,NULL,NULL,'{"Note":{"text":"sql","by":"ops"}}',NULL,0,1798643433691,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(18,'journal','crashing-dead',3525,'',NULL,NULL,'journal','crashing-dead',0,'"the alarm: its process has ended 4 times while its code ran, as by an abort, a stack overflow or a lack of memory"',NULL,0,1798643464539,NULL,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(19,'journal','crashing-timer',3479,'never',NULL,NULL,'journal','crashing-timer',1,'{"Add":["never",null]}',NULL,1,1798643486479,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(20,'journal','hanging',620,'late','announce','1b4f6d30488aed2adb114e634b64f568','journal','hanging',1,'"late"',NULL,1,1798643507821,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(21,'tally','gone',1668,NULL,NULL,NULL,'checkpoint','tallies-bonus	leasehold.send_to_all',1,'{"Add":[100,null]}',NULL,0,1798643756392,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(22,'tally','kept',1874,NULL,NULL,NULL,'checkpoint','tallies-bonus	leasehold.send_to_all',1,'{"Add":[100,null]}',NULL,0,1798643756392,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(23,'tally','imported',2679,NULL,NULL,NULL,'checkpoint','tallies-import	leasehold.send_to_many',1,'{"Add":[1,null]}',NULL,0,1798643756489,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(24,'tally','imported',2679,NULL,NULL,NULL,'checkpoint','tallies-import	leasehold.send_to_many',1,'{"Add":[2,null]}',NULL,0,1798643756514,1577836800000,0,NULL,NULL);
CREATE TABLE leasehold_entity_suspect (
  kind          TEXT,
  work          TEXT,             -- the id of its row, or for an alarm a hash of its key
  crashes       INTEGER NOT NULL, -- those while its own code ran
  interruptions INTEGER NOT NULL, -- all crashes during its runs
  marked_at     INTEGER NOT NULL,
  PRIMARY KEY (kind, work)
) STRICT, WITHOUT ROWID;
INSERT INTO leasehold_entity_suspect VALUES('journal','19',4,4,1798643498580);
INSERT INTO leasehold_entity_suspect VALUES('journal','alarm c0768d8036301b17e0be1b63fbdc4309',4,4,1798643483337);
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
INSERT INTO leasehold_entity_history VALUES(1,1798643437695,4920707437695,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-1"]');
INSERT INTO leasehold_entity_history VALUES(2,1798643437695,4920707437695,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-2"]');
INSERT INTO leasehold_entity_history VALUES(3,1798643437695,4920707437695,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-3"]');
INSERT INTO leasehold_entity_history VALUES(4,1798643437695,4920707437695,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-4"]');
INSERT INTO leasehold_entity_history VALUES(5,1798643437759,4920707437759,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-5"]');
INSERT INTO leasehold_entity_history VALUES(6,1798643437759,4920707437759,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-6"]');
INSERT INTO leasehold_entity_history VALUES(7,1798643437759,4920707437759,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-7"]');
INSERT INTO leasehold_entity_history VALUES(8,1798643437759,4920707437759,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-8"]');
INSERT INTO leasehold_entity_history VALUES(1,1798643437963,4920707437963,15,'journal','ada','call','Add',NULL,NULL,NULL,'["\"mïlk\"\\"]');
INSERT INTO leasehold_entity_history VALUES(1,1798643438091,4920707438091,0,'journal','{ö}''%','call','Send',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(2,1798643438182,4920707438182,10,'journal','ada','message','Add','journal','{ö}''%',NULL,'["letter"]');
INSERT INTO leasehold_entity_history VALUES(3,1798643438322,4920707438322,0,'journal','ada','call','Timer',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(4,1798643438424,4920707438424,9,'journal','ada','timer','Add','journal','ada',NULL,'["rings"]');
INSERT INTO leasehold_entity_history VALUES(5,1798643439134,4920707439134,0,'journal','ada','call','Start',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(6,1798643439448,4920707439448,8,'journal','ada','result','Add','journal','ada',NULL,'["done"]');
INSERT INTO leasehold_entity_history VALUES(7,1798643440090,4920707440090,0,'journal','ada','call','Alarm',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(8,1798643440964,4920707440964,15,'journal','ada','alarm',NULL,NULL,NULL,NULL,'["ding","dong"]');
INSERT INTO leasehold_entity_history VALUES(1,1798643441613,4920707441613,10,'journal','erased','call','Add',NULL,NULL,NULL,'["secret"]');
INSERT INTO leasehold_entity_history VALUES(2,1798643441654,4920707441654,10,'journal','erased','call','Add',NULL,NULL,NULL,'["secret"]');
INSERT INTO leasehold_entity_history VALUES(3,1798643441897,0,0,'journal','erased','erasure',NULL,NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(4,1798643442027,4920707442027,7,'journal','erased','call','Add',NULL,NULL,NULL,'["new"]');
INSERT INTO leasehold_entity_history VALUES(1,1798643445538,4920707445538,0,'journal','crashing-dead','call','Alarm',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(1,1798643467648,4920707467648,0,'journal','crashing-alarm','call','Alarm',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(1,1798643486479,4920707486479,0,'journal','crashing-timer','call','Timer',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(4,1798643507821,4920707507821,0,'journal','hanging','call','Start',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(4,1798643507873,4920707507873,0,'journal','failing','call','Alarm',NULL,NULL,NULL,NULL);
CREATE TABLE leasehold_entity_history_floor (id INTEGER PRIMARY KEY, sequence INTEGER NOT NULL) STRICT;
INSERT INTO leasehold_entity_history_floor VALUES(1,3);
CREATE TABLE leasehold_entity_task_run (
  kind    TEXT,
  replica TEXT,
  runs    TEXT NOT NULL, -- as JSON, for each its id, its failures, and for how many milliseconds it has run
  seen_at INTEGER NOT NULL,
  PRIMARY KEY (kind, replica)
) STRICT, WITHOUT ROWID;
INSERT INTO leasehold_entity_task_run VALUES('inbox','web-2','[[10,0,1828]]',1798643431326);
INSERT INTO leasehold_entity_task_run VALUES('journal','web-3','[[20,0,1569]]',1798643509515);
CREATE TABLE leasehold_entity_revision (revision INTEGER NOT NULL) STRICT;
INSERT INTO leasehold_entity_revision VALUES(2);
DELETE FROM sqlite_sequence;
INSERT INTO sqlite_sequence VALUES('entry',271);
INSERT INTO sqlite_sequence VALUES('leasehold_entity_message',24);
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
