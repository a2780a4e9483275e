-- What was added to layout 1 since release 0.1.4, which ignores it. This may be repeated.

-- The store of leases whose replicas use each kind, with an empty `lease`, and each checkpoint.
CREATE TABLE IF NOT EXISTS leasehold_entity_lease_store (
  kind         TEXT,
  lease        TEXT,
  id           TEXT NOT NULL,
  address      TEXT NOT NULL,
  instance     TEXT NOT NULL, -- tells this file from a copy
  is_contested INTEGER NOT NULL DEFAULT false,
  objections   INTEGER NOT NULL DEFAULT 0,
  PRIMARY KEY (kind, lease)
) STRICT, WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS leasehold_entity_lease_store_contested ON leasehold_entity_lease_store (id) WHERE is_contested;
