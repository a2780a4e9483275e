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
  -- The tables and functions that were there before.
  earlier pg_catalog.oid[];
  grant_statement pg_catalog.text;
BEGIN
PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true);
PERFORM pg_advisory_xact_lock(hashtextextended('leasehold entities', 0));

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

-- This makes what is missing, all or nothing. Replicas of earlier releases work with it.
<<layout_1>>
BEGIN
EXIT layout_1 WHEN NOT EXISTS (SELECT FROM @schema@.layout WHERE version = 1);
-- A first installation needs no right to read the text of a function.
IF NOT is_new THEN
  -- The functions of a later revision serve this release too, but its replicas may need them as they are.
  EXIT layout_1 WHEN @stored revision@ >= @revision@;
END IF;
-- All releases make these. An empty table in place of a lost one would pass for entities without rows.
EXIT layout_1 WHEN NOT is_new AND EXISTS (
  SELECT FROM unnest('{state,alarm,receipt,assignment,owner}'::text[]) name WHERE to_regclass('@schema@.' || name) IS NULL);
earlier := ARRAY(SELECT oid FROM pg_class WHERE relnamespace = '@schema@'::regnamespace
  UNION ALL SELECT oid FROM pg_proc WHERE pronamespace = '@schema@'::regnamespace);
-- Commits queue up while this waits for a backup, or for a transaction that has sent a message.
PERFORM set_config('lock_timeout', '2s', true);

@parts@
PERFORM set_config('lock_timeout', patience, true);
EXCEPTION WHEN duplicate_table OR duplicate_object OR unique_violation OR insufficient_privilege OR read_only_sql_transaction
  OR lock_not_available THEN
  IF is_new THEN
    RAISE;
  END IF;
  RAISE WARNING 'the tables of the entities were not upgraded: %', SQLERRM;
END layout_1;

-- Without this index, an erasure reads all receipts. Commits wait while it is built, so that is left to you if there are many.
-- A concurrent build that has failed leaves an index that is of no use.
IF to_regclass('@schema@.receipt') IS NOT NULL
  AND NOT EXISTS (SELECT FROM pg_index WHERE indexrelid = to_regclass('@schema@.receipt_key') AND indisvalid) THEN
  BEGIN
    IF pg_relation_size('@schema@.receipt') > 64 * 1024 * 1024 THEN
      RAISE WARNING 'there are many receipts, so run this yourself: %', CASE WHEN to_regclass('@schema@.receipt_key') IS NULL
        THEN 'CREATE INDEX CONCURRENTLY receipt_key ON @schema@.receipt (key)' ELSE 'REINDEX INDEX CONCURRENTLY @schema@.receipt_key' END;
    ELSIF to_regclass('@schema@.receipt_key') IS NULL THEN
      CREATE INDEX receipt_key ON @schema@.receipt (key);
    ELSE
      PERFORM set_config('lock_timeout', '2s', true);
      REINDEX INDEX @schema@.receipt_key;
      PERFORM set_config('lock_timeout', patience, true);
    END IF;
  EXCEPTION WHEN duplicate_table OR unique_violation OR insufficient_privilege OR read_only_sql_transaction OR lock_not_available THEN
    RAISE WARNING 'the receipts were not indexed by their keys: %', SQLERRM;
  END;
END IF;

PERFORM set_config('search_path', path, true);
END $install$;
