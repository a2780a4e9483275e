-- Installs revision @revision@ of the tables and functions of @name@, unless the schema has a later one. It may be repeated.
DO $install$
DECLARE
  path CONSTANT pg_catalog.text := pg_catalog.current_setting('search_path');
  seal pg_catalog.text;
  stored_revision pg_catalog.int4;
  refusal pg_catalog.text;
BEGIN
PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true);
PERFORM pg_advisory_xact_lock(hashtextextended('leasehold marks', 0));
-- The seal is read, and not called, so that an administrator runs no code of the schema's owner.
seal := (SELECT prosrc FROM pg_proc WHERE pronamespace = '@schema@'::regnamespace AND proname = '@name@_revision' AND pronargs = 0);
stored_revision := coalesce(substring(seal FROM '^SELECT ([0-9]+)')::int, 0);

<<install>>
BEGIN
EXIT install WHEN stored_revision > @revision@ OR @is start@ AND seal = @seal@;
@installer@
EXCEPTION WHEN insufficient_privilege OR read_only_sql_transaction THEN
  refusal := format('this session cannot install revision @revision@ of the @name@ in schema @schema@ (%s): '
    'run `leasehold doctor --migrate` as the owner of the schema', SQLERRM);
  IF (@is start@ AND @usable@) IS NOT TRUE THEN
    RAISE USING ERRCODE = SQLSTATE, MESSAGE = refusal;
  END IF;
  RAISE NOTICE '%. The installed functions serve until then', refusal;
END install;
PERFORM set_config('search_path', path, true);
END $install$;
