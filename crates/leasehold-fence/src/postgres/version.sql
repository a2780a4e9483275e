-- An older server would report a syntax error in one of the functions below.
DO $version$ BEGIN
  IF pg_catalog.current_setting('server_version_num')::int OPERATOR(pg_catalog.<) 140000 THEN
    RAISE feature_not_supported USING MESSAGE = pg_catalog.format(
      'leasehold needs PostgreSQL 14 or later, but this server has version %s; upgrade it',
      pg_catalog.current_setting('server_version'));
  END IF;
END $version$;

