-- Reads states ('s'), receipts ('r'), due alarms ('a'), heads of histories ('h') and owner rows ('o').
-- Each row has the position of what was asked for.
-- A text beyond its allowance is NULL, and the second number is its size.
--
-- A plain join would scan the whole index of a table that was analysed while it was empty. `LATERAL` rules that out, and so does
-- `= ANY` on the first column. An alarm is looked up in the order of the keys, which only its primary key has. `commits.sql` says why
-- owners and states are looked up backwards.
CREATE OR REPLACE FUNCTION @schema@.read_batch(tables text[], kinds text[], keys text[], ids text[], allowances bigint[])
RETURNS TABLE (at_position bigint, first_number bigint, its_json text, second_number bigint)
LANGUAGE plpgsql @settings@ AS $$
BEGIN
  IF pg_is_in_recovery() THEN
    RAISE read_only_sql_transaction USING MESSAGE = 'this server is a standby, and may lag';
  END IF;
  RETURN QUERY SELECT w.n, t.fence, ''::text, t.sequence
    FROM unnest(tables, kinds, keys) WITH ORDINALITY w(source, kind, key, n),
    LATERAL (SELECT * FROM @schema@.owner WHERE kind = w.kind AND lease BETWEEN w.key AND w.key ORDER BY lease DESC LIMIT 1) t
    WHERE w.source = 'o';
  IF 's' = ANY (tables) THEN
    RETURN QUERY SELECT w.n, t.version, CASE WHEN octet_length(t.state) > w.allowance THEN NULL ELSE t.state END, octet_length(t.state)::bigint
      FROM unnest(tables, kinds, keys, allowances) WITH ORDINALITY w(source, kind, key, allowance, n),
      LATERAL (SELECT version, state::text FROM @schema@.state WHERE kind = w.kind AND key BETWEEN w.key AND w.key ORDER BY key DESC LIMIT 1) t
      WHERE w.source = 's';
  END IF;
  IF 'r' = ANY (tables) THEN
    RETURN QUERY SELECT w.n, 0::bigint, CASE WHEN octet_length(t.reply) > w.allowance THEN NULL ELSE t.reply END, octet_length(t.reply)::bigint
      FROM unnest(tables, kinds, keys, ids, allowances) WITH ORDINALITY w(source, kind, key, id, allowance, n),
      LATERAL (
        (SELECT reply FROM @schema@.receipt WHERE call_id = ANY (ARRAY[w.id]) AND kind = w.kind AND key = w.key ORDER BY call_id)
        UNION ALL
        SELECT split_part(split_part(reply, ';' || right(w.id, 2), 2), ';', 1) FROM @schema@.receipt
          WHERE starts_with(w.id, chr(127)) AND call_id = left(w.id, -2) AND kind = '' AND strpos(reply, ';' || right(w.id, 2)) > 0
        LIMIT 1) t
      WHERE w.source = 'r';
  END IF;
  IF 'a' = ANY (tables) THEN
    RETURN QUERY SELECT w.n, t.failures, ''::text, (extract(epoch FROM now() - t.due_at) * 1000)::bigint
      FROM unnest(tables, kinds, keys) WITH ORDINALITY w(source, kind, key, n),
      LATERAL (SELECT * FROM @schema@.alarm WHERE kind = w.kind AND key BETWEEN w.key AND w.key ORDER BY key OFFSET 0) t
      WHERE w.source = 'a' AND t.due_at <= now();
  END IF;
  IF 'h' = ANY (tables) THEN
    -- The time is taken after the snapshot, so no sweep that this sees can have removed a later entry than one that has not expired.
    RETURN QUERY SELECT w.n, CASE WHEN t.expires_at > (SELECT clock_timestamp()) THEN t.sequence
        ELSE greatest(t.sequence, (SELECT sequence FROM @schema@.history_floor WHERE id = 1), 0) END,
        ''::text, coalesce(ceil(extract(epoch FROM t.expires_at) * 1000), 0)::bigint
      FROM unnest(tables, kinds, keys) WITH ORDINALITY w(source, kind, key, n) LEFT JOIN LATERAL (
        SELECT sequence, expires_at FROM @schema@.history WHERE kind = w.kind AND key = w.key ORDER BY sequence DESC LIMIT 1) t ON true
      WHERE w.source = 'h';
  END IF;
