-- The tables of leasehold's entities and checkpoints, layout 1, revision @revision@. This is one statement, and it may be repeated.
--
-- A role that does not own the schema needs:
--   GRANT USAGE ON SCHEMA @schema@ TO app;
--   GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA @schema@ TO app;
DO $install$
DECLARE
  path pg_catalog.text := pg_catalog.current_setting('search_path');
  patience pg_catalog.text := pg_catalog.current_setting('lock_timeout');
  is_new pg_catalog.bool := false;
  stored_revision pg_catalog.int4;
  -- leasehold logs the warnings that have this code.
  for_operator CONSTANT pg_catalog.text := '01LH0';
BEGIN
PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true);
PERFORM pg_advisory_xact_lock(hashtextextended('leasehold entities', 0));
-- Replicas go on at once, so a crash must not undo this.
PERFORM set_config('synchronous_commit', 'on', true) WHERE current_setting('synchronous_commit') = 'off';

<<first>>
BEGIN
EXIT first WHEN EXISTS (SELECT FROM pg_tables WHERE schemaname = '@name@' AND tablename = 'layout');
IF current_setting('server_encoding') NOT IN ('UTF8', 'SQL_ASCII') THEN
  RAISE 'entities need a database with the encoding UTF8, so that any text can be stored';
END IF;
BEGIN
  IF NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = '@name@') THEN
    CREATE SCHEMA @schema@;
  END IF;
  -- By the id, replicas notice that they were given different databases.
  CREATE TABLE @schema@.layout (version bigint NOT NULL, id text NOT NULL);
EXCEPTION WHEN duplicate_schema OR duplicate_table OR unique_violation THEN
  -- The snapshot of this transaction is older than the lock, whose last holder has made them.
  EXIT first;
END;
INSERT INTO @schema@.layout VALUES (1, gen_random_uuid());
is_new := true;
END first;

-- A dump of the schema alone, or a TRUNCATE, leaves no version. A restore that is under way has yet to make the primary keys, and brings
-- a row of its own. Installations whose snapshots do not show each other choose the same id.
IF NOT EXISTS (SELECT version FROM @schema@.layout) AND NOT row_security_active('@schema@.layout') AND NOT EXISTS (
  SELECT FROM unnest('{state,alarm,receipt,assignment,owner}'::text[]) name
    WHERE NOT EXISTS (SELECT FROM pg_index WHERE indrelid = to_regclass('@schema@.' || name) AND indisprimary))
THEN
  INSERT INTO @schema@.layout VALUES (1, concat('@schema@.layout'::regclass::oid, '-', extract(epoch FROM pg_postmaster_start_time())));
END IF;

-- This makes what is missing, all or nothing. Replicas of the last release work with it.
<<layout_1>>
BEGIN
EXIT layout_1 WHEN NOT EXISTS (SELECT FROM @schema@.layout WHERE version = 1);
IF has_function_privilege('pg_get_functiondef(oid)', 'EXECUTE') THEN
  stored_revision := @stored revision@;
ELSE
  stored_revision := @inferred revision@;
END IF;
-- The functions of a later revision serve this release too, but its replicas may need them as they are.
EXIT layout_1 WHEN NOT is_new AND stored_revision >= @revision@;
-- All releases make these. An empty table in place of a lost one would pass for entities without rows.
EXIT layout_1 WHEN NOT is_new AND EXISTS (
  SELECT FROM unnest('{state,alarm,receipt,assignment,owner}'::text[]) name WHERE to_regclass('@schema@.' || name) IS NULL);
-- Commits queue up while this waits for a backup, or for a transaction that has sent a message.
PERFORM set_config('lock_timeout', '2s', true);

@installer@
PERFORM set_config('lock_timeout', patience, true);
EXCEPTION WHEN duplicate_table OR duplicate_column OR duplicate_object OR unique_violation OR insufficient_privilege
  OR read_only_sql_transaction OR lock_not_available THEN
  IF is_new THEN
    RAISE;
  END IF;
  RAISE WARNING 'the tables of the entities were not upgraded: %', SQLERRM USING ERRCODE = for_operator;
END layout_1;

-- Without this index, an erasure reads all receipts. Commits wait while it is built, so that is left to you if there are many.
-- A concurrent build that has failed leaves an index that is of no use.
IF to_regclass('@schema@.receipt') IS NOT NULL
  AND NOT EXISTS (SELECT FROM pg_index WHERE indexrelid = to_regclass('@schema@.receipt_key') AND indisvalid) THEN
  BEGIN
    PERFORM set_config('lock_timeout', '2s', true);
    IF pg_relation_size('@schema@.receipt') > 64 * 1024 * 1024 THEN
      RAISE WARNING 'there are many receipts, so run this yourself: %', CASE WHEN to_regclass('@schema@.receipt_key') IS NULL
        THEN 'CREATE INDEX CONCURRENTLY receipt_key ON @schema@.receipt (key)' ELSE 'REINDEX INDEX CONCURRENTLY @schema@.receipt_key' END
        USING ERRCODE = for_operator;
    ELSIF to_regclass('@schema@.receipt_key') IS NULL THEN
      CREATE INDEX receipt_key ON @schema@.receipt (key);
    ELSE
      REINDEX INDEX @schema@.receipt_key;
    END IF;
    PERFORM set_config('lock_timeout', patience, true);
  EXCEPTION WHEN duplicate_table OR unique_violation OR insufficient_privilege OR read_only_sql_transaction OR lock_not_available THEN
    RAISE WARNING 'the receipts were not indexed by their keys: %', SQLERRM USING ERRCODE = for_operator;
  END;
END IF;

PERFORM set_config('search_path', path, true);
END $install$;
