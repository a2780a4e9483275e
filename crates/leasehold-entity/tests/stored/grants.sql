-- The documented rights of a replica that keeps its leases and its entities in one database.
GRANT USAGE ON SCHEMA leasehold, leasehold_entity TO app;
GRANT SELECT ON leasehold.layout TO app;
GRANT SELECT, INSERT, UPDATE, DELETE ON leasehold.entry TO app;
GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA leasehold_entity TO app;
