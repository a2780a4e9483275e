-- Roles get the rights that they have on the owner rows.
FOR grant_statement IN
  SELECT format('GRANT %s ON %s TO %s', a.privilege_type, '@schema@.@table@',
    CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END)
  FROM pg_class c, aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) a WHERE c.oid = '@schema@.owner'::regclass
LOOP
  EXECUTE grant_statement;
END LOOP;
