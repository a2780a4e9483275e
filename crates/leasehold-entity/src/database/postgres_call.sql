SELECT /* @function@() */ f.*, g.unfinished, g.hidden FROM (
  SELECT
    min(t::text) FILTER (WHERE to_regclass(t::text || '_pkey') IS NULL
      AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = t AND indisunique)) AS unfinished,
    min(t::text) FILTER (WHERE @may_hide_rows@) AS hidden,
    @setting@
  FROM unnest(ARRAY['@schema@.state', '@schema@.receipt', '@schema@.alarm', '@schema@.owner', '@schema@.assignment'@more_tables@]::regclass[]) t) g
LEFT JOIN LATERAL (
  SELECT * FROM @schema@.@function@(@parameters@) WHERE g.unfinished IS NULL AND g.hidden IS NULL OFFSET 0) f ON true
