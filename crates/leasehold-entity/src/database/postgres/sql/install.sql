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
  -- The tables, sequences, functions and types that were there before.
  earlier pg_catalog.oid[];
  command pg_catalog.text;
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
-- A first installation needs no right to read the text of a function.
IF NOT is_new THEN
  -- The functions of a later revision serve this release too, but its replicas may need them as they are.
  EXIT layout_1 WHEN @stored revision@ >= @revision@;
END IF;
-- All releases make these. An empty table in place of a lost one would pass for entities without rows.
EXIT layout_1 WHEN NOT is_new AND EXISTS (
  SELECT FROM unnest('{state,alarm,receipt,assignment,owner}'::text[]) name WHERE to_regclass('@schema@.' || name) IS NULL);
earlier := ARRAY(SELECT oid FROM pg_class WHERE relnamespace = '@schema@'::regnamespace
  UNION ALL SELECT oid FROM pg_proc WHERE pronamespace = '@schema@'::regnamespace
  UNION ALL SELECT oid FROM pg_type WHERE typnamespace = '@schema@'::regnamespace);
-- Commits queue up while this waits for a backup, or for a transaction that has sent a message.
PERFORM set_config('lock_timeout', '2s', true);

@parts@

-- An administrator may upgrade what another role owns. So all that is new gets the owner, the rights and the publications of the table
-- `owner`, which every release has. Functions run with the rights of their caller, so a role that could call one may call the new ones.
FOR command IN
  WITH model AS (
    SELECT oid, relowner, relnamespace, coalesce(relacl, acldefault('r', relowner)) AS rights FROM pg_class
    WHERE oid = '@schema@.owner'::regclass AND NOT is_new
  ), object(oid, catalog, sort, name, owner, rights) AS (
    SELECT c.oid, c.tableoid, CASE c.relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, c.oid::regclass::text, c.relowner, c.relacl
      FROM pg_class c, model WHERE c.relnamespace = model.relnamespace AND c.relkind IN ('r', 'p', 'v', 'm', 'S')
    UNION ALL
    SELECT p.oid, p.tableoid, 'ROUTINE', p.oid::regprocedure::text, p.proowner, coalesce(p.proacl, acldefault('f', p.proowner))
      FROM pg_proc p, model WHERE p.pronamespace = model.relnamespace
    UNION ALL
    SELECT t.oid, t.tableoid, 'TYPE', t.oid::regtype::text, t.typowner, NULL FROM pg_type t, model WHERE t.typnamespace = model.relnamespace
  ), added AS (
    SELECT * FROM object WHERE oid <> ALL (earlier)
  ), inherited(sort, grantee, privilege, is_grantable) AS (
    SELECT 'TABLE', a.grantee, a.privilege_type, a.is_grantable FROM model, aclexplode(model.rights) a
    UNION
    -- A backup reads the sequences too, and the earliest tables have none.
    SELECT 'SEQUENCE', a.grantee, a.privilege_type, a.is_grantable FROM model, aclexplode(model.rights) a WHERE a.privilege_type = 'SELECT'
    UNION
    SELECT o.sort, a.grantee, a.privilege_type, a.is_grantable FROM object o, aclexplode(o.rights) a
      WHERE o.sort IN ('SEQUENCE', 'ROUTINE') AND o.oid = ANY (earlier)
  )
  SELECT statement FROM (
    -- The sequence of a column and the row type of a table follow their table, and an array follows its element.
    SELECT 1, format('ALTER %s %s OWNER TO %s', sort, name, model.relowner::regrole) FROM added, model
      WHERE added.owner <> model.relowner
        AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = added.catalog AND objid = added.oid AND deptype IN ('a', 'i'))
    UNION ALL
    -- All roles may call a new function by default.
    SELECT 2, format('REVOKE ALL ON ROUTINE %s FROM PUBLIC', name) FROM added WHERE sort = 'ROUTINE'
    UNION ALL
    SELECT 3, format('GRANT %s ON %s %s TO %s%s', privilege, sort, name,
        CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END, CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END)
      FROM added JOIN inherited USING (sort)
    UNION ALL
    -- A publication of all tables, or of the schema, has the new ones already.
    SELECT 4, format('ALTER PUBLICATION %I ADD TABLE %s', p.pubname, added.name)
      FROM added JOIN pg_class c ON c.oid = added.oid AND c.relkind = 'r', model
      JOIN pg_publication_rel r ON r.prrelid = model.oid JOIN pg_publication p ON p.oid = r.prpubid
  ) statements(step, statement) ORDER BY step
LOOP
  BEGIN
    EXECUTE command;
  EXCEPTION WHEN insufficient_privilege THEN
    -- The publication may belong to a third role, for example. The replicas work without this.
    RAISE WARNING 'have this run by a role that may: %', command USING ERRCODE = for_operator;
  END;
END LOOP;
PERFORM set_config('lock_timeout', patience, true);
EXCEPTION WHEN duplicate_table OR duplicate_object OR unique_violation OR insufficient_privilege OR read_only_sql_transaction
  OR lock_not_available THEN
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
