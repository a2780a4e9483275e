-- The server resolves these types when it compiles the outer block, which is before that has set the path.
DECLARE
  schema_id CONSTANT pg_catalog.oid := '@schema@'::regnamespace;
  has_own_schema CONSTANT pg_catalog.bool := @has own schema@;
  earlier CONSTANT pg_catalog.oid[] := ARRAY(SELECT oid FROM pg_proc WHERE pronamespace = schema_id
    UNION ALL SELECT oid FROM pg_class WHERE relnamespace = schema_id UNION ALL SELECT oid FROM pg_type WHERE typnamespace = schema_id);
  -- A first installation has no model, and so copies nothing.
  model_table CONSTANT pg_catalog.oid := to_regclass('@schema@.@model table@');
  new_owner pg_catalog.regrole := (SELECT relowner FROM pg_class WHERE oid = model_table);
  command pg_catalog.text;
BEGIN
@script@

-- An upgrade must need no new grants. So all that is new gets the owner, the rights and the publications of its model.
FOR command IN
  WITH relation AS (
    SELECT * FROM pg_class WHERE relnamespace = schema_id AND relkind IN ('r', 'p', 'v', 'm')
      AND (has_own_schema OR relname = ANY ('{@tables@}'))
  ), object(oid, catalog, kind, name, owner, rights, is_model) AS (
    SELECT oid, 'pg_class'::regclass, 'TABLE', oid::regclass::text, relowner, coalesce(relacl, acldefault('r', relowner)),
      oid = model_table FROM relation
    UNION ALL
    SELECT s.oid, s.tableoid, 'SEQUENCE', s.oid::regclass::text, s.relowner, s.relacl, true FROM pg_class s
      WHERE s.relnamespace = schema_id AND s.relkind = 'S' AND (has_own_schema OR EXISTS (SELECT FROM pg_depend d, relation
        WHERE (d.classid, d.objid, d.refclassid, d.refobjid) = (s.tableoid, s.oid, s.tableoid, relation.oid)))
    UNION ALL
    SELECT oid, tableoid, CASE WHEN prosecdef AND NOT has_own_schema THEN 'ROUTINE DEFINER' ELSE 'ROUTINE' END,
        oid::regprocedure::text, proowner, coalesce(proacl, acldefault('f', proowner)), has_own_schema OR proname = '@model function@'
      FROM pg_proc WHERE pronamespace = schema_id AND (has_own_schema OR proname = ANY ('{@functions@}'))
    UNION ALL
    SELECT oid, tableoid, 'TYPE', oid::regtype::text, typowner, NULL, false FROM pg_type WHERE typnamespace = schema_id AND has_own_schema
  ), added AS (
    SELECT *, split_part(kind, ' ', 1) AS keyword FROM object WHERE oid <> ALL (earlier)
  ), model AS (
    SELECT kind, a.* FROM object, aclexplode(rights) a WHERE is_model AND oid = ANY (earlier)
  ), inherited AS (
    SELECT kind, grantee, privilege_type, is_grantable FROM model
    UNION
    -- A backup reads the sequences too, and the earliest tables have none.
    SELECT 'SEQUENCE', grantee, privilege_type, is_grantable FROM model WHERE kind = 'TABLE' AND privilege_type = 'SELECT'
  )
  SELECT statement FROM (
    -- The sequence of a column and the row type of a table follow their table, and an array follows its element.
    SELECT 1, format('ALTER %s %s OWNER TO %s', keyword, name, new_owner) FROM added WHERE owner <> new_owner
      AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = added.catalog AND objid = added.oid AND deptype IN ('a', 'i'))
    UNION ALL
    -- The functions of `new_owner` call the new ones, also if this session may not give those away.
    SELECT 2, format('GRANT EXECUTE ON ROUTINE %s TO %s', name, new_owner) FROM added WHERE owner <> new_owner AND keyword = 'ROUTINE'
    UNION ALL
    -- All roles may call a new function by default.
    SELECT 2, format('REVOKE ALL ON ROUTINE %s FROM PUBLIC', name) FROM added
      WHERE keyword = 'ROUTINE' AND kind IN (SELECT kind FROM model)
    UNION ALL
    SELECT 3, format('GRANT %s ON %s %s TO %s%s', privilege_type, keyword, name,
        CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END, CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END)
      FROM added JOIN inherited USING (kind)
    UNION ALL
    -- A publication of all tables, or of the schema, has the new ones already.
    SELECT 4, format('ALTER PUBLICATION %I ADD TABLE %s', p.pubname, added.name)
      FROM added JOIN relation USING (oid), pg_publication_rel r JOIN pg_publication p ON p.oid = r.prpubid
      WHERE relation.relkind = 'r' AND r.prrelid = model_table
  ) statements(step, statement) ORDER BY step
LOOP
  BEGIN
    EXECUTE command;
  EXCEPTION WHEN insufficient_privilege THEN
    -- The publication may belong to a third role, for example. leasehold logs the warnings that have this code.
    RAISE WARNING 'have this run by a role that may: %', command USING ERRCODE = '01LH0';
  END;
END LOOP;
END;
