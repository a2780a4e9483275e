-- The reads of releases 0.1.4 and 0.1.5, whose replicas may run beside this one or after it.
CREATE OR REPLACE FUNCTION @schema@.read_batch(tables text[], kinds text[], keys text[], ids text[])
RETURNS TABLE (at_position bigint, first_number bigint, its_json text, second_number bigint)
LANGUAGE plpgsql @settings@ AS $$
BEGIN
  RETURN QUERY SELECT * FROM @schema@.read_batch(tables, kinds, keys, ids, NULL);
END $$;

CREATE OR REPLACE FUNCTION @schema@.read_messages(tables text[], kinds text[], keys text[], ids text[],
  p_position bigint[], p_slot bigint[], p_tasks bigint[], running bigint[], most_rows bigint, most_bytes bigint)
RETURNS TABLE (at_position bigint, first_number bigint, its_json text, second_number bigint, its_name text, its_task text,
  its_task_id text, its_sender_kind text, its_sender_key text, its_version bigint, its_trace text, its_hops bigint, its_failures bigint)
LANGUAGE plpgsql @settings@ AS $$
BEGIN
  RETURN QUERY SELECT * FROM @schema@.read_messages(tables, kinds, keys, ids, NULL, p_position, p_slot,
    p_position, array_fill(''::text, ARRAY[cardinality(p_position)]), p_tasks, running, most_rows, most_bytes);
END $$;

-- On what is new, each role gets the rights that it has on the owner rows, and on the function that commits.
FOR grant_statement IN
  SELECT format('GRANT %s ON %s TO %s', a.privilege_type, added.object, CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END)
  FROM (
    SELECT c.oid::regclass::text, coalesce(model.relacl, acldefault('r', model.relowner)) FROM pg_class c, pg_class model
      WHERE c.relnamespace = model.relnamespace AND c.relkind = 'r' AND c.oid <> ALL (earlier) AND model.oid = '@schema@.owner'::regclass
    UNION ALL
    SELECT 'FUNCTION ' || p.oid::regprocedure, coalesce(model.proacl, acldefault('f', model.proowner)) FROM pg_proc p, pg_proc model
      WHERE p.pronamespace = model.pronamespace AND p.oid <> ALL (earlier) AND model.oid = '@schema@.commit_batch'::regproc
  ) added(object, rights), aclexplode(added.rights) a
  WHERE NOT is_new
LOOP
  EXECUTE grant_statement;
END LOOP;
