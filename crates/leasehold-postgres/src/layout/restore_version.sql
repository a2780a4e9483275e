-- A dump of the schema alone, or a TRUNCATE, leaves no version. The columns then show the layout. A restore that is under way has
-- yet to make the primary key, and brings a row of its own.
INSERT INTO @schema@.layout (version) SELECT @version@
  WHERE EXISTS (SELECT FROM pg_catalog.pg_index WHERE indrelid OPERATOR(pg_catalog.=) '@schema@.layout'::pg_catalog.regclass::pg_catalog.oid)
    AND '{attachment,collection,created,expires_at,item,name,session,stamp,value,version}' OPERATOR(pg_catalog.=) ARRAY(
      SELECT attname FROM pg_catalog.pg_attribute WHERE attrelid OPERATOR(pg_catalog.=) '@schema@.entry'::pg_catalog.regclass::pg_catalog.oid
        AND attnum OPERATOR(pg_catalog.>) 0 AND NOT attisdropped ORDER BY attname)
  ON CONFLICT DO NOTHING;
