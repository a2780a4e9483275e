-- Creates the schema of a leasehold store, unless it exists. It may be repeated.
DO $layout$
DECLARE
  present pg_catalog.name[];
BEGIN
  -- One installation at a time.
  PERFORM pg_catalog.pg_advisory_xact_lock(pg_catalog.hashtextextended('leasehold layout', 0));
  PERFORM pg_catalog.pg_advisory_xact_lock(pg_catalog.hashtextextended('leasehold marks', 0));
  -- Above READ COMMITTED, the snapshot is older than the locks. It lacks the tables of an installation that had them first.
  IF pg_catalog.to_regclass('@schema@.entry') IS NOT NULL AND NOT EXISTS (SELECT FROM pg_catalog.pg_class c
    WHERE c.oid OPERATOR(pg_catalog.=) pg_catalog.to_regclass('@schema@.entry')::pg_catalog.oid)
  THEN
    RETURN;
  END IF;
  present := ARRAY(SELECT c.relname FROM pg_catalog.pg_class c
    WHERE c.relnamespace OPERATOR(pg_catalog.=) pg_catalog.to_regnamespace('@schema@')::pg_catalog.oid
      AND c.relkind OPERATOR(pg_catalog.=) 'r');
  IF present OPERATOR(pg_catalog.@>) '{layout,entry}' THEN
    IF NOT EXISTS (SELECT version FROM @schema@.layout) THEN
@restore version@
    END IF;
    IF EXISTS (SELECT FROM @schema@.layout WHERE version OPERATOR(pg_catalog.=) @version@) THEN
      RETURN;
    END IF;
  END IF;
  IF NOT (present OPERATOR(pg_catalog.<@) '{@mark tables@}') THEN
    RAISE EXCEPTION 'schema @schema@ contains tables of another program, or of another layout than version @version@'
      USING HINT = 'To update an earlier layout, run: leasehold doctor --migrate';
  END IF;
  -- IF NOT EXISTS would need the right to create schemas, even if this one is there.
  IF pg_catalog.to_regnamespace('@schema@') IS NULL THEN
    CREATE SCHEMA @schema@;
  END IF;

@tables@
END $layout$;
