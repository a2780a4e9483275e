PRAGMA foreign_keys=OFF;
BEGIN TRANSACTION;
CREATE TABLE leasehold_fence_mark (
  resource TEXT NOT NULL,
  lease    TEXT NOT NULL,
  -- The highest accepted token. It never decreases.
  fence    INTEGER NOT NULL,
  PRIMARY KEY (resource, lease)
) WITHOUT ROWID;
INSERT INTO leasehold_fence_mark VALUES('orders','other',7);
CREATE TABLE leasehold_fence_floor (
  prefix TEXT NOT NULL PRIMARY KEY,
  fence  INTEGER NOT NULL
) WITHOUT ROWID;
INSERT INTO leasehold_fence_floor VALUES('order/',9);
CREATE TRIGGER leasehold_fence_floor_check AFTER INSERT ON leasehold_fence_mark
WHEN EXISTS (SELECT 1 FROM leasehold_fence_floor f WHERE substr(NEW.lease, 1, length(f.prefix)) = f.prefix AND NEW.fence < f.fence)
BEGIN
  SELECT RAISE(ABORT, 'stale fence: the marks of such leases were retired at a higher token');
END;
COMMIT;
