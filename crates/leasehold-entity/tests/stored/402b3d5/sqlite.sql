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
INSERT INTO entry VALUES(6,5,'lease','carts/layout/2-sha256','',-1387389416639765866,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["496d8a6bed4b8f7f8ceb243ccd461fef"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(7,4,'lease','carts/layout','',5640651152833397091,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["06f28fa7a84b3736231501ca78d34a78"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(11,11,'candidate','leasehold/store-id','ef84cc095725edb6740fa5428a1fdfce',-9136685996525872163,'{"replica":"store","priority":0}','an earlier boot',87355916392162,NULL);
INSERT INTO entry VALUES(27,14,'lease','consumer','',-6901328863421944994,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["121c53792036b0d5fdc7b15b5941eaf1","50cde5d823fb0fc5eb86511a69fe3815"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(28,12,'lease','carts/shard/1','',461571327890970941,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["0b0359d7b4269cb3759f6427ff68f75d","399ab437e53640892061c582b66c5cfb"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(29,13,'lease','carts/shard/0','',6127950711862338758,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["aef5827ce68d136d7f1410772ea9c315","89c3a0df4d26e4e9fd55a822a3f2b328"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(35,34,'lease','inboxes/layout/2-sha256','',-1504271636115873140,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["fedfd07b0b404d49738d1605f618fcdd"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(36,33,'lease','inboxes/layout','',-27108443928092780,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["a27f7dfb6adc79713d3759315c98b772"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(57,42,'lease','feeder','',-4099442576045248763,'{"v":1,"fence":3,"predecessor":{"released":{"fence":3,"replica":"web-2"}},"spent":["32920722a90fa114532e668da2de7657","071a0ebfbefbdab8aa9521f576697c60"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(58,40,'lease','inboxes/shard/1','',-2076062533408256310,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["a9c9d793e703c2ced43fcbb4ee59f4f5","81c78c47a22d4f7e68d90d1f41e7a717"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(59,41,'lease','inboxes/shard/0','',5665266784976897253,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["4e4b0d312148d878dba9ef1696412901","59bf9534a17adb4316c2b54a8db3a6f6"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(65,64,'lease','tallies-2/layout/2-sha256','',-8169409390897854069,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-4"}},"spent":["24b5aab974a33cf7352e27ed21ec82b3"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(66,63,'lease','tallies-2/layout','',6504610305439763753,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-4"}},"spent":["d5205722a5967d098ba5d5bae804ece7"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(72,71,'lease','tallies-2/shard/1','',-4153147368269178135,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-4"}},"spent":["6622269c2d9440d5d05617830ed95b42"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(73,70,'lease','tallies-2/shard/0','',986787890361057959,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-4"}},"spent":["a51050566ccc629ab1a4a3febda8efaa"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(80,79,'lease','tallies-4/layout/4-sha256','',4281337587271252439,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-5"}},"spent":["377d8bc2ab12fdc3f52dc88fd4ebbda7"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(81,78,'lease','tallies-4/layout','',2159345205196484496,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-5"}},"spent":["dbad0a69be1bfbf402d5380792b4d01d"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(89,87,'lease','tallies-4/shard/2','',6822597695640101129,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-5"}},"spent":["6d8651736c8c0ccc30e00abc71c9c6fd"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(90,88,'lease','tallies-4/shard/0','',6232963533073867180,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-5"}},"spent":["c906705099606d0c382fcadbf8e3aea1"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(91,85,'lease','tallies-4/shard/1','',6380905112811392244,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-5"}},"spent":["59d67d9cfe8a0b4f883459444833d8cf"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(92,86,'lease','tallies-4/shard/3','',-8913878545825822623,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-5"}},"spent":["5d874bdc9a2d1836119bbca3117bc555"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(95,94,'lease','tallies-bonus','',245086906104367595,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-6"}},"spent":["3578a46f96cafffaf0d7790910e703b0"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(97,96,'lease','tallies-import','',1568893545239148787,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-6","work":"failed","trace":";failures=1;error=the source is broken"}},"spent":["99b169463c3d8c2e30647238d134431c"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(103,102,'lease','guests/layout/1-sha256','',24414970261074269,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-7"}},"spent":["6ab90a7088601bba77470b4df9ef309a"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(104,101,'lease','guests/layout','',4674607697741432285,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-7"}},"spent":["e39cb9dcb6a59836f392917185e9cabf"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(120,109,'lease','rolled-back','',880760420020143579,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-8"}},"spent":["64d84b68791fface7ed3f045a20602f9","a2431e02e2da4688e7d1cb236e7a941c"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(121,108,'lease','guests/shard/0','',-976328656462240738,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-8"}},"spent":["ad93187eb50c6f1f782ff9fca383a24b","2a1f2b420ef2072d5344b210e1bc724f"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(127,126,'lease','journals/layout/2-sha256','',-8275656569570473559,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-3"}},"spent":["e9d06ceaa8049a79e830e596b7cab891"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(128,125,'lease','journals/layout','',4394900570951215713,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-3"}},"spent":["48dd5b1f39ce8e919a3dca50abe6244e"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(158,NULL,'candidate','quarantine~da32c9d4911a1dd7e89747dcc6ec1a82','210add953bc0ac00ab5178ac2279ceb1',-1267339687575730148,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',997050774995,NULL);
INSERT INTO entry VALUES(167,NULL,'candidate','quarantine~1a185d2a22b4979a753a54be0d04768c','89e303d7dcb120e2de7debdc03ee6770',4256872059389787872,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',998792757082,NULL);
INSERT INTO entry VALUES(176,NULL,'candidate','quarantine~85222d3d8024777aae713f4d77c02a2c','7e503d20b0c6d0cfee49d7c810039cb6',7497475437686348020,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',1000730883585,NULL);
INSERT INTO entry VALUES(212,NULL,'candidate','quarantine~4ac1c6dd3e23b2b87fee5dced6af4dd9','3c9510a79c4fda1702c83a63ac380471',-7939731440235730798,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',1005440399641,NULL);
INSERT INTO entry VALUES(221,NULL,'candidate','quarantine~f6a4ece3424ef71f447dfbb8411aed66','0391e2d9993ba1c10a1a341391ae552a',2950371638186422853,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',1007483672097,NULL);
INSERT INTO entry VALUES(230,NULL,'candidate','quarantine~29f41a38bb9de04307f3802dfce1de2d','9877575176fe6594fed0950424baa1e1',-4801018839263401065,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',1009421390034,NULL);
INSERT INTO entry VALUES(239,NULL,'candidate','quarantine~84374f0527f073858f754be30fbc1f74','0fa077469f237e06cdcd4ded79fa227c',1577481323602911808,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',1010767778180,NULL);
INSERT INTO entry VALUES(248,NULL,'candidate','quarantine~ee4fb5b187464c6ab1d999d0e00551db','f4c53821795685c299029727fc5a9c65',-6715488430048557991,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',1011181623274,NULL);
INSERT INTO entry VALUES(257,NULL,'candidate','quarantine~03cbadf8be52047f99f387be655188c3','fc33548761c741bfa6162d015c5c8b02',-7461977418656714971,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',1011596826746,NULL);
INSERT INTO entry VALUES(266,NULL,'candidate','quarantine~79af32493a5558ac87b5e5c8a1741a20','220ead31cbafa898935f42222b81f4c7',-5435041670181248266,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',1012112891205,NULL);
INSERT INTO entry VALUES(275,NULL,'candidate','quarantine~22ac2d1900e5252bc75b9f60130290ea','e80a6426736eec7f7527bf9eb763eda3',3687887174107706041,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',1012730075707,NULL);
INSERT INTO entry VALUES(292,NULL,'candidate','starts~e16838bdcfc2fcf2','3d8f6bbb0299833f2ae30849e39d36da',8087638950943806028,'{"replica":"web-3","priority":0}','an earlier boot',2755920706793,NULL);
INSERT INTO entry VALUES(295,133,'lease','journals/shard/1','',-46776752315909651,'{"v":1,"fence":19,"owner":{"holder":{"replica":"web-3","attempt":"87f2b171503965ec1fcf1d66854d95f7","since":956226,"crash_witness":true}},"predecessor":{"released":{"fence":18,"replica":"web-3"}},"spent":["36d33178d3ff6abd3f752ef1a1330a20","07c85f55eede48a6d304f6cd7c0159a8"]}','an earlier boot',1016227027003,'4c1e0f94f4da969551d37615308e233b.10010772');
INSERT INTO entry VALUES(296,132,'lease','journals/shard/0','',3270571033792765194,'{"v":1,"fence":19,"owner":{"holder":{"replica":"web-3","attempt":"70e72a0b08c63725cc59e6f991a39f04","since":956226,"crash_witness":true}},"predecessor":{"released":{"fence":18,"replica":"web-3"}},"spent":["2464ea2fc456a342abd63bea6a382372","de7941cd1c833253d4064dfd4b58e196"]}','an earlier boot',1016230552294,'4c1e0f94f4da969551d37615308e233b.10010772');
CREATE TABLE attachment (
  collection  TEXT    NOT NULL,
  name        TEXT    NOT NULL,
  item        TEXT    NOT NULL,
  bytes       BLOB    NOT NULL,
  PRIMARY KEY (collection, name, item)
) STRICT;
INSERT INTO attachment VALUES('lease','carts/layout/2-sha256','',x'6c61796f7574');
INSERT INTO attachment VALUES('lease','inboxes/layout/2-sha256','',x'6c61796f7574');
INSERT INTO attachment VALUES('lease','tallies-2/layout/2-sha256','',x'6c61796f7574');
INSERT INTO attachment VALUES('lease','tallies-4/layout/4-sha256','',x'6c61796f7574');
INSERT INTO attachment VALUES('lease','guests/layout/1-sha256','',x'6c61796f7574');
INSERT INTO attachment VALUES('lease','journals/layout/2-sha256','',x'6c61796f7574');
CREATE TABLE leasehold_entity_layout (version INTEGER NOT NULL, id TEXT NOT NULL) STRICT;
INSERT INTO leasehold_entity_layout VALUES(1,'7526953EE87A4E03674DDCE612395A46');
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
INSERT INTO leasehold_entity_state VALUES('checkpoint',unistr('feeder\u0009left'),3,'2');
INSERT INTO leasehold_entity_state VALUES('inbox','fed',1,'{"letters":[{"text":"left-1","from":"checkpoint feeder\tleft","by":"web-1","at":"web-1"},{"text":"rïght-1","from":"checkpoint feeder\trïght","by":"web-1","at":"web-1"}]}');
INSERT INTO leasehold_entity_state VALUES('checkpoint',unistr('feeder\u0009rïght'),3,'1');
INSERT INTO leasehold_entity_state VALUES('tally','kept',1,'{"sum":1}');
INSERT INTO leasehold_entity_state VALUES('tally','gone',1,'{"sum":1}');
INSERT INTO leasehold_entity_state VALUES('checkpoint',unistr('tallies-bonus\u0009leasehold.send_to_all'),1,'{"kind":"tally","sent":2,"after":null,"is_done":true}');
INSERT INTO leasehold_entity_state VALUES('checkpoint',unistr('tallies-import\u0009leasehold.send_to_many'),1,'{"kind":"tally","sent":2,"after":2,"is_done":false}');
INSERT INTO leasehold_entity_state VALUES('guest','rolled-back',1,unistr('{"points":5,"visits":[{"id":1,\u0009"floor":0},{"id":2}],\u0009"consent":false,\u0009"credit":0}'));
INSERT INTO leasehold_entity_state VALUES('checkpoint','rolled-back',1,unistr('{"points":5,"visits":[{"id":1,\u0009"floor":0},{"id":2}],\u0009"consent":false,\u0009"credit":0}'));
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
INSERT INTO leasehold_entity_receipt VALUES('order-1','cart','ada',unistr('1 \u0009\u0009 \u000a\u000a\u000a\u000a\u000d  \u000d\u0009\u000d\u0009\u000a'),32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('5d2096e986cd5a2a-000000000000','cart','eve','1 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('a77787393bac3b94-000000000000','cart','ada','2 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('a77787393bac3b94-000000000001','cart','{ö}''%','1 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('a77787393bac3b94-000000000003','cart','due','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('a77787393bac3b94-000000000004','cart','later','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('412289bac2ba4d9f-000000000000','inbox','ada','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('044a377cb647de23-000000000000','inbox','ada','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('044a377cb647de23-000000000001','inbox','ada','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('044a377cb647de23-000000000002','inbox','{ö}''%','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('044a377cb647de23-000000000003','inbox','due','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('044a377cb647de23-000000000004','inbox','later','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('044a377cb647de23-000000000005','inbox','hanging','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('044a377cb647de23-000000000006','inbox','failing','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('044a377cb647de23-000000000007','inbox','result','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('first','tally','kept',unistr('1 \u0009\u0009 \u000a\u000a\u000a\u000a\u000d  \u000d\u0009\u000d\u0009\u000a'),32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('first','tally','gone',unistr('1 \u0009\u0009 \u000a\u000a\u000a\u000a\u000d  \u000d\u0009\u000d\u0009\u000a'),32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('4285369f58e25716-000000000000','guest','rolled-back','"{\"credit\":0,\"consent\":null,\"visits\":[]}" ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('359d169c4c33c6c2-000000000000','guest','rolled-back','"{\"points\":0,\"visits\":[{\"id\":1}]}" ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('0ff7146336906e1d-000000000001','journal','packed','1 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('0ff7146336906e1d-000000000002','journal','packed','2 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('0ff7146336906e1d-000000000003','journal','packed','3 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('0ff7146336906e1d-000000000004','journal','packed','4 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('0ff7146336906e1d-000000000005','journal','packed','5 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('0ff7146336906e1d-000000000006','journal','packed','6 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('0ff7146336906e1d-000000000007','journal','packed','7 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('0ff7146336906e1d-000000000008','journal','packed','8 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('0ff7146336906e1d-000000000009','journal','ada','1 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('0ff7146336906e1d-00000000000a','journal','{ö}''%','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('0ff7146336906e1d-00000000000b','journal','ada','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('0ff7146336906e1d-00000000000c','journal','ada','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('0ff7146336906e1d-00000000000d','journal','ada','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('0ff7146336906e1d-00000000000e','journal','erased','',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('0ff7146336906e1d-00000000000f','journal','erased','',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('0ff7146336906e1d-000000000010','journal','erased','',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('0ff7146336906e1d-000000000011','journal','erased','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('0ff7146336906e1d-000000000012','journal','erased','1 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('56b3a072df0ab84d-000000000000','journal','crashing-dead','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8886a77579a78676-000000000000','journal','crashing-alarm','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('ac881de2df4b798b-000000000000','journal','crashing-timer','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('a64d23a9dcdab3dd-000000000000','journal','expired','1 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('a64d23a9dcdab3dd-000000000001','journal','expired','2 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('a64d23a9dcdab3dd-000000000002','journal','expired','3 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('0268ba230c53e875-000000000000','journal','hanging','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('0268ba230c53e875-000000000001','journal','failing','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('failing-since','journal','failing','1799170892945',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('alarm-57c37ddd055d1457252949dd9b9e16f6','journal','failing','"no \"ink\" ä"',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('alarm-cbeadd92e791bfa4b10d74bca8794284','journal','failing','"no \"ink\" ä"',32503680000000);
CREATE TABLE leasehold_entity_assignment (
  kind       TEXT PRIMARY KEY,
  group_name TEXT NOT NULL,
  shards     INTEGER NOT NULL
) STRICT, WITHOUT ROWID;
INSERT INTO leasehold_entity_assignment VALUES('cart','carts',2);
INSERT INTO leasehold_entity_assignment VALUES('guest','guests',1);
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
INSERT INTO leasehold_entity_owner VALUES('cart','carts/shard/0',2,'9a2a29642eff51e8fc4b690e2b451964',8);
INSERT INTO leasehold_entity_owner VALUES('cart','carts/shard/1',2,'9a2a29642eff51e8fc4b690e2b451964',7);
INSERT INTO leasehold_entity_owner VALUES('checkpoint','consumer',2,'9a2a29642eff51e8fc4b690e2b451964',11);
INSERT INTO leasehold_entity_owner VALUES('checkpoint',unistr('feeder\u0009left'),3,'a9d6c0c02ac97ee65624fdc18993a647',10);
INSERT INTO leasehold_entity_owner VALUES('checkpoint',unistr('feeder\u0009rïght'),2,'1f1da7df069a183b289ac09f23b347b9',13);
INSERT INTO leasehold_entity_owner VALUES('checkpoint','rolled-back',2,'a9b00bceec16fb34c7900e7bafa661dc',6);
INSERT INTO leasehold_entity_owner VALUES('checkpoint',unistr('tallies-bonus\u0009leasehold.send_to_all'),1,'efb1e1c5cdd6e5d57dd53d61c9f63928',4);
INSERT INTO leasehold_entity_owner VALUES('checkpoint',unistr('tallies-import\u0009leasehold.send_to_many'),1,'efb1e1c5cdd6e5d57dd53d61c9f63928',8);
INSERT INTO leasehold_entity_owner VALUES('guest','guests/shard/0',2,'a9b00bceec16fb34c7900e7bafa661dc',3);
INSERT INTO leasehold_entity_owner VALUES('inbox','inboxes/shard/0',2,'a9d6c0c02ac97ee65624fdc18993a647',19);
INSERT INTO leasehold_entity_owner VALUES('inbox','inboxes/shard/1',2,'a9d6c0c02ac97ee65624fdc18993a647',12);
INSERT INTO leasehold_entity_owner VALUES('journal','journals/shard/0',19,'8bc517abcddf703a9558b425c48590ee',8);
INSERT INTO leasehold_entity_owner VALUES('journal','journals/shard/1',19,'8bc517abcddf703a9558b425c48590ee',2);
INSERT INTO leasehold_entity_owner VALUES('tally','tallies-4/shard/0',1,'f981c9d51bb39fd0cd6987dc785848fd',9);
INSERT INTO leasehold_entity_owner VALUES('tally','tallies-4/shard/1',1,'f981c9d51bb39fd0cd6987dc785848fd',3);
INSERT INTO leasehold_entity_owner VALUES('tally','tallies-4/shard/2',1,'f981c9d51bb39fd0cd6987dc785848fd',6);
INSERT INTO leasehold_entity_owner VALUES('tally','tallies-4/shard/3',1,'f981c9d51bb39fd0cd6987dc785848fd',4);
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
INSERT INTO leasehold_entity_lease_store VALUES('cart','','ef84cc095725edb6740fa5428a1fdfce','sqlite:app.db','10014432',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('checkpoint','consumer','ef84cc095725edb6740fa5428a1fdfce','sqlite:app.db','10014432',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('checkpoint','feeder','ef84cc095725edb6740fa5428a1fdfce','sqlite:app.db','10014432',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('checkpoint','rolled-back','ef84cc095725edb6740fa5428a1fdfce','sqlite:app.db','10014432',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('checkpoint','tallies-bonus','ef84cc095725edb6740fa5428a1fdfce','sqlite:app.db','10014432',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('checkpoint','tallies-import','ef84cc095725edb6740fa5428a1fdfce','sqlite:app.db','10014432',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('guest','','ef84cc095725edb6740fa5428a1fdfce','sqlite:app.db','10014432',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('inbox','','ef84cc095725edb6740fa5428a1fdfce','sqlite:app.db','10014432',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('journal','','ef84cc095725edb6740fa5428a1fdfce','sqlite:app.db','10014432',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('tally','','ef84cc095725edb6740fa5428a1fdfce','sqlite:app.db','10014432',0,0);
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
INSERT INTO leasehold_entity_message VALUES(1,'inbox','dead',2544,NULL,NULL,NULL,'inbox','ada',1,'{"Note":{"text":"refused","by":"web-1"}}',NULL,1,1799170863497,NULL,1,'not "here" ä',1799170863500);
INSERT INTO leasehold_entity_message VALUES(4,'inbox','blocked',2922,NULL,NULL,NULL,'inbox','ada',1,'{"Note":{"text":"refused","by":"web-2"}}',NULL,1,1799170864362,1577836800000,1,'not "here" ä',1799170864658);
INSERT INTO leasehold_entity_message VALUES(5,'inbox','blocked',2922,NULL,NULL,NULL,'inbox','ada',1,'{"Note":{"text":"\"mïlk\"\\","by":"web-2"}}',NULL,1,1799170864618,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(6,'inbox','blocked',2922,NULL,NULL,NULL,'checkpoint',unistr('feeder\u0009left'),1,'{"Note":{"text":"left-2","by":"web-2"}}',NULL,0,1799170864665,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(7,'inbox','blocked',2922,NULL,NULL,NULL,'inbox','{ö}''%',1,'{"Note":{"text":"second","by":"web-2"}}',NULL,1,1799170864669,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(8,'inbox','due',437,'rings',NULL,NULL,'inbox','due',1,'{"Note":{"text":"rings","by":"web-2"}}',NULL,1,1799170864670,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(9,'inbox','later',1050,'waits',NULL,NULL,'inbox','later',1,'{"Note":{"text":"waits","by":"web-2"}}',NULL,1,1799170864672,32503680000000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(10,'inbox','hanging',620,'hanging','work','06e4a2cfbe2e10d1114eb46f5687cf82','inbox','hanging',1,'{"text":"hanging","by":"web-2"}',NULL,1,1799170864674,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(11,'inbox','failing',3918,'failing','work','8ca7b47d7b34d19f456c0028d889b7c2','inbox','failing',1,'{"text":"failing","by":"web-2"}',NULL,1,1799170864676,1577836800000,1,'not now',1799170864679);
INSERT INTO leasehold_entity_message VALUES(12,'inbox','result',2572,'refused',NULL,'8ba367f3f24d858094aeb5a147ec05cf','inbox','result',1,'{"Note":{"text":"refused","by":"web-2"}}',NULL,1,1799170864677,1577836800000,1,'not "here" ä',1799170864682);
INSERT INTO leasehold_entity_message VALUES(13,'inbox','blocked',2922,NULL,NULL,NULL,NULL,NULL,NULL,'{"Note":{"text":"sql","by":"ops"}}',NULL,0,1799170865913,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(14,'inbox','{ö}''%',1117,NULL,NULL,NULL,NULL,NULL,NULL,'{"Note":{"text":"sql","by":"ops"}}',NULL,0,1799170865931,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(15,'tally','gone',1668,NULL,NULL,NULL,'checkpoint',unistr('tallies-bonus\u0009leasehold.send_to_all'),1,'{"Add":[100,null]}',NULL,0,1799170867852,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(16,'tally','kept',1874,NULL,NULL,NULL,'checkpoint',unistr('tallies-bonus\u0009leasehold.send_to_all'),1,'{"Add":[100,null]}',NULL,0,1799170867852,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(17,'tally','imported',2679,NULL,NULL,NULL,'checkpoint',unistr('tallies-import\u0009leasehold.send_to_many'),1,'{"Add":[1,null]}',NULL,0,1799170867860,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(18,'tally','imported',2679,NULL,NULL,NULL,'checkpoint',unistr('tallies-import\u0009leasehold.send_to_many'),1,'{"Add":[2,null]}',NULL,0,1799170867861,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(22,'journal','crashing-dead',3525,'',NULL,NULL,'journal','crashing-dead',0,'"the alarm: its process has ended 4 times while its code ran, as by an abort, a stack overflow or a lack of memory"',NULL,0,1799170879085,NULL,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(23,'journal','crashing-timer',3479,'never',NULL,NULL,'journal','crashing-timer',1,'{"Add":["never",null]}',NULL,1,1799170887094,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(24,'journal','hanging',620,'late','announce','1ca363525793c9879ca8835b2d746c5e','journal','hanging',1,'"late"',NULL,1,1799170892252,1577836800000,0,NULL,NULL);
CREATE TABLE leasehold_entity_suspect (
  kind          TEXT,
  work          TEXT,             -- the id of its row, or for an alarm a hash of its key
  crashes       INTEGER NOT NULL, -- those while its own code ran
  interruptions INTEGER NOT NULL, -- all crashes during its runs
  marked_at     INTEGER NOT NULL,
  PRIMARY KEY (kind, work)
) STRICT, WITHOUT ROWID;
INSERT INTO leasehold_entity_suspect VALUES('journal','23',4,4,1799170889815);
INSERT INTO leasehold_entity_suspect VALUES('journal','alarm c0768d8036301b17e0be1b63fbdc4309',4,4,1799170886664);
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
INSERT INTO leasehold_entity_history VALUES(1,1799170869991,4921234869991,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-1"]');
INSERT INTO leasehold_entity_history VALUES(2,1799170869991,4921234869991,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-2"]');
INSERT INTO leasehold_entity_history VALUES(3,1799170869991,4921234869991,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-3"]');
INSERT INTO leasehold_entity_history VALUES(4,1799170869991,4921234869991,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-4"]');
INSERT INTO leasehold_entity_history VALUES(5,1799170869991,4921234869991,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-5"]');
INSERT INTO leasehold_entity_history VALUES(6,1799170869991,4921234869991,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-6"]');
INSERT INTO leasehold_entity_history VALUES(7,1799170869991,4921234869991,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-7"]');
INSERT INTO leasehold_entity_history VALUES(8,1799170869991,4921234869991,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-8"]');
INSERT INTO leasehold_entity_history VALUES(1,1799170869993,4921234869993,15,'journal','ada','call','Add',NULL,NULL,NULL,'["\"mïlk\"\\"]');
INSERT INTO leasehold_entity_history VALUES(1,1799170869994,4921234869994,0,'journal','{ö}''%','call','Send',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(2,1799170869996,4921234869996,10,'journal','ada','message','Add','journal','{ö}''%',NULL,'["letter"]');
INSERT INTO leasehold_entity_history VALUES(3,1799170870005,4921234870005,0,'journal','ada','call','Timer',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(4,1799170870007,4921234870007,9,'journal','ada','timer','Add','journal','ada',NULL,'["rings"]');
INSERT INTO leasehold_entity_history VALUES(5,1799170870009,4921234870009,0,'journal','ada','call','Start',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(6,1799170870013,4921234870013,8,'journal','ada','result','Add','journal','ada',NULL,'["done"]');
INSERT INTO leasehold_entity_history VALUES(7,1799170870119,4921234870119,0,'journal','ada','call','Alarm',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(8,1799170870689,4921234870689,15,'journal','ada','alarm',NULL,NULL,NULL,NULL,'["ding","dong"]');
INSERT INTO leasehold_entity_history VALUES(1,1799170870760,4921234870760,10,'journal','erased','call','Add',NULL,NULL,NULL,'["secret"]');
INSERT INTO leasehold_entity_history VALUES(2,1799170870762,4921234870762,10,'journal','erased','call','Add',NULL,NULL,NULL,'["secret"]');
INSERT INTO leasehold_entity_history VALUES(3,1799170870765,0,0,'journal','erased','erasure',NULL,NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(4,1799170870767,4921234870767,7,'journal','erased','call','Add',NULL,NULL,NULL,'["new"]');
INSERT INTO leasehold_entity_history VALUES(1,1799170871124,4921234871124,0,'journal','crashing-dead','call','Alarm',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(1,1799170879508,4921234879508,0,'journal','crashing-alarm','call','Alarm',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(1,1799170887094,4921234887094,0,'journal','crashing-timer','call','Timer',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(4,1799170892252,4921234892252,0,'journal','hanging','call','Start',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(4,1799170892254,4921234892254,0,'journal','failing','call','Alarm',NULL,NULL,NULL,NULL);
CREATE TABLE leasehold_entity_history_floor (id INTEGER PRIMARY KEY, sequence INTEGER NOT NULL) STRICT;
INSERT INTO leasehold_entity_history_floor VALUES(1,3);
CREATE TABLE leasehold_entity_task_run (
  kind    TEXT,
  replica TEXT,
  runs    TEXT NOT NULL, -- as JSON, for each its id, its failures, and for how many milliseconds it has run
  seen_at INTEGER NOT NULL,
  PRIMARY KEY (kind, replica)
) STRICT, WITHOUT ROWID;
INSERT INTO leasehold_entity_task_run VALUES('inbox','web-2','[[10,0,928]]',1799170865604);
INSERT INTO leasehold_entity_task_run VALUES('journal','web-3','[[24,0,1689]]',1799170893944);
CREATE TABLE leasehold_entity_revision (revision INTEGER NOT NULL) STRICT;
INSERT INTO leasehold_entity_revision VALUES(2);
DELETE FROM sqlite_sequence;
INSERT INTO sqlite_sequence VALUES('entry',296);
INSERT INTO sqlite_sequence VALUES('leasehold_entity_message',24);
CREATE TRIGGER entry_edited AFTER UPDATE OF value, session ON entry BEGIN
  INSERT OR REPLACE INTO entry (created, collection, name, item, value, boot, until, session)
  VALUES (ifnull(new.created, new.number), new.collection, new.name, new.item, new.value, new.boot, new.until, new.session);
END;
CREATE TRIGGER lease_removed AFTER DELETE ON entry WHEN old.collection = 'lease' BEGIN
  INSERT OR REPLACE INTO entry (collection, name, value) VALUES ('removed', old.name, '');
END;
CREATE INDEX entry_by_session ON entry (session) WHERE session IS NOT NULL;
CREATE INDEX entry_by_end ON entry (until) WHERE collection NOT IN ('lease', 'fence');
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
