-- Installs revision @revision@ of the tables and functions of @name@, unless the schema has a later one. It may be repeated.
DO $install$
DECLARE
  path CONSTANT pg_catalog.text := pg_catalog.current_setting('search_path');
  functions CONSTANT pg_catalog.name[] := '{@functions@}';
  tables CONSTANT pg_catalog.name[] := '{@tables@}';
  schema_id pg_catalog.oid;
  seal pg_catalog.text;
  stored_revision pg_catalog.int4;
  earlier pg_catalog.oid[];
  first_owner pg_catalog.regrole;
  command pg_catalog.text;
BEGIN
PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true);
PERFORM pg_advisory_xact_lock(hashtextextended('leasehold marks', 0));
schema_id := '@schema@'::regnamespace;
-- The seal is read, and not called, so that an administrator runs no code of the schema's owner.
seal := (SELECT prosrc FROM pg_proc WHERE pronamespace = schema_id AND proname = '@name@_revision' AND pronargs = 0);
stored_revision := coalesce(substring(seal FROM '^SELECT ([0-9]+)')::int, 0);

<<install>>
BEGIN
EXIT install WHEN stored_revision > @revision@ OR @is start@ AND seal = @seal@;
earlier := ARRAY(SELECT oid FROM pg_proc WHERE pronamespace = schema_id UNION ALL SELECT oid FROM pg_class WHERE relnamespace = schema_id);
first_owner := (SELECT proowner FROM pg_proc WHERE pronamespace = schema_id AND proname = ANY (functions) ORDER BY oid LIMIT 1);

@script@

EXECUTE format('CREATE OR REPLACE FUNCTION @schema@.@name@_revision() RETURNS integer LANGUAGE sql AS %L', @seal@);

-- An administrator may upgrade what another role owns. That role must be able to install the next revision.
FOR command IN
  SELECT format('ALTER %s OWNER TO %s', object, first_owner) FROM (
    SELECT oid, proowner, 'FUNCTION ' || oid::regprocedure FROM pg_proc
      WHERE pronamespace = schema_id AND (proname = ANY (functions) OR proname = '@name@_revision')
    UNION ALL
    SELECT oid, relowner, 'TABLE ' || oid::regclass FROM pg_class WHERE relnamespace = schema_id AND relname = ANY (tables)
  ) ours (oid, owner, object) WHERE oid <> ALL (earlier) AND owner <> first_owner
LOOP
  BEGIN
    EXECUTE command;
  EXCEPTION WHEN insufficient_privilege THEN
    RAISE WARNING 'have this run by a role that may: %', command;
  END;
END LOOP;
EXCEPTION WHEN insufficient_privilege OR read_only_sql_transaction THEN
  command := format('this session cannot install revision @revision@ of the @name@ in schema @schema@ (%s): '
    'run `leasehold doctor --migrate` as the owner of the schema', SQLERRM);
  IF (@is start@ AND @usable@) IS NOT TRUE THEN
    RAISE USING ERRCODE = SQLSTATE, MESSAGE = command;
  END IF;
  RAISE NOTICE '%. The installed functions serve until then', command;
END install;
PERFORM set_config('search_path', path, true);
END $install$;
