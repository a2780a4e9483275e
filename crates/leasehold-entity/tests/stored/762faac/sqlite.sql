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
INSERT INTO entry VALUES(6,5,'lease','carts/layout/2-sha256','',-3233585344848922267,'{"v":1,"fence":1799496540872,"predecessor":{"released":{"fence":1799496540872,"replica":"web-1"}},"spent":["1909bc6c4299ac1a9724274cb3a92b08"],"note":1799496540872}',NULL,NULL,NULL);
INSERT INTO entry VALUES(7,4,'lease','carts/layout','',2067321668260284936,'{"v":1,"fence":1799496540280,"predecessor":{"released":{"fence":1799496540280,"replica":"web-1"}},"spent":["f7ef4103367734f2bc770b52f7feaf27"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(11,11,'candidate','leasehold/store-id','1ee5a763e019c20446ec244fd2b61d4c',4918645951109376861,'{"replica":"store","priority":0}','an earlier boot',88775560396552,NULL);
INSERT INTO entry VALUES(27,14,'lease','consumer','',20096578279520144,'{"v":1,"fence":1799496543571,"predecessor":{"released":{"fence":1799496543571,"replica":"web-2"}},"spent":["6d24ca36290936913292390efd6080e9","64372a66e2d655f5179d82cfa01faf6a"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(28,12,'lease','carts/shard/1','',2340759887052038581,'{"v":1,"fence":1799496543098,"predecessor":{"released":{"fence":1799496543098,"replica":"web-2"}},"spent":["e386445d940d22cfb5053e4ae665c30c","d60f0000eda7fa67e31dd1a56ad8cab6"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(29,13,'lease','carts/shard/0','',8016265877148779433,'{"v":1,"fence":1799496543098,"predecessor":{"released":{"fence":1799496543098,"replica":"web-2"}},"spent":["fbec4f2466623a17999d38a79a699f1f","bc9a61cf98a514707bf5b44f654a25f1"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(35,34,'lease','inboxes/layout/2-sha256','',1824765108288538151,'{"v":1,"fence":1799496547231,"predecessor":{"released":{"fence":1799496547231,"replica":"web-1"}},"spent":["9ffc40eed2b8e4fab76f3c1ffe20121d"],"note":1799496547231}',NULL,NULL,NULL);
INSERT INTO entry VALUES(36,33,'lease','inboxes/layout','',-5872921307653918525,'{"v":1,"fence":1799496546586,"predecessor":{"released":{"fence":1799496546586,"replica":"web-1"}},"spent":["cb796f32a263324158037181953dd019"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(57,42,'lease','feeder','',-408579780917316049,'{"v":1,"fence":1799496551483,"predecessor":{"released":{"fence":1799496551483,"replica":"web-2"}},"spent":["25ab11736c1abf1d5c259131c7b1166b","169f06f0207faf2d9ab826e5335566e7"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(58,40,'lease','inboxes/shard/1','',-537584636916552010,'{"v":1,"fence":1799496550959,"predecessor":{"released":{"fence":1799496550959,"replica":"web-2"}},"spent":["428f2b72407751429a2f49f69c107c49","4a311f8db727cafd102bfa31c53998e5"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(59,41,'lease','inboxes/shard/0','',9109713930573606392,'{"v":1,"fence":1799496550935,"predecessor":{"released":{"fence":1799496550935,"replica":"web-2"}},"spent":["8809789f8ce2e4fd4d1045153f1046f0","8739e5317c1c38a464b7cc5efe68bc67"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(65,64,'lease','tallies-2/layout/2-sha256','',-675534942347540111,'{"v":1,"fence":1799496557299,"predecessor":{"released":{"fence":1799496557299,"replica":"web-4"}},"spent":["a93efa9e1a5c012f17700d74576eb7c4"],"note":1799496557299}',NULL,NULL,NULL);
INSERT INTO entry VALUES(66,63,'lease','tallies-2/layout','',5369042714761099075,'{"v":1,"fence":1799496556764,"predecessor":{"released":{"fence":1799496556764,"replica":"web-4"}},"spent":["66d83d79dea03ef0f8d7541dd850470e"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(72,71,'lease','tallies-2/shard/1','',-7363214941893568014,'{"v":1,"fence":1799496557761,"predecessor":{"released":{"fence":1799496557761,"replica":"web-4"}},"spent":["f0deb7c335b4dfb9ffa7f05008dafa42"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(73,70,'lease','tallies-2/shard/0','',4327780189251555294,'{"v":1,"fence":1799496557755,"predecessor":{"released":{"fence":1799496557755,"replica":"web-4"}},"spent":["2a97b9de92016cb0344f14657afde0e7"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(80,79,'lease','tallies-4/layout/4-sha256','',7082368094302350980,'{"v":1,"fence":1799496558874,"predecessor":{"released":{"fence":1799496558874,"replica":"web-5"}},"spent":["0631143beec686350e1388afdf7e8318"],"note":1799496558874}',NULL,NULL,NULL);
INSERT INTO entry VALUES(81,78,'lease','tallies-4/layout','',2967828837165466094,'{"v":1,"fence":1799496558350,"predecessor":{"released":{"fence":1799496558350,"replica":"web-5"}},"spent":["9d0aa6fb0b2438e16031fbfc54e274ea"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(89,88,'lease','tallies-4/shard/0','',-2794584028947839726,'{"v":1,"fence":1799496559429,"predecessor":{"released":{"fence":1799496559429,"replica":"web-5"}},"spent":["4a497bd4cdeff33f558e2aeca5c967cd"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(90,86,'lease','tallies-4/shard/1','',6763931207599437226,'{"v":1,"fence":1799496559399,"predecessor":{"released":{"fence":1799496559399,"replica":"web-5"}},"spent":["024c57263ef0684dc716c1391e5abf0f"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(91,85,'lease','tallies-4/shard/2','',6250304051242408370,'{"v":1,"fence":1799496559387,"predecessor":{"released":{"fence":1799496559387,"replica":"web-5"}},"spent":["20902c8eb7a8ef79ba46193839673498"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(92,87,'lease','tallies-4/shard/3','',-6734559494700942150,'{"v":1,"fence":1799496559400,"predecessor":{"released":{"fence":1799496559400,"replica":"web-5"}},"spent":["27febaa1e4c73bf00d6280f0c648054d"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(95,94,'lease','tallies-bonus','',363383378182585740,'{"v":1,"fence":1799496560726,"predecessor":{"released":{"fence":1799496560726,"replica":"web-6"}},"spent":["290c133ad3e48f6281818afcb363b078"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(97,96,'lease','tallies-import','',-4259858281683291739,'{"v":1,"fence":1799496561118,"predecessor":{"released":{"fence":1799496561118,"replica":"web-6","work":"failed","trace":";failures=1;error=see the log of replica web-6"}},"spent":["dc30b4b0fd61f183b77a55617f163733"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(103,102,'lease','guests/layout/1-sha256','',9200954446472772836,'{"v":1,"fence":1799496563429,"predecessor":{"released":{"fence":1799496563429,"replica":"web-7"}},"spent":["59eb0c643386d49595614f93b19c1f5a"],"note":1799496563429}',NULL,NULL,NULL);
INSERT INTO entry VALUES(104,101,'lease','guests/layout','',2541389940465701109,'{"v":1,"fence":1799496562842,"predecessor":{"released":{"fence":1799496562842,"replica":"web-7"}},"spent":["8024dbe66043f8a669e560c908d405bb"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(120,109,'lease','rolled-back','',8817411606849773209,'{"v":1,"fence":1799496565850,"predecessor":{"released":{"fence":1799496565850,"replica":"web-8"}},"spent":["d68a6532e9014f6ea55cd64ad363a14a","6c166c1f6fd8c6edd13b487b480fc351"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(121,108,'lease','guests/shard/0','',-7109775866722268211,'{"v":1,"fence":1799496565561,"predecessor":{"released":{"fence":1799496565561,"replica":"web-8"}},"spent":["a60254014f5771f2a3e3fba8241abec2","708f6b814081bebab248217a00d89b2a"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(127,126,'lease','journals/layout/2-sha256','',415907392050114749,'{"v":1,"fence":1799496568649,"predecessor":{"released":{"fence":1799496568649,"replica":"web-3"}},"spent":["56b18c38c1379048ec7bddee99884ad9"],"note":1799496568649}',NULL,NULL,NULL);
INSERT INTO entry VALUES(128,125,'lease','journals/layout','',5673170928278946784,'{"v":1,"fence":1799496568019,"predecessor":{"released":{"fence":1799496568019,"replica":"web-3"}},"spent":["9f3b9f8c39c5c0a917cbdc6af950c7d3"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(158,NULL,'candidate','quarantine~cefa902b03fa19199ce39db049ec7984','74b487ce69be95312d8318c131fa9712',4614437491691896242,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',2401532925209,NULL);
INSERT INTO entry VALUES(167,NULL,'candidate','quarantine~f4901715fc6c6dfee98265227a2c8ac2','67fc544f291c3c83a0baf755473d7671',4619997912267464402,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',2403652417090,NULL);
INSERT INTO entry VALUES(176,NULL,'candidate','quarantine~b9364279cb0621a75b94e3d0516fa0e0','b8846177185d95fae90ab7b11698a09c',1783077721836378553,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',2406271812480,NULL);
INSERT INTO entry VALUES(212,NULL,'candidate','quarantine~597e7265fe3c839e59991d7ea6092a06','4415dab2054569f636ed8017e0b464d8',-4229718127311233871,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',2415348633550,NULL);
INSERT INTO entry VALUES(221,NULL,'candidate','quarantine~923f7c39b2f8bfa9ee5a9099a6ac62da','211fa037f1ce40790c62e86195a2f43c',5741379847658629244,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',2417980474946,NULL);
INSERT INTO entry VALUES(230,NULL,'candidate','quarantine~31adc70503db054d82747be1cf203af2','8bceaf6bb09be8266d3dd05ed1228b38',4061790709993955889,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',2420709091587,NULL);
INSERT INTO entry VALUES(239,NULL,'candidate','quarantine~23399938983a1c03ae8ce40d0a40ac1e','cd9bcabc4ab81ce99067d79a0bf80147',769919283059313102,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',2422806270472,NULL);
INSERT INTO entry VALUES(248,NULL,'candidate','quarantine~f42f6df035d6325b19593997b7fc51c7','9029f8a1bc294de6eb3c315a1037512e',-43896382834248585,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',2423671128835,NULL);
INSERT INTO entry VALUES(257,NULL,'candidate','quarantine~a44621f83dfc5661f5c1ef8879b2e2cd','55de66caeb55de8ba58380b536b566fe',-6335786945277050662,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',2424532484632,NULL);
INSERT INTO entry VALUES(266,NULL,'candidate','quarantine~148c6cc9fb33310476b8c719d5a20854','f729f5e222ba9d31db8499d36c98f58f',5029529610209151985,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',2426080194776,NULL);
INSERT INTO entry VALUES(275,NULL,'candidate','quarantine~41379110322d9da44344a9e14f849574','ae0a0fa51e3e2cd93516a5f45e07a701',2916642407430063203,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',2428823111451,NULL);
INSERT INTO entry VALUES(292,NULL,'candidate','starts~e16838bdcfc2fcf2','4fb2f41d126314981769bc8c77be5e5a',8677988007597529517,'{"replica":"web-3","priority":0}','an earlier boot',4175708584094,NULL);
INSERT INTO entry VALUES(295,132,'lease','journals/shard/0','',-8451862550752216428,'{"v":1,"fence":1799496611539,"owner":{"holder":{"replica":"web-3","attempt":"b7cafc504b2199c92def4f1c148f46b1","since":2376049,"crash_witness":true}},"predecessor":{"released":{"fence":1799496606959,"replica":"web-3"}},"spent":["e92af8c9886607a9654169e294d71d02","16bd74a7ea7021533add215e00540533"]}','an earlier boot',2436050437443,'e32f8f6113aca49df03f05de39b394d5.10076198');
INSERT INTO entry VALUES(296,133,'lease','journals/shard/1','',6758123224234403821,'{"v":1,"fence":1799496611539,"owner":{"holder":{"replica":"web-3","attempt":"1685b1e885dd1ffec9c8122b14fc2253","since":2376050,"crash_witness":true}},"predecessor":{"released":{"fence":1799496606975,"replica":"web-3"}},"spent":["15b1a7e38a8d1c9faa333e46860a4e4c","8a2cfcf2da44ab14c9c6a578a2faccdc"]}','an earlier boot',2436069057888,'e32f8f6113aca49df03f05de39b394d5.10076198');
CREATE TABLE attachment (
  collection  TEXT    NOT NULL,
  name        TEXT    NOT NULL,
  item        TEXT    NOT NULL,
  bytes       BLOB    NOT NULL,
  PRIMARY KEY (collection, name, item)
) STRICT;
INSERT INTO attachment VALUES('lease','carts/layout/2-sha256','',X'6c61796f7574');
INSERT INTO attachment VALUES('lease','inboxes/layout/2-sha256','',X'6c61796f7574');
INSERT INTO attachment VALUES('lease','tallies-2/layout/2-sha256','',X'6c61796f7574');
INSERT INTO attachment VALUES('lease','tallies-4/layout/4-sha256','',X'6c61796f7574');
INSERT INTO attachment VALUES('lease','guests/layout/1-sha256','',X'6c61796f7574');
INSERT INTO attachment VALUES('lease','journals/layout/2-sha256','',X'6c61796f7574');
CREATE TABLE leasehold_entity_layout (version INTEGER NOT NULL, id TEXT NOT NULL) STRICT;
INSERT INTO leasehold_entity_layout VALUES(1,'CF34D25A80D06EB74B2AEA3BC92D351E');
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
INSERT INTO leasehold_entity_state VALUES('tally','kept',1,'{"sum":1}');
INSERT INTO leasehold_entity_state VALUES('tally','gone',1,'{"sum":1}');
INSERT INTO leasehold_entity_state VALUES('checkpoint','tallies-bonus	leasehold.send_to_all',1,'{"kind":"tally","sent":2,"after":null,"is_done":true}');
INSERT INTO leasehold_entity_state VALUES('checkpoint','tallies-import	leasehold.send_to_many',1,'{"kind":"tally","sent":2,"after":2,"is_done":false}');
INSERT INTO leasehold_entity_state VALUES('guest','rolled-back',1,'{"points":5,"visits":[{"id":1,	"floor":0},{"id":2}],	"consent":false,	"credit":0}');
INSERT INTO leasehold_entity_state VALUES('checkpoint','rolled-back',1,'{"points":5,"visits":[{"id":1,	"floor":0},{"id":2}],	"consent":false,	"credit":0}');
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
INSERT INTO leasehold_entity_alarm VALUES('journal','failing',3918,32503680000000,1);
CREATE TABLE leasehold_entity_receipt (
  call_id    TEXT NOT NULL,
  kind       TEXT NOT NULL,
  key        TEXT NOT NULL,
  reply      TEXT NOT NULL,
  expires_at INTEGER NOT NULL,
  PRIMARY KEY (call_id, kind, key)
) STRICT;
INSERT INTO leasehold_entity_receipt VALUES('order-1','cart','ada',replace(replace('1 		 \n\n\n\n\r  \r	\r	\n','\r',char(13)),'\n',char(10)),32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('db580eaf683680d4-000000000000','cart','eve','1 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('7395e465701f4c5b-000000000000','cart','ada','2 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('7395e465701f4c5b-000000000001','cart','{ö}''%','1 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('7395e465701f4c5b-000000000003','cart','due','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('7395e465701f4c5b-000000000004','cart','later','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('5f3ff3556a915d99-000000000000','inbox','ada','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('c7ee1a6d7b0565c2-000000000000','inbox','ada','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('c7ee1a6d7b0565c2-000000000001','inbox','ada','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('c7ee1a6d7b0565c2-000000000002','inbox','{ö}''%','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('c7ee1a6d7b0565c2-000000000003','inbox','due','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('c7ee1a6d7b0565c2-000000000004','inbox','later','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('c7ee1a6d7b0565c2-000000000005','inbox','hanging','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('c7ee1a6d7b0565c2-000000000006','inbox','failing','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('c7ee1a6d7b0565c2-000000000007','inbox','result','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('first','tally','kept',replace(replace('1 		 \n\n\n\n\r  \r	\r	\n','\r',char(13)),'\n',char(10)),32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('first','tally','gone',replace(replace('1 		 \n\n\n\n\r  \r	\r	\n','\r',char(13)),'\n',char(10)),32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('5b3ec12c8887a77a-000000000000','guest','rolled-back','"{\"credit\":0,\"consent\":null,\"visits\":[]}" ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('267a37a049cdbd2f-000000000000','guest','rolled-back','"{\"points\":0,\"visits\":[{\"id\":1}]}" ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8d0270a2d89f1f15-000000000001','journal','packed','1 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8d0270a2d89f1f15-000000000002','journal','packed','2 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8d0270a2d89f1f15-000000000003','journal','packed','3 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8d0270a2d89f1f15-000000000004','journal','packed','4 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8d0270a2d89f1f15-000000000005','journal','packed','5 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8d0270a2d89f1f15-000000000006','journal','packed','6 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8d0270a2d89f1f15-000000000007','journal','packed','7 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8d0270a2d89f1f15-000000000008','journal','packed','8 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8d0270a2d89f1f15-000000000009','journal','ada','1 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8d0270a2d89f1f15-00000000000a','journal','{ö}''%','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8d0270a2d89f1f15-00000000000b','journal','ada','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8d0270a2d89f1f15-00000000000c','journal','ada','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8d0270a2d89f1f15-00000000000d','journal','ada','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8d0270a2d89f1f15-00000000000e','journal','erased','',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8d0270a2d89f1f15-00000000000f','journal','erased','',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8d0270a2d89f1f15-000000000010','journal','erased','',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8d0270a2d89f1f15-000000000011','journal','erased','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('8d0270a2d89f1f15-000000000012','journal','erased','1 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('b3be9634e90fd4a5-000000000000','journal','crashing-dead','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('eb0ff4656819e1eb-000000000000','journal','crashing-alarm','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('c1b5e309ff6ae80c-000000000000','journal','crashing-timer','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('728cda726709e248-000000000000','journal','expired','1 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('728cda726709e248-000000000001','journal','expired','2 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('728cda726709e248-000000000002','journal','expired','3 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('d64a0688d5848fce-000000000000','journal','hanging','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('d64a0688d5848fce-000000000001','journal','failing','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('failing-since','journal','failing','1799496613222',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('alarm-03647dca06494c0779a0445a5e3c5345','journal','failing','"no \"ink\" ä"',32503680000000);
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
INSERT INTO leasehold_entity_owner VALUES('cart','carts/shard/0',1799496543098,'25faaa22f876d677d77d7a130d9d65bc',8);
INSERT INTO leasehold_entity_owner VALUES('cart','carts/shard/1',1799496543098,'25faaa22f876d677d77d7a130d9d65bc',7);
INSERT INTO leasehold_entity_owner VALUES('checkpoint','consumer',1799496543571,'25faaa22f876d677d77d7a130d9d65bc',11);
INSERT INTO leasehold_entity_owner VALUES('checkpoint','feeder	left',1799496551483,'f76b5f09df297844e6f2690060accdcb',9);
INSERT INTO leasehold_entity_owner VALUES('checkpoint','feeder	rïght',1799496548839,'f1ee1fd1d6f7bc3b514ff722b2c6cdaf',13);
INSERT INTO leasehold_entity_owner VALUES('checkpoint','rolled-back',1799496565850,'0d3917da8d196d2009232aa7118469ca',6);
INSERT INTO leasehold_entity_owner VALUES('checkpoint','tallies-bonus	leasehold.send_to_all',1799496560726,'fe2009d863ac577ad4b0610649c79d1b',4);
INSERT INTO leasehold_entity_owner VALUES('checkpoint','tallies-import	leasehold.send_to_many',1799496561118,'fe2009d863ac577ad4b0610649c79d1b',8);
INSERT INTO leasehold_entity_owner VALUES('guest','guests/shard/0',1799496565561,'0d3917da8d196d2009232aa7118469ca',3);
INSERT INTO leasehold_entity_owner VALUES('inbox','inboxes/shard/0',1799496550935,'f76b5f09df297844e6f2690060accdcb',20);
INSERT INTO leasehold_entity_owner VALUES('inbox','inboxes/shard/1',1799496550959,'f76b5f09df297844e6f2690060accdcb',11);
INSERT INTO leasehold_entity_owner VALUES('journal','journals/shard/0',1799496611539,'6021c3ca39d6d376563601a1e4385ca0',7);
INSERT INTO leasehold_entity_owner VALUES('journal','journals/shard/1',1799496611539,'6021c3ca39d6d376563601a1e4385ca0',4);
INSERT INTO leasehold_entity_owner VALUES('tally','tallies-4/shard/0',1799496559429,'25e521f32497b7b8a2c18ad07bdfe6a5',9);
INSERT INTO leasehold_entity_owner VALUES('tally','tallies-4/shard/1',1799496559399,'25e521f32497b7b8a2c18ad07bdfe6a5',6);
INSERT INTO leasehold_entity_owner VALUES('tally','tallies-4/shard/2',1799496559387,'25e521f32497b7b8a2c18ad07bdfe6a5',7);
INSERT INTO leasehold_entity_owner VALUES('tally','tallies-4/shard/3',1799496559400,'25e521f32497b7b8a2c18ad07bdfe6a5',8);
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
INSERT INTO leasehold_entity_lease_store VALUES('cart','','1ee5a763e019c20446ec244fd2b61d4c','sqlite:app.db','10076529',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('checkpoint','consumer','1ee5a763e019c20446ec244fd2b61d4c','sqlite:app.db','10076529',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('checkpoint','feeder','1ee5a763e019c20446ec244fd2b61d4c','sqlite:app.db','10076529',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('checkpoint','rolled-back','1ee5a763e019c20446ec244fd2b61d4c','sqlite:app.db','10076529',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('checkpoint','tallies-bonus','1ee5a763e019c20446ec244fd2b61d4c','sqlite:app.db','10076529',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('checkpoint','tallies-import','1ee5a763e019c20446ec244fd2b61d4c','sqlite:app.db','10076529',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('guest','','1ee5a763e019c20446ec244fd2b61d4c','sqlite:app.db','10076529',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('inbox','','1ee5a763e019c20446ec244fd2b61d4c','sqlite:app.db','10076529',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('journal','','1ee5a763e019c20446ec244fd2b61d4c','sqlite:app.db','10076529',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('tally','','1ee5a763e019c20446ec244fd2b61d4c','sqlite:app.db','10076529',0,0);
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
INSERT INTO leasehold_entity_message VALUES(1,'inbox','dead',2544,NULL,NULL,NULL,'inbox','ada',1,'{"Note":{"text":"refused","by":"web-1"}}',NULL,1,1799496549225,NULL,1,'not "here" ä',1799496549296);
INSERT INTO leasehold_entity_message VALUES(4,'inbox','blocked',2922,NULL,NULL,NULL,'inbox','ada',1,'{"Note":{"text":"refused","by":"web-2"}}',NULL,1,1799496552135,1577836800000,2,'not "here" ä',1799496552251);
INSERT INTO leasehold_entity_message VALUES(5,'inbox','blocked',2922,NULL,NULL,NULL,'inbox','ada',1,'{"Note":{"text":"\"mïlk\"\\","by":"web-2"}}',NULL,1,1799496552251,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(6,'inbox','blocked',2922,NULL,NULL,NULL,'checkpoint','feeder	left',1,'{"Note":{"text":"left-2","by":"web-2"}}',NULL,0,1799496552539,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(7,'inbox','blocked',2922,NULL,NULL,NULL,'inbox','{ö}''%',1,'{"Note":{"text":"second","by":"web-2"}}',NULL,1,1799496552636,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(8,'inbox','due',437,'rings',NULL,NULL,'inbox','due',1,'{"Note":{"text":"rings","by":"web-2"}}',NULL,1,1799496552673,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(9,'inbox','later',1050,'waits',NULL,NULL,'inbox','later',1,'{"Note":{"text":"waits","by":"web-2"}}',NULL,1,1799496552709,32503680000000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(10,'inbox','hanging',620,'hanging','work','78d22a3d4b8c7a4b1fc2cb3a5c65ba45','inbox','hanging',1,'{"text":"hanging","by":"web-2"}',NULL,1,1799496552760,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(11,'inbox','failing',3918,'failing','work','8ed0242ae7cea03a961e0867d0d97d45','inbox','failing',1,'{"text":"failing","by":"web-2"}',NULL,1,1799496552849,1577836800000,1,'not now',1799496552946);
INSERT INTO leasehold_entity_message VALUES(12,'inbox','result',2572,'refused',NULL,'9a10992cdec0346ffc22a784359731f0','inbox','result',1,'{"Note":{"text":"refused","by":"web-2"}}',NULL,1,1799496552983,1577836800000,2,'not "here" ä',1799496553045);
INSERT INTO leasehold_entity_message VALUES(13,'inbox','blocked',2922,NULL,NULL,NULL,NULL,NULL,NULL,'{"Note":{"text":"sql","by":"ops"}}',NULL,0,1799496555579,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(14,'inbox','{ö}''%',1117,NULL,NULL,NULL,NULL,NULL,NULL,'{"Note":{"text":"sql","by":"ops"}}',NULL,0,1799496555957,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(15,'tally','gone',1668,NULL,NULL,NULL,'checkpoint','tallies-bonus	leasehold.send_to_all',1,'{"Add":[100,null]}',NULL,0,1799496561878,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(16,'tally','kept',1874,NULL,NULL,NULL,'checkpoint','tallies-bonus	leasehold.send_to_all',1,'{"Add":[100,null]}',NULL,0,1799496561878,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(17,'tally','imported',2679,NULL,NULL,NULL,'checkpoint','tallies-import	leasehold.send_to_many',1,'{"Add":[1,null]}',NULL,0,1799496562168,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(18,'tally','imported',2679,NULL,NULL,NULL,'checkpoint','tallies-import	leasehold.send_to_many',1,'{"Add":[2,null]}',NULL,0,1799496562196,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(22,'journal','crashing-dead',3525,'',NULL,NULL,'journal','crashing-dead',0,'"the alarm: its process has ended 4 times while its code ran, as by an abort, a stack overflow or a lack of memory"',NULL,0,1799496586617,NULL,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(23,'journal','crashing-timer',3479,'never',NULL,NULL,'journal','crashing-timer',1,'{"Add":["never",null]}',NULL,1,1799496599584,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(24,'journal','hanging',620,'late','announce','34ed9c937b31f51a70126148b0f6ee80','journal','hanging',1,'"late"',NULL,1,1799496612635,1577836800000,0,NULL,NULL);
CREATE TABLE leasehold_entity_suspect (
  kind          TEXT,
  work          TEXT,             -- the id of its row, or for an alarm a hash of its key
  crashes       INTEGER NOT NULL, -- those while its own code ran
  interruptions INTEGER NOT NULL, -- all crashes during its runs
  marked_at     INTEGER NOT NULL,
  PRIMARY KEY (kind, work)
) STRICT, WITHOUT ROWID;
INSERT INTO leasehold_entity_suspect VALUES('journal','23',4,4,1799496606259);
INSERT INTO leasehold_entity_suspect VALUES('journal','alarm c0768d8036301b17e0be1b63fbdc4309',4,4,1799496598303);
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
INSERT INTO leasehold_entity_history VALUES(1,1799496570421,4921560570421,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-1"]');
INSERT INTO leasehold_entity_history VALUES(2,1799496570421,4921560570421,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-2"]');
INSERT INTO leasehold_entity_history VALUES(3,1799496570421,4921560570421,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-3"]');
INSERT INTO leasehold_entity_history VALUES(4,1799496570421,4921560570421,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-4"]');
INSERT INTO leasehold_entity_history VALUES(5,1799496570421,4921560570421,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-5"]');
INSERT INTO leasehold_entity_history VALUES(6,1799496570421,4921560570421,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-6"]');
INSERT INTO leasehold_entity_history VALUES(7,1799496570421,4921560570421,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-7"]');
INSERT INTO leasehold_entity_history VALUES(8,1799496570421,4921560570421,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-8"]');
INSERT INTO leasehold_entity_history VALUES(1,1799496570504,4921560570504,15,'journal','ada','call','Add',NULL,NULL,NULL,'["\"mïlk\"\\"]');
INSERT INTO leasehold_entity_history VALUES(1,1799496570535,4921560570535,0,'journal','{ö}''%','call','Send',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(2,1799496570565,4921560570565,10,'journal','ada','message','Add','journal','{ö}''%',NULL,'["letter"]');
INSERT INTO leasehold_entity_history VALUES(3,1799496570661,4921560570661,0,'journal','ada','call','Timer',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(4,1799496570726,4921560570726,9,'journal','ada','timer','Add','journal','ada',NULL,'["rings"]');
INSERT INTO leasehold_entity_history VALUES(5,1799496570976,4921560570976,0,'journal','ada','call','Start',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(6,1799496571064,4921560571064,8,'journal','ada','result','Add','journal','ada',NULL,'["done"]');
INSERT INTO leasehold_entity_history VALUES(7,1799496571328,4921560571328,0,'journal','ada','call','Alarm',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(8,1799496572084,4921560572084,15,'journal','ada','alarm',NULL,NULL,NULL,NULL,'["ding","dong"]');
INSERT INTO leasehold_entity_history VALUES(1,1799496572272,4921560572272,10,'journal','erased','call','Add',NULL,NULL,NULL,'["secret"]');
INSERT INTO leasehold_entity_history VALUES(2,1799496572289,4921560572289,10,'journal','erased','call','Add',NULL,NULL,NULL,'["secret"]');
INSERT INTO leasehold_entity_history VALUES(3,1799496572321,0,0,'journal','erased','erasure',NULL,NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(4,1799496572359,4921560572359,7,'journal','erased','call','Add',NULL,NULL,NULL,'["new"]');
INSERT INTO leasehold_entity_history VALUES(1,1799496573949,4921560573949,0,'journal','crashing-dead','call','Alarm',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(1,1799496588678,4921560588678,0,'journal','crashing-alarm','call','Alarm',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(1,1799496599584,4921560599584,0,'journal','crashing-timer','call','Timer',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(4,1799496612635,4921560612635,0,'journal','hanging','call','Start',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(4,1799496612710,4921560612710,0,'journal','failing','call','Alarm',NULL,NULL,NULL,NULL);
CREATE TABLE leasehold_entity_history_floor (id INTEGER PRIMARY KEY, sequence INTEGER NOT NULL) STRICT;
INSERT INTO leasehold_entity_history_floor VALUES(1,3);
CREATE TABLE leasehold_entity_task_run (
  kind    TEXT,
  replica TEXT,
  runs    TEXT NOT NULL, -- as JSON, for each its id, its failures, and for how many milliseconds it has run
  seen_at INTEGER NOT NULL,
  PRIMARY KEY (kind, replica)
) STRICT, WITHOUT ROWID;
INSERT INTO leasehold_entity_task_run VALUES('inbox','web-2','[[10,0,784]]',1799496553632);
INSERT INTO leasehold_entity_task_run VALUES('journal','web-3','[[24,0,1464]]',1799496614180);
CREATE TABLE leasehold_entity_revision (revision INTEGER NOT NULL) STRICT;
INSERT INTO leasehold_entity_revision VALUES(3);
DELETE FROM sqlite_sequence;
INSERT INTO sqlite_sequence VALUES('entry',296);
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
