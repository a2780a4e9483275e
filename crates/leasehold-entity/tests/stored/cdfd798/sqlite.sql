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
INSERT INTO entry VALUES(6,5,'lease','carts/layout/2-sha256','',9090613123186997786,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["db242f328f211bcedd0637f1576e660a"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(7,4,'lease','carts/layout','',8032467149166429886,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["7aa7898996606ec1eec8451ef456b580"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(11,11,'candidate','leasehold/store-id','ac700e19a28779f375c3c662946ae4db',-4183866506469154974,'{"replica":"store","priority":0}','an earlier boot',91564504969412,NULL);
INSERT INTO entry VALUES(27,14,'lease','consumer','',2534504050132574995,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["9faa3e51027c25fc0ff26e346ea9e1cd","53cfb4b6d76a0a1a045108e80002b3e2"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(28,13,'lease','carts/shard/1','',-7284611991867278260,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["73718e8af2882d61544588355470fede","d09085b089b6b1814c0bb5ea7458c4a8"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(29,12,'lease','carts/shard/0','',7475026691731106068,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["e9fd9e88dc5aed2e256dbf047cc67f88","5426e71af19c60dfc8aeae46c3d0fe18"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(35,34,'lease','inboxes/layout/2-sha256','',1250293337527268224,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["27afb563b2c7d3b371c31206f8974ea2"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(36,33,'lease','inboxes/layout','',-7895662170254399104,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-1"}},"spent":["729d0f4f0c65d35c88a681ea84e8588c"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(57,42,'lease','feeder','',-2671974710912653176,'{"v":1,"fence":3,"predecessor":{"released":{"fence":3,"replica":"web-2"}},"spent":["c71b56768d66be3d42e44b5b6e97149b","b4cd7efb1f66aa9d85cd64328d9c597f"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(58,41,'lease','inboxes/shard/1','',2884875146089978088,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["2c8236449870f64ed667d2aa41558a3f","ee548a7325a71f2d4db8f125396dd0b9"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(59,40,'lease','inboxes/shard/0','',7500498903294343384,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-2"}},"spent":["6b00090a9217a5ee3031538aa559ac39","6938e76c014f68a75b557f4b88ffbd38"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(65,64,'lease','tallies-2/layout/2-sha256','',6253113933860454543,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-4"}},"spent":["c9a05933c0faa0a245532c7a160ed5b6"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(66,63,'lease','tallies-2/layout','',-3835481937695257514,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-4"}},"spent":["4a66ba0374b03e99722d577b773d0b60"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(72,71,'lease','tallies-2/shard/0','',6828745221519364028,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-4"}},"spent":["e21c7888fb1685f84936d5f0a9b14d8a"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(73,70,'lease','tallies-2/shard/1','',-8089882504213168328,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-4"}},"spent":["ffd4b1ee2a0d4aa2be3d7324c67ff9f3"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(80,79,'lease','tallies-4/layout/4-sha256','',-2098294568824966377,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-5"}},"spent":["442be115619e225d521aa5229cb505f5"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(81,78,'lease','tallies-4/layout','',-4785883951818212672,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-5"}},"spent":["7ba00ca6bb889e2a2133f08fd1f0b513"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(89,85,'lease','tallies-4/shard/0','',-7377116920718133557,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-5"}},"spent":["a641ca4e9e3396b068c3b4dae6498d6f"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(90,88,'lease','tallies-4/shard/3','',9166090839181111823,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-5"}},"spent":["dce2efbf49e707a8afb32e9677f16f84"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(91,86,'lease','tallies-4/shard/1','',53738525172385201,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-5"}},"spent":["09887b679f3f03fa1f72c357a5d20e57"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(92,87,'lease','tallies-4/shard/2','',-5407435765082870642,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-5"}},"spent":["afc0de3e331dac5b67fca83d01d77c27"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(95,94,'lease','tallies-bonus','',-7708268470406677307,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-6"}},"spent":["bb4bc473895e265c159d931fcbff9f9a"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(97,96,'lease','tallies-import','',-8246285017245253037,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-6","work":"failed"}},"spent":["3993f5e50a4069129063433e43063f12"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(103,102,'lease','guests/layout/1-sha256','',-3421453844805182589,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-7"}},"spent":["6c457dbc412ee1cac0618f96112703a8"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(104,101,'lease','guests/layout','',-7871380267186707944,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-7"}},"spent":["22896a020caaa89caad6c643a1bdede7"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(120,109,'lease','rolled-back','',2896679848922761821,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-8"}},"spent":["f4aba114208a4a7c8989ff09747e58ea","0d4b9fad2d09c23c716239f4da0be3e7"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(121,108,'lease','guests/shard/0','',556884092729290177,'{"v":1,"fence":2,"predecessor":{"released":{"fence":2,"replica":"web-8"}},"spent":["cd96b06d862567ce085f0f068a4bc5dc","c53deea330d9d339ff9b614dcf526b45"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(127,126,'lease','journals/layout/2-sha256','',795489993852093828,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-3"}},"spent":["9341de791f2b77c9a05ac12df7cea3ab"],"note":1}',NULL,NULL,NULL);
INSERT INTO entry VALUES(128,125,'lease','journals/layout','',5024283025696908199,'{"v":1,"fence":1,"predecessor":{"released":{"fence":1,"replica":"web-3"}},"spent":["64be276b7ea4dcc9ef06a09dd9ce3f1e"]}',NULL,NULL,NULL);
INSERT INTO entry VALUES(158,NULL,'candidate','quarantine~0062644e26041b12c0f16455f281be8b','59d0dfd27f4e8377288f86160c8285b8',-2426298310196076362,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',5203623658717,NULL);
INSERT INTO entry VALUES(167,NULL,'candidate','quarantine~975114c5b1c34ab3abc17b2d19c07241','60c03cedf722aadeb67974bb0d2e3e8e',-1174522842375782317,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',5204862822559,NULL);
INSERT INTO entry VALUES(176,NULL,'candidate','quarantine~c7388514642833363569dbf3e2743064','2457507221f0c9298dae6aec1f00e5a8',-1539887617241052379,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',5206618385990,NULL);
INSERT INTO entry VALUES(212,NULL,'candidate','quarantine~50ee896d9ab8438050ad551ff45ef90e','adcfd272dd1af897033d1da8d8b2bbad',3111787567710279350,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',5211712677251,NULL);
INSERT INTO entry VALUES(221,NULL,'candidate','quarantine~0f26b90b05db996a6fee76f814533115','55659518c57135ccb6c79c60ec5c69fa',4532148286530702830,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',5213838639413,NULL);
INSERT INTO entry VALUES(230,NULL,'candidate','quarantine~ceab2df92b9277dfbe747da43c089d53','5ce49d1b5b5e13f3f839e0deedd1abb4',-5687672170720736851,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',5215796366678,NULL);
INSERT INTO entry VALUES(239,NULL,'candidate','quarantine~d2ba1bd275de3e95a5698b7a179498ca','6920414ca570d0d20e9c169dd4bd9afe',-8566776581987848369,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',5217421064273,NULL);
INSERT INTO entry VALUES(248,NULL,'candidate','quarantine~bfce94d33e7524d6e61c800eff087229','08bdc606d8bbedb81b529128594c9a4d',-5079348616917184815,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',5218008126911,NULL);
INSERT INTO entry VALUES(257,NULL,'candidate','quarantine~4c2e3c4ceebd3d1ee33d3feab0100a52','94854e2bd2a86c60357e5a7695532f8a',2697699633347862421,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',5218576717107,NULL);
INSERT INTO entry VALUES(266,NULL,'candidate','quarantine~bea40301667e7da23d524dcb00422453','99537dcf76d6f3246bec927cd6c3993f',7197355554415742549,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',5219982697158,NULL);
INSERT INTO entry VALUES(275,NULL,'candidate','quarantine~cee319026bea92f180893f1ded663439','047057996aac0a31062822ccd954c0b7',6262360449283466990,'{"replica":"it has crashed several times in a row","priority":0}','an earlier boot',5221304753278,NULL);
INSERT INTO entry VALUES(292,NULL,'candidate','starts~e16838bdcfc2fcf2','4c666246413eeb70164ea55553e15f99',-136336313016776855,'{"replica":"web-3","priority":0}','an earlier boot',6964520329506,NULL);
INSERT INTO entry VALUES(295,132,'lease','journals/shard/0','',4537883625824012234,'{"v":1,"fence":19,"owner":{"holder":{"replica":"web-3","attempt":"d66d6ab3362fdd62f162618cc8011b1e","since":5164828,"crash_witness":true}},"predecessor":{"released":{"fence":18,"replica":"web-3"}},"spent":["fe20207c7ace01524900ca751a2ec326","05b035ee7b01488a9e9e01006c6657ec"]}','an earlier boot',5224828876269,'be7e3a5f0fe469e746dee03c76cb69de.10109989');
INSERT INTO entry VALUES(296,133,'lease','journals/shard/1','',-6550670688679568405,'{"v":1,"fence":19,"owner":{"holder":{"replica":"web-3","attempt":"9e244b51fdba68743401b83c19b54713","since":5164833,"crash_witness":true}},"predecessor":{"released":{"fence":18,"replica":"web-3"}},"spent":["767153dcdc346c223bc7c8c6ea718037","266adf34f3885182d464c9668599bbe4"]}','an earlier boot',5224833990416,'be7e3a5f0fe469e746dee03c76cb69de.10109989');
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
INSERT INTO leasehold_entity_layout VALUES(1,'1FD4E527B6BB66E9BE012142B0CFE3A1');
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
INSERT INTO leasehold_entity_receipt VALUES('2ad854ecf51bbfef-000000000000','cart','eve','1 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('e98942b112146758-000000000000','cart','ada','2 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('e98942b112146758-000000000001','cart','{ö}''%','1 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('e98942b112146758-000000000003','cart','due','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('e98942b112146758-000000000004','cart','later','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('06f84a36fe9f33b0-000000000000','inbox','ada','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('598cba6b3dd6cc59-000000000000','inbox','ada','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('598cba6b3dd6cc59-000000000001','inbox','ada','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('598cba6b3dd6cc59-000000000002','inbox','{ö}''%','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('598cba6b3dd6cc59-000000000003','inbox','due','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('598cba6b3dd6cc59-000000000004','inbox','later','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('598cba6b3dd6cc59-000000000005','inbox','hanging','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('598cba6b3dd6cc59-000000000006','inbox','failing','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('598cba6b3dd6cc59-000000000007','inbox','result','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('first','tally','kept',replace(replace('1 		 \n\n\n\n\r  \r	\r	\n','\r',char(13)),'\n',char(10)),32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('first','tally','gone',replace(replace('1 		 \n\n\n\n\r  \r	\r	\n','\r',char(13)),'\n',char(10)),32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('f0b03ec632420241-000000000000','guest','rolled-back','"{\"credit\":0,\"consent\":null,\"visits\":[]}" ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('e8ab931656b702b1-000000000000','guest','rolled-back','"{\"points\":0,\"visits\":[{\"id\":1}]}" ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('173a129995462a4d-000000000001','journal','packed','1 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('173a129995462a4d-000000000002','journal','packed','2 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('173a129995462a4d-000000000003','journal','packed','3 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('173a129995462a4d-000000000004','journal','packed','4 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('173a129995462a4d-000000000005','journal','packed','5 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('173a129995462a4d-000000000006','journal','packed','6 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('173a129995462a4d-000000000007','journal','packed','7 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('173a129995462a4d-000000000008','journal','packed','8 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('173a129995462a4d-000000000009','journal','ada','1 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('173a129995462a4d-00000000000a','journal','{ö}''%','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('173a129995462a4d-00000000000b','journal','ada','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('173a129995462a4d-00000000000c','journal','ada','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('173a129995462a4d-00000000000d','journal','ada','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('173a129995462a4d-00000000000e','journal','erased','',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('173a129995462a4d-00000000000f','journal','erased','',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('173a129995462a4d-000000000010','journal','erased','',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('173a129995462a4d-000000000011','journal','erased','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('173a129995462a4d-000000000012','journal','erased','1 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('79fb8cabec309b96-000000000000','journal','crashing-dead','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('f5d62d5c284b9fa9-000000000000','journal','crashing-alarm','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('6aaffadd29e9d632-000000000000','journal','crashing-timer','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('10829b496d632ef6-000000000000','journal','expired','1 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('10829b496d632ef6-000000000001','journal','expired','2 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('10829b496d632ef6-000000000002','journal','expired','3 ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('ac099a1ab6cd49ba-000000000000','journal','hanging','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('ac099a1ab6cd49ba-000000000001','journal','failing','null ',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('failing-since','journal','failing','1798766525208',32503680000000);
INSERT INTO leasehold_entity_receipt VALUES('alarm-28e384a623ba3847550cb229bc2ff5a9','journal','failing','"no \"ink\" ä"',32503680000000);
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
INSERT INTO leasehold_entity_owner VALUES('cart','carts/shard/0',2,'37963ff764087558e396bb4f5aec99d6',8);
INSERT INTO leasehold_entity_owner VALUES('cart','carts/shard/1',2,'37963ff764087558e396bb4f5aec99d6',7);
INSERT INTO leasehold_entity_owner VALUES('checkpoint','consumer',2,'37963ff764087558e396bb4f5aec99d6',11);
INSERT INTO leasehold_entity_owner VALUES('checkpoint','feeder	left',3,'5a7fb7efe1e8273ab79a12c473e3a7ce',9);
INSERT INTO leasehold_entity_owner VALUES('checkpoint','feeder	rïght',2,'abb8dc10485d0d7590e8d011e6e66aaa',13);
INSERT INTO leasehold_entity_owner VALUES('checkpoint','rolled-back',2,'337cf4031148b653c465fc3ea040b7fd',6);
INSERT INTO leasehold_entity_owner VALUES('checkpoint','tallies-bonus	leasehold.send_to_all',1,'a92ef089b5c8c78b3df542a8a8a38336',4);
INSERT INTO leasehold_entity_owner VALUES('checkpoint','tallies-import	leasehold.send_to_many',1,'a92ef089b5c8c78b3df542a8a8a38336',8);
INSERT INTO leasehold_entity_owner VALUES('guest','guests/shard/0',2,'337cf4031148b653c465fc3ea040b7fd',3);
INSERT INTO leasehold_entity_owner VALUES('inbox','inboxes/shard/0',2,'5a7fb7efe1e8273ab79a12c473e3a7ce',18);
INSERT INTO leasehold_entity_owner VALUES('inbox','inboxes/shard/1',2,'5a7fb7efe1e8273ab79a12c473e3a7ce',11);
INSERT INTO leasehold_entity_owner VALUES('journal','journals/shard/0',19,'3ccfeb7bd50af361787f4b77a3301ab2',7);
INSERT INTO leasehold_entity_owner VALUES('journal','journals/shard/1',19,'3ccfeb7bd50af361787f4b77a3301ab2',4);
INSERT INTO leasehold_entity_owner VALUES('tally','tallies-4/shard/0',1,'f837a2469509eadbbdb5772a6afa5350',9);
INSERT INTO leasehold_entity_owner VALUES('tally','tallies-4/shard/1',1,'f837a2469509eadbbdb5772a6afa5350',6);
INSERT INTO leasehold_entity_owner VALUES('tally','tallies-4/shard/2',1,'f837a2469509eadbbdb5772a6afa5350',7);
INSERT INTO leasehold_entity_owner VALUES('tally','tallies-4/shard/3',1,'f837a2469509eadbbdb5772a6afa5350',8);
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
INSERT INTO leasehold_entity_lease_store VALUES('cart','','ac700e19a28779f375c3c662946ae4db','sqlite:app.db','10012952',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('checkpoint','consumer','ac700e19a28779f375c3c662946ae4db','sqlite:app.db','10012952',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('checkpoint','feeder','ac700e19a28779f375c3c662946ae4db','sqlite:app.db','10012952',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('checkpoint','rolled-back','ac700e19a28779f375c3c662946ae4db','sqlite:app.db','10012952',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('checkpoint','tallies-bonus','ac700e19a28779f375c3c662946ae4db','sqlite:app.db','10012952',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('checkpoint','tallies-import','ac700e19a28779f375c3c662946ae4db','sqlite:app.db','10012952',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('guest','','ac700e19a28779f375c3c662946ae4db','sqlite:app.db','10012952',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('inbox','','ac700e19a28779f375c3c662946ae4db','sqlite:app.db','10012952',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('journal','','ac700e19a28779f375c3c662946ae4db','sqlite:app.db','10012952',0,0);
INSERT INTO leasehold_entity_lease_store VALUES('tally','','ac700e19a28779f375c3c662946ae4db','sqlite:app.db','10012952',0,0);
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
INSERT INTO leasehold_entity_message VALUES(1,'inbox','dead',2544,NULL,NULL,NULL,'inbox','ada',1,'{"Note":{"text":"refused","by":"web-1"}}',NULL,1,1798766491975,NULL,1,'not "here" ä',1798766491991);
INSERT INTO leasehold_entity_message VALUES(4,'inbox','blocked',2922,NULL,NULL,NULL,'inbox','ada',1,'{"Note":{"text":"refused","by":"web-2"}}',NULL,1,1798766492568,1577836800000,1,'not "here" ä',1798766492578);
INSERT INTO leasehold_entity_message VALUES(5,'inbox','blocked',2922,NULL,NULL,NULL,'inbox','ada',1,'{"Note":{"text":"\"mïlk\"\\","by":"web-2"}}',NULL,1,1798766492578,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(6,'inbox','blocked',2922,NULL,NULL,NULL,'checkpoint','feeder	left',1,'{"Note":{"text":"left-2","by":"web-2"}}',NULL,0,1798766492592,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(7,'inbox','blocked',2922,NULL,NULL,NULL,'inbox','{ö}''%',1,'{"Note":{"text":"second","by":"web-2"}}',NULL,1,1798766492604,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(8,'inbox','due',437,'rings',NULL,NULL,'inbox','due',1,'{"Note":{"text":"rings","by":"web-2"}}',NULL,1,1798766492611,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(9,'inbox','later',1050,'waits',NULL,NULL,'inbox','later',1,'{"Note":{"text":"waits","by":"web-2"}}',NULL,1,1798766492621,32503680000000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(10,'inbox','hanging',620,'hanging','work','41f9f5b7a0f2c3af58f946aa341f6d5e','inbox','hanging',1,'{"text":"hanging","by":"web-2"}',NULL,1,1798766492625,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(11,'inbox','failing',3918,'failing','work','2d062ad43ef3f6aacd948c5698444c28','inbox','failing',1,'{"text":"failing","by":"web-2"}',NULL,1,1798766492633,1577836800000,1,'not now',1798766492643);
INSERT INTO leasehold_entity_message VALUES(12,'inbox','result',2572,'refused',NULL,'0ca226f60b55e126318a5355de2ca3b9','inbox','result',1,'{"Note":{"text":"refused","by":"web-2"}}',NULL,1,1798766492642,1577836800000,1,'not "here" ä',1798766492657);
INSERT INTO leasehold_entity_message VALUES(13,'inbox','blocked',2922,NULL,NULL,NULL,NULL,NULL,NULL,'{"Note":{"text":"sql","by":"ops"}}',NULL,0,1798766493786,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(14,'inbox','{ö}''%',1117,NULL,NULL,NULL,NULL,NULL,NULL,'{"Note":{"text":"sql","by":"ops"}}',NULL,0,1798766493836,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(15,'tally','gone',1668,NULL,NULL,NULL,'checkpoint','tallies-bonus	leasehold.send_to_all',1,'{"Add":[100,null]}',NULL,0,1798766497393,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(16,'tally','kept',1874,NULL,NULL,NULL,'checkpoint','tallies-bonus	leasehold.send_to_all',1,'{"Add":[100,null]}',NULL,0,1798766497393,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(17,'tally','imported',2679,NULL,NULL,NULL,'checkpoint','tallies-import	leasehold.send_to_many',1,'{"Add":[1,null]}',NULL,0,1798766497460,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(18,'tally','imported',2679,NULL,NULL,NULL,'checkpoint','tallies-import	leasehold.send_to_many',1,'{"Add":[2,null]}',NULL,0,1798766497466,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(22,'journal','crashing-dead',3525,'',NULL,NULL,'journal','crashing-dead',0,'"the alarm: its process has ended 4 times while its code ran, as by an abort, a stack overflow or a lack of memory"',NULL,0,1798766508788,NULL,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(23,'journal','crashing-timer',3479,'never',NULL,NULL,'journal','crashing-timer',1,'{"Add":["never",null]}',NULL,1,1798766517438,1577836800000,0,NULL,NULL);
INSERT INTO leasehold_entity_message VALUES(24,'journal','hanging',620,'late','announce','d0bd52a11f51eb2f4ae8c1db9f770b90','journal','hanging',1,'"late"',NULL,1,1798766524532,1577836800000,0,NULL,NULL);
CREATE TABLE leasehold_entity_suspect (
  kind          TEXT,
  work          TEXT,             -- the id of its row, or for an alarm a hash of its key
  crashes       INTEGER NOT NULL, -- those while its own code ran
  interruptions INTEGER NOT NULL, -- all crashes during its runs
  marked_at     INTEGER NOT NULL,
  PRIMARY KEY (kind, work)
) STRICT, WITHOUT ROWID;
INSERT INTO leasehold_entity_suspect VALUES('journal','23',4,4,1798766521802);
INSERT INTO leasehold_entity_suspect VALUES('journal','alarm c0768d8036301b17e0be1b63fbdc4309',4,4,1798766516845);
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
INSERT INTO leasehold_entity_history VALUES(1,1798766500029,4920830500029,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-1"]');
INSERT INTO leasehold_entity_history VALUES(2,1798766500029,4920830500029,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-2"]');
INSERT INTO leasehold_entity_history VALUES(3,1798766500029,4920830500029,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-3"]');
INSERT INTO leasehold_entity_history VALUES(4,1798766500029,4920830500029,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-4"]');
INSERT INTO leasehold_entity_history VALUES(5,1798766500029,4920830500029,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-5"]');
INSERT INTO leasehold_entity_history VALUES(6,1798766500029,4920830500029,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-6"]');
INSERT INTO leasehold_entity_history VALUES(7,1798766500029,4920830500029,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-7"]');
INSERT INTO leasehold_entity_history VALUES(8,1798766500029,4920830500029,7,'journal','packed','call','Add',NULL,NULL,NULL,'["n-8"]');
INSERT INTO leasehold_entity_history VALUES(1,1798766500042,4920830500042,15,'journal','ada','call','Add',NULL,NULL,NULL,'["\"mïlk\"\\"]');
INSERT INTO leasehold_entity_history VALUES(1,1798766500045,4920830500045,0,'journal','{ö}''%','call','Send',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(2,1798766500050,4920830500050,10,'journal','ada','message','Add','journal','{ö}''%',NULL,'["letter"]');
INSERT INTO leasehold_entity_history VALUES(3,1798766500141,4920830500141,0,'journal','ada','call','Timer',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(4,1798766500145,4920830500145,9,'journal','ada','timer','Add','journal','ada',NULL,'["rings"]');
INSERT INTO leasehold_entity_history VALUES(5,1798766500265,4920830500265,0,'journal','ada','call','Start',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(6,1798766500278,4920830500278,8,'journal','ada','result','Add','journal','ada',NULL,'["done"]');
INSERT INTO leasehold_entity_history VALUES(7,1798766500393,4920830500393,0,'journal','ada','call','Alarm',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(8,1798766500728,4920830500728,15,'journal','ada','alarm',NULL,NULL,NULL,NULL,'["ding","dong"]');
INSERT INTO leasehold_entity_history VALUES(1,1798766500755,4920830500755,10,'journal','erased','call','Add',NULL,NULL,NULL,'["secret"]');
INSERT INTO leasehold_entity_history VALUES(2,1798766500761,4920830500761,10,'journal','erased','call','Add',NULL,NULL,NULL,'["secret"]');
INSERT INTO leasehold_entity_history VALUES(3,1798766500769,0,0,'journal','erased','erasure',NULL,NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(4,1798766500778,4920830500778,7,'journal','erased','call','Add',NULL,NULL,NULL,'["new"]');
INSERT INTO leasehold_entity_history VALUES(1,1798766501264,4920830501264,0,'journal','crashing-dead','call','Alarm',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(1,1798766509382,4920830509382,0,'journal','crashing-alarm','call','Alarm',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(1,1798766517438,4920830517438,0,'journal','crashing-timer','call','Timer',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(4,1798766524532,4920830524532,0,'journal','hanging','call','Start',NULL,NULL,NULL,NULL);
INSERT INTO leasehold_entity_history VALUES(4,1798766524540,4920830524540,0,'journal','failing','call','Alarm',NULL,NULL,NULL,NULL);
CREATE TABLE leasehold_entity_history_floor (id INTEGER PRIMARY KEY, sequence INTEGER NOT NULL) STRICT;
INSERT INTO leasehold_entity_history_floor VALUES(1,3);
CREATE TABLE leasehold_entity_task_run (
  kind    TEXT,
  replica TEXT,
  runs    TEXT NOT NULL, -- as JSON, for each its id, its failures, and for how many milliseconds it has run
  seen_at INTEGER NOT NULL,
  PRIMARY KEY (kind, replica)
) STRICT, WITHOUT ROWID;
INSERT INTO leasehold_entity_task_run VALUES('journal','web-3','[[24,0,1667]]',1798766526208);
CREATE TABLE leasehold_entity_revision (revision INTEGER NOT NULL) STRICT;
INSERT INTO leasehold_entity_revision VALUES(2);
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
