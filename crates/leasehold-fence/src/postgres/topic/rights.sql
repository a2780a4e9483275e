
-- An upgrade must need no new grants. So each role that may consume gets the new functions, and a producer gets none. A
-- new table gets the rights and the publications of the subscriptions, or backups would fail, and a move would lose it.
-- The owner gets the internal functions too, because it cannot always be made their owner.
FOR command IN
  WITH new_table AS (
    SELECT c.oid::regclass AS name FROM pg_class c
    WHERE c.relnamespace = schema_id AND c.relname = ANY (tables) AND c.relkind = 'r' AND c.oid <> ALL (earlier)
  ), model AS (
    SELECT c.oid, c.relacl FROM pg_class c WHERE c.oid = '@schema@.topic_subscription'::regclass AND c.oid = ANY (earlier)
  )
  SELECT format('GRANT EXECUTE ON FUNCTION %s TO %s', p.oid::regprocedure, a.grantee::regrole)
    FROM pg_proc p, pg_proc look, aclexplode(look.proacl) a
    WHERE p.pronamespace = schema_id AND p.proname = ANY (functions) AND p.oid <> ALL (earlier)
      AND look.oid = '@schema@.topic_look'::regproc AND look.oid = ANY (earlier) AND a.grantee <> 0
      AND (p.prosecdef OR a.grantee = look.proowner)
  UNION ALL
  SELECT format('GRANT %s ON %s TO %s', a.privilege_type, t.name, a.grantee::regrole)
    FROM new_table t, model, aclexplode(model.relacl) a WHERE a.grantee <> 0
  UNION ALL
  SELECT format('ALTER PUBLICATION %I ADD TABLE %s', p.pubname, t.name)
    FROM new_table t, model JOIN pg_publication_rel r ON r.prrelid = model.oid JOIN pg_publication p ON p.oid = r.prpubid
LOOP
  BEGIN
    EXECUTE command;
  EXCEPTION WHEN insufficient_privilege THEN
    RAISE WARNING 'have this run by a role that may: %', command;
  END;
END LOOP;
