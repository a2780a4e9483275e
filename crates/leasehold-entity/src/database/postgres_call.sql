SELECT /* @function@() */ f.*, g.unfinished, g.hidden FROM (
  SELECT
    min(t::text) FILTER (WHERE NOT EXISTS (SELECT FROM pg_index WHERE indrelid = t AND indisunique)) AS unfinished,
    min(t::text) FILTER (WHERE row_security_active(t) AND (
      SELECT bool_and(polpermissive) AND bool_or(polcmd = '*' AND pg_get_expr(polqual, t) = 'true') FROM pg_policy
      WHERE polrelid = t AND EXISTS (SELECT FROM unnest(polroles) r WHERE r = 0 OR pg_has_role(r, 'USAGE'))) IS NOT TRUE) AS hidden,
    @setting@
  FROM unnest(ARRAY['@schema@.state', '@schema@.receipt', '@schema@.alarm', '@schema@.owner', '@schema@.assignment']::regclass[]) t) g
LEFT JOIN LATERAL (
  SELECT * FROM @schema@.@function@(@parameters@) WHERE g.unfinished IS NULL AND g.hidden IS NULL OFFSET 0) f ON true
