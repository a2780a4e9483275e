PRAGMA application_id = 1281712499; PRAGMA user_version = 1;
PRAGMA foreign_keys=OFF;
BEGIN TRANSACTION;
CREATE TABLE lease (
  name        TEXT    NOT NULL PRIMARY KEY,
  counter     INTEGER NOT NULL, -- the highest fence issued; while somebody holds the lease, his fence
  turn        INTEGER NOT NULL, -- grows with each change of hands, so that watchers read only what is new

  -- The present term; all NULL while there is none.
  replica     TEXT,
  attempt     BLOB,             -- 16 bytes
  boot        TEXT,
  since       INTEGER,
  until       INTEGER,          -- the only column that a renewal touches
  trace       TEXT,             -- may be NULL in a term too
  witness     TEXT,             -- the file whose lock falls with the holder's process; may be NULL in a term too

  -- For whom the vacancy is kept; all NULL if for nobody.
  heir        TEXT,
  heir_boot   TEXT,
  heir_until  INTEGER,

  -- How the term before ended; all NULL if there was none.
  fate        TEXT,             -- released, handed-off, expired, crashed, forced
  past_fence  INTEGER,
  past_replica TEXT,
  past_attempt BLOB,            -- 16 bytes: the attempt is spent, and never granted again
  older_attempt BLOB,           -- the same of the term before that one; NULL if there was none
  past_trace  TEXT,
  forced_by   TEXT,             -- with fate 'forced' only
  forced_why  TEXT
) STRICT;
INSERT INTO lease VALUES('noted {ä}%',2,4,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,'released',2,'web-2',X'349ea7810d37adf42d4060ba798e620c',X'48a69f963dfeea69fcdf20431467a61b',NULL,NULL,NULL);
INSERT INTO lease VALUES('forced',1,6,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,'forced',1,'web-1',X'34fd9edcc5f1c857ce20e442ad6e3f2e',NULL,NULL,'ops','is "stuck" = 100%');
INSERT INTO lease VALUES('expired',2,9,'web-2',X'59ae53b9c9875f89e7b6255ce06a3b8f','an earlier boot',3372150882238,3375150882238,NULL,NULL,NULL,NULL,NULL,'released',1,'web-1',X'2168cf4fc6da17168e663de4d847552a',NULL,NULL,NULL,NULL);
CREATE TABLE note (
  lease       TEXT    NOT NULL PRIMARY KEY,
  written_under INTEGER NOT NULL,
  given_to    INTEGER,          -- the fence of the term that got it; NULL until one has
  bytes       BLOB    NOT NULL
) STRICT;
INSERT INTO note VALUES('noted {ä}%',2,NULL,X'610d0a00c3a40a');
INSERT INTO note VALUES('expired',1,2,X'610d0a00c3a40a');
CREATE TABLE candidate (
  joined      INTEGER NOT NULL PRIMARY KEY AUTOINCREMENT,
  lease       TEXT    NOT NULL,
  id          BLOB    NOT NULL, -- 16 bytes
  replica     TEXT    NOT NULL,
  priority    INTEGER NOT NULL,
  boot        TEXT    NOT NULL,
  until       INTEGER NOT NULL,
  UNIQUE (lease, id)
) STRICT;
CREATE TABLE letter (
  number      INTEGER NOT NULL PRIMARY KEY AUTOINCREMENT,
  inbox       TEXT    NOT NULL,
  sender      TEXT    NOT NULL,
  lease       TEXT    NOT NULL,
  kind        TEXT    NOT NULL,
  body        BLOB    NOT NULL,
  trace       TEXT,
  boot        TEXT    NOT NULL,
  posted      INTEGER NOT NULL
) STRICT;
CREATE TABLE gate (
  number      INTEGER NOT NULL PRIMARY KEY AUTOINCREMENT,
  resource    TEXT    NOT NULL,
  lease       TEXT    NOT NULL,
  highest     INTEGER,          -- NULL until a fence was admitted
  UNIQUE (resource, lease)
) STRICT;
INSERT INTO gate VALUES(1,'disk:{ö}','noted {ä}%',2);
DELETE FROM sqlite_sequence;
INSERT INTO sqlite_sequence VALUES('gate',1);
CREATE INDEX lease_by_turn ON lease (turn);
CREATE INDEX lease_by_witness ON lease (witness) WHERE witness IS NOT NULL;
CREATE INDEX letter_by_inbox ON letter (inbox, number);
COMMIT;