END $$;

-- `read_batch`, and the due messages, timers and tasks of the keys at some of its positions. Each sort, and each type of tasks, ends
-- with its first row beyond `most_bytes` or beyond the allowance, in which a row counts as 256 bytes more than its body. The latter
-- has no body, and its size as the second number.
CREATE OR REPLACE FUNCTION @schema@.read_due_messages(tables text[], kinds text[], keys text[], ids text[], allowances bigint[],
  p_position bigint[], p_slot bigint[], t_position bigint[], t_task text[], t_most bigint[], running bigint[], most_rows bigint, most_bytes bigint)
RETURNS TABLE (at_position bigint, first_number bigint, its_json text, second_number bigint, its_name text, its_task text,
  its_task_id text, its_sender_kind text, its_sender_key text, its_version bigint, its_trace text, its_hops bigint, its_failures bigint,
  its_sent_at timestamptz)
LANGUAGE plpgsql @settings@ AS $$
BEGIN
  RETURN QUERY SELECT *, NULL::text, NULL::text, NULL::text, NULL::text, NULL::text, NULL::bigint, NULL::text, NULL::bigint, NULL::bigint,
      NULL::timestamptz
    FROM @schema@.read_batch(tables, kinds, keys, ids, allowances);
  RETURN QUERY SELECT p.n, t.id, CASE WHEN t.bytes + 256 * t.place > allowances[p.n] THEN NULL ELSE t.body END,
      CASE WHEN t.bytes + 256 * t.place > allowances[p.n] THEN t.size ELSE (date_part('epoch', now() - t.due_at) * 1000)::bigint END,
      t.name, t.task, t.task_id, t.sender_kind, t.sender_key, t.version, t.trace, t.hops, t.failures, t.sent_at
    FROM unnest(p_position, p_slot) p(n, slot), LATERAL (
      SELECT *, sum(size) OVER earlier AS bytes, row_number() OVER earlier AS place,
        bool_and(failures = 0 OR due_at <= now()) OVER earlier AS is_due FROM (
        SELECT *, octet_length(body) AS size FROM @schema@.message WHERE kind = kinds[p.n] AND slot = p.slot
          AND key BETWEEN keys[p.n] AND keys[p.n] AND name IS NULL AND due_at IS NOT NULL ORDER BY key, id LIMIT most_rows) page
      WINDOW earlier AS (ROWS UNBOUNDED PRECEDING)) t
    WHERE t.is_due AND t.bytes - t.size < most_bytes AND (t.bytes - t.size + 256 * (t.place - 1) > allowances[p.n]) IS NOT TRUE;
  RETURN QUERY SELECT p.n, t.id, CASE WHEN t.bytes + 256 * t.place > allowances[p.n] THEN NULL ELSE t.body END,
      CASE WHEN t.bytes + 256 * t.place > allowances[p.n] THEN t.size ELSE (date_part('epoch', now() - t.due_at) * 1000)::bigint END,
      t.name, t.task, t.task_id, t.sender_kind, t.sender_key, t.version, t.trace, t.hops, t.failures, t.sent_at
    FROM (SELECT unnest(p_position), true, '', most_rows UNION ALL SELECT unnest(t_position), false, unnest(t_task), unnest(t_most) OFFSET 0)
      p(n, is_timer, of_task, most), LATERAL (
      SELECT *, sum(size) OVER earlier AS bytes, row_number() OVER earlier AS place FROM (
        SELECT *, octet_length(body) AS size FROM @schema@.message WHERE kind = kinds[p.n] AND (task IS NULL) = p.is_timer
          AND key BETWEEN keys[p.n] AND keys[p.n] AND name IS NOT NULL AND id <> ALL (running) AND p.of_task IN ('', task)
        ORDER BY key, due_at LIMIT p.most) page
      WINDOW earlier AS (ROWS UNBOUNDED PRECEDING)) t
    WHERE t.due_at <= now() AND t.bytes - t.size < most_bytes AND (t.bytes - t.size + 256 * (t.place - 1) > allowances[p.n]) IS NOT TRUE;
END $$;
