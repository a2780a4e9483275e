PRAGMA foreign_keys=OFF;
BEGIN TRANSACTION;
CREATE TABLE leasehold_progress (
  consumer   TEXT NOT NULL,
  source     TEXT NOT NULL,
  position   TEXT NOT NULL DEFAULT '?',
  skip_to    TEXT,
  cause      TEXT,
  error      TEXT,
  failed_on  TEXT,
  batch_id   TEXT,
  written_at TEXT NOT NULL DEFAULT CURRENT_TIMESTAMP,
  PRIMARY KEY (consumer, source)
);
INSERT INTO leasehold_progress VALUES('totals','topic:orders:0/2','8@1799496537195000',NULL,NULL,NULL,NULL,'fccb34e0-1','2027-01-09 12:09:01');
INSERT INTO leasehold_progress VALUES('totals','topic:orders:1/2','8@1799496537195000',NULL,NULL,NULL,NULL,'dbdd2ddf-1','2027-01-09 12:09:01');
INSERT INTO leasehold_progress VALUES('stalled','topic:orders:0/1','5@1799496537098000','6@1799496537114000','record','the next record fails: "6" is refüsed; mend the cause, or, if the record itself is bad, drop it with `leasehold feed skip`','web-1','2a50e78b-7','2027-01-09 12:09:09');
INSERT INTO leasehold_progress VALUES('relay:hooks','topic:orders:0/1','8@1799496537195000',NULL,NULL,NULL,NULL,'cd0f6c5c-1','2027-01-09 12:09:13');
INSERT INTO leasehold_progress VALUES('split','topic:orders:0/1','split',NULL,NULL,NULL,NULL,NULL,'2027-01-09 12:09:14');
INSERT INTO leasehold_progress VALUES('split','topic:orders:0/4','8@1799496537195000',NULL,NULL,NULL,NULL,NULL,'2027-01-09 12:09:14');
INSERT INTO leasehold_progress VALUES('split','topic:orders:1/4','8@1799496537195000',NULL,NULL,NULL,NULL,NULL,'2027-01-09 12:09:14');
INSERT INTO leasehold_progress VALUES('split','topic:orders:2/4','8@1799496537195000',NULL,NULL,NULL,NULL,NULL,'2027-01-09 12:09:14');
INSERT INTO leasehold_progress VALUES('split','topic:orders:3/4','8@1799496537195000',NULL,NULL,NULL,NULL,NULL,'2027-01-09 12:09:14');
INSERT INTO leasehold_progress VALUES('paused','topic:orders:0/1','~paused 8@1799496537195000',NULL,NULL,NULL,NULL,'3bb94750-1','2027-01-09 12:09:14');
INSERT INTO leasehold_progress VALUES('renamed','topic:orders:0/1','8@1799496537195000',NULL,NULL,NULL,NULL,'b65aaafe-1','2027-01-09 12:09:15');
INSERT INTO leasehold_progress VALUES('skipped','topic:orders:0/1','6@1799496537114000',NULL,NULL,NULL,NULL,'fcd03949-7','2027-01-09 12:09:16');
INSERT INTO leasehold_progress VALUES('relay:mail','topic:orders:0/1','~paused 8',NULL,NULL,NULL,NULL,NULL,'2027-01-09 12:09:17');
INSERT INTO leasehold_progress VALUES('late','topic:orders:0/1','0','4','gap','the records 1 to 4 of the topic were trimmed; if this is the right feed, accept the loss with `leasehold feed skip`','web-1',NULL,'2027-01-09 12:09:22');
INSERT INTO leasehold_progress VALUES('next','topic:orders:0/1','12',NULL,NULL,NULL,NULL,NULL,'2027-01-09 12:09:24');
INSERT INTO leasehold_progress VALUES('relay:down','topic:mails:0/1','1@1799496565141000',NULL,NULL,NULL,NULL,'54fd731a-1','2027-01-09 12:09:25');
CREATE TABLE leasehold_record (
  topic  TEXT NOT NULL,
  number INTEGER NOT NULL,
  stamp  INTEGER NOT NULL,
  hash   INTEGER NOT NULL,
  id     TEXT NOT NULL,
  key    TEXT NOT NULL,
  trace  TEXT,
  value  TEXT NOT NULL,
  PRIMARY KEY (topic, number)
);
INSERT INTO leasehold_record VALUES('orders',5,1799496537098000,-9100024591961372966,'b759a2a7-3c7b-4e4a-9315-ddc3cab1a34a','bob',NULL,'5');
INSERT INTO leasehold_record VALUES('orders',6,1799496537114000,2833530003491422117,'14033e00-cb82-4326-a54e-6d63d3a0a9c8','zoë',NULL,'6');
INSERT INTO leasehold_record VALUES('orders',7,1799496537131000,-2039914840885289964,'062f3291-2568-4555-a498-007d915355da','',NULL,'7');
INSERT INTO leasehold_record VALUES('orders',8,1799496537195000,5301121648421453870,'0503f597-9dee-40eb-8d9b-48cc00c55ca5','ann',NULL,'8');
INSERT INTO leasehold_record VALUES('orders',9,1799496563581000,-9100024591961372966,'9cda5591-b553-430a-b35f-a913613c794a','bob',NULL,'9');
INSERT INTO leasehold_record VALUES('orders',10,1799496563611000,2833530003491422117,'699a26fc-e92c-42d8-9020-4333cad6dcdc','zoë',NULL,'10');
INSERT INTO leasehold_record VALUES('orders',11,1799496563643000,-2039914840885289964,'4a88ffe3-1aaf-4959-981e-a68bebaa7900','',NULL,'11');
INSERT INTO leasehold_record VALUES('orders',12,1799496563657000,5301121648421453870,'f2b590cf-f7f3-46bc-a859-6e2a94910893','ann',NULL,'12');
INSERT INTO leasehold_record VALUES('orders',13,1799496564457000,-9100024591961372966,'97b2421a-66d6-4277-b109-1722569e9c07','bob',NULL,'13');
INSERT INTO leasehold_record VALUES('orders',14,1799496564491000,2833530003491422117,'94798e4b-b51e-4e70-a2ae-bb6c190c414c','zoë',NULL,'14');
INSERT INTO leasehold_record VALUES('orders',15,1799496564497000,-2039914840885289964,'4a1f4359-0114-46c0-9aaf-5373e0d8f634','',NULL,'15');
INSERT INTO leasehold_record VALUES('orders',16,1799496564500000,5301121648421453870,'387ab98a-2a22-4cb0-9b07-8f7167943550','ann',NULL,'16');
INSERT INTO leasehold_record VALUES('unread',1,1799496564718000,-9100024591961372966,'294a3b9a-3173-4940-97d3-395939dbc0c3','bob',NULL,'1');
INSERT INTO leasehold_record VALUES('unread',2,1799496564775000,2833530003491422117,'9acb80c3-db84-4da3-be64-20e32e6e4ac2','zoë',NULL,'2');
INSERT INTO leasehold_record VALUES('unread',3,1799496564810000,-2039914840885289964,'c6820177-d427-4bb8-bc47-d2a8e5c6c2c1','',NULL,'3');
INSERT INTO leasehold_record VALUES('unread',4,1799496564824000,5301121648421453870,'280d9422-af68-47ff-bb94-3cf6507d4b4a','ann',NULL,'4');
INSERT INTO leasehold_record VALUES('mails',1,1799496565141000,-9100024591961372966,'4738a478-ad77-47f0-9eb7-9087f9e998fa','bob',NULL,'1');
INSERT INTO leasehold_record VALUES('unread',5,1799496566012000,-9100024591961372966,'5cea12a4-8bd9-4cfa-adef-8aaca021a2b4','bob',NULL,'5');
CREATE TABLE leasehold_subscription (
  topic    TEXT NOT NULL,
  consumer TEXT NOT NULL,
  shards   INTEGER NOT NULL,
  PRIMARY KEY (topic, consumer)
);
INSERT INTO leasehold_subscription VALUES('orders','totals',2);
INSERT INTO leasehold_subscription VALUES('orders','paused',1);
INSERT INTO leasehold_subscription VALUES('orders','stalled',1);
INSERT INTO leasehold_subscription VALUES('orders','skipped',1);
INSERT INTO leasehold_subscription VALUES('orders','relay:hooks',1);
INSERT INTO leasehold_subscription VALUES('orders','split',4);
INSERT INTO leasehold_subscription VALUES('orders','renamed',1);
INSERT INTO leasehold_subscription VALUES('orders','relay:mail',1);
INSERT INTO leasehold_subscription VALUES('orders','late',1);
INSERT INTO leasehold_subscription VALUES('orders','next',1);
INSERT INTO leasehold_subscription VALUES('mails','relay:down',1);
CREATE TABLE leasehold_delivery (
  topic    TEXT NOT NULL,
  consumer TEXT NOT NULL,
  key      TEXT NOT NULL,
  number   INTEGER NOT NULL,
  stamp    INTEGER NOT NULL,
  id       TEXT NOT NULL,
  due      INTEGER,
  failures INTEGER NOT NULL DEFAULT 0,
  error    TEXT,
  trace    TEXT,
  value    TEXT NOT NULL,
  PRIMARY KEY (topic, consumer, key, number)
);
INSERT INTO leasehold_delivery VALUES('orders','relay:hooks','bob',1,1799496536938000,'56fc3b72-954d-40e9-96f0-d5f1faba0b0b',32503680000000000,1,'"1" is refüsed',NULL,'1');
INSERT INTO leasehold_delivery VALUES('orders','relay:hooks','bob',5,1799496537098000,'b759a2a7-3c7b-4e4a-9315-ddc3cab1a34a',NULL,0,NULL,NULL,'5');
INSERT INTO leasehold_delivery VALUES('orders','relay:hooks','zoë',6,1799496537114000,'14033e00-cb82-4326-a54e-6d63d3a0a9c8',1577836800000000,0,NULL,NULL,'6');
INSERT INTO leasehold_delivery VALUES('mails','relay:down','bob',1,1799496565141000,'4738a478-ad77-47f0-9eb7-9087f9e998fa',32503680000000000,1,'"1" is refüsed',NULL,'1');
CREATE TABLE leasehold_failing_relay (
  topic    TEXT NOT NULL,
  consumer TEXT NOT NULL,
  since    INTEGER NOT NULL,
  PRIMARY KEY (topic, consumer)
);
INSERT INTO leasehold_failing_relay VALUES('mails','relay:down',1799496565617000);
CREATE TABLE leasehold_fence_mark (
  resource TEXT NOT NULL,
  lease    TEXT NOT NULL,
  -- The highest accepted token. It never decreases.
  fence    INTEGER NOT NULL,
  PRIMARY KEY (resource, lease)
) WITHOUT ROWID;
INSERT INTO leasehold_fence_mark VALUES('former','topic/orders/former/1/shard/0',1);
INSERT INTO leasehold_fence_mark VALUES('gone','topic/orders/gone/1/shard/0',1);
INSERT INTO leasehold_fence_mark VALUES('late','topic/orders/late/1/shard/0',1);
INSERT INTO leasehold_fence_mark VALUES('paused','topic/orders/paused/1/shard/0',1);
INSERT INTO leasehold_fence_mark VALUES('relay:down','down',1);
INSERT INTO leasehold_fence_mark VALUES('relay:hooks','hooks',1);
INSERT INTO leasehold_fence_mark VALUES('skipped','topic/orders/skipped/1/shard/0',1);
INSERT INTO leasehold_fence_mark VALUES('split','topic/orders/split/1/shard/0',1);
INSERT INTO leasehold_fence_mark VALUES('stalled','topic/orders/stalled/1/shard/0',1);
INSERT INTO leasehold_fence_mark VALUES('totals','topic/orders/totals/2/shard/0',1);
INSERT INTO leasehold_fence_mark VALUES('totals','topic/orders/totals/2/shard/1',1);
CREATE TABLE leasehold_progress_skip (
  id            INTEGER PRIMARY KEY,
  consumer      TEXT NOT NULL,
  source        TEXT NOT NULL,
  from_position TEXT NOT NULL,
  to_position   TEXT NOT NULL,
  cause         TEXT NOT NULL,
  error         TEXT NOT NULL,
  skipped_by    TEXT NOT NULL,
  skipped_at    INTEGER NOT NULL
);
INSERT INTO leasehold_progress_skip VALUES(1,'skipped','topic:orders:0/1','5@1799496537098000','6@1799496537114000','record','the next record fails: "6" is refüsed; mend the cause, or, if the record itself is bad, drop it with `leasehold feed skip`','ops',1799496556094433);
INSERT INTO leasehold_progress_skip VALUES(2,'relay:hooks','topic:orders:0/1','','bf34c850-2862-4793-b0d7-02427da91104','call','"2" is refüsed','ops',1799496556363217);
CREATE INDEX leasehold_delivery_due
  ON leasehold_delivery (topic, consumer, min(failures, 1), due, number) WHERE due IS NOT NULL;
CREATE VIEW leasehold_parked AS
SELECT topic, substr(consumer, length('relay:') + 1) AS relay, key, id,
  datetime(stamp / 1000000, 'unixepoch') AS added_at, failures, datetime(due / 1000000, 'unixepoch') AS due, error,
  (SELECT count(*) FROM (SELECT 1 FROM leasehold_delivery q
    WHERE q.topic = d.topic AND q.consumer = d.consumer AND q.key = d.key LIMIT 10000)) AS waiting
FROM leasehold_delivery d WHERE d.due IS NOT NULL AND failures > 0;
COMMIT;
