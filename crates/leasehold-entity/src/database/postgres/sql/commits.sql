-- Beside an open snapshot, a row keeps all its old versions, and a plain lookup visits each. So owners and states are looked up backwards,
-- which meets the newest version first, and are then changed by its `ctid`. If another transaction has changed the row meanwhile, that
-- finds nothing, but keeps the lock, and the next statement sees the change.

-- Commits a batch: one part for each term. States, alarms and receipts name their part by its position. A pack of receipts, which only
-- release 0.1.6 sends, can have those of any part.
-- Returns the owner rows of the parts that it has not written. A restore in one transaction locks the tables in another order, so
-- it gives up before that would be taken for a deadlock.
CREATE OR REPLACE FUNCTION @schema@.commit_batch(
  sender text, kinds text[], leases text[], fences bigint[], previous_numbers bigint[], numbers bigint[],
  s_part bigint[], s_key text[], s_version bigint[], s_state text[],
  a_part bigint[], a_key text[], a_slot bigint[], a_millis bigint[], a_failures bigint[],
  r_part bigint[], r_key text[], r_id text[], r_reply text[], r_millis bigint[],
  p_id text[], p_replies text[])
RETURNS TABLE (at_position bigint, its_fence bigint, its_process text, its_sequence bigint)
LANGUAGE plpgsql @settings@ SET lock_timeout = '500ms' AS $$
DECLARE
  written bigint[] := '{}';
  moment timestamptz := clock_timestamp();
  ignored text;
  places tid[];
  replaced int[];
BEGIN
  IF pg_is_in_recovery() THEN
    RAISE read_only_sql_transaction USING MESSAGE = 'this server is a standby, and may lag';
  END IF;
  IF previous_numbers <> numbers THEN
    IF current_setting('synchronous_commit') = 'off' THEN
      ignored := set_config('synchronous_commit', 'on', true);
    END IF;
    IF 'checkpoint' = ANY (kinds) THEN
      INSERT INTO @schema@.owner (kind, lease)
        SELECT p.kind, p.lease FROM unnest(kinds, leases, previous_numbers) p(kind, lease, previous)
        WHERE p.kind = 'checkpoint' AND p.previous IS NULL ON CONFLICT DO NOTHING;
    END IF;
    -- The row lock orders a claim and a commit of the former owner: that commit is either refused, or seen by all later reads.
    FOR pass IN 1..2 LOOP
      WITH accepted AS (
        UPDATE @schema@.owner o SET fence = p.fence, process = sender, sequence = p.sequence,
          era = o.era + (p.kind <> 'checkpoint' AND random() < 0.03)::int
        FROM (SELECT unnest(kinds), unnest(leases), unnest(fences), unnest(previous_numbers), unnest(numbers), generate_subscripts(kinds, 1))
          p(kind, lease, fence, previous, sequence, n)
        WHERE o.ctid = (SELECT ctid FROM @schema@.owner WHERE kind = p.kind AND lease BETWEEN p.lease AND p.lease ORDER BY lease DESC LIMIT 1)
          AND p.n <> ALL (written) AND p.sequence IS DISTINCT FROM p.previous AND CASE
          WHEN p.previous IS NULL THEN o.fence < p.fence OR o.fence = p.fence AND o.process = sender AND o.sequence < p.sequence
          ELSE o.fence = p.fence AND o.process = sender AND o.sequence = p.previous END
        RETURNING p.n::bigint)
      SELECT written || ARRAY(SELECT n FROM accepted) INTO written;
      EXIT WHEN cardinality(written) = cardinality(kinds);
      EXIT WHEN cardinality(written) = (SELECT count(*) FROM unnest(previous_numbers, numbers) p(previous, sequence)
        WHERE p.sequence IS DISTINCT FROM p.previous);
      IF pass = 2 AND cardinality(p_id) > 0 THEN
        RAISE SQLSTATE 'LH002' USING MESSAGE = 'a shard has changed its owner, so the batch is to be sent again without packs';
      END IF;
    END LOOP;

    LOCK @schema@.state, @schema@.alarm, @schema@.receipt IN ROW EXCLUSIVE MODE;
    -- A row that somebody else has locked must not hold up all other keys.
    ignored := set_config('lock_timeout', '50ms', true);
    BEGIN
      IF cardinality(s_part) > 0 THEN
        IF pg_column_size(s_state) > 2000 THEN
          BEGIN
            ignored := set_config('default_toast_compression', 'lz4', true);
          EXCEPTION WHEN invalid_parameter_value OR undefined_object THEN
            -- This server has only its slower method.
          END;
        END IF;
        -- An upsert would visit all versions, and log a lock. A `ctid` is unique only within a partition.
        WITH updated AS (
          UPDATE @schema@.state t SET version = s.version, state = s.state::json
          FROM (SELECT unnest(s_part), unnest(s_key), unnest(s_version), unnest(s_state), generate_subscripts(s_part, 1))
            s(part, key, version, state, n)
          WHERE t.ctid = (SELECT ctid FROM @schema@.state WHERE kind = kinds[s.part] AND key BETWEEN s.key AND s.key ORDER BY key DESC LIMIT 1)
            AND t.kind IS NOT DISTINCT FROM kinds[s.part] AND t.key IS NOT DISTINCT FROM s.key
            AND s.part = ANY (written) AND s.state IS NOT NULL
          RETURNING s.n)
        SELECT ARRAY(SELECT n FROM updated) INTO replaced;
        IF cardinality(replaced) < cardinality(s_part) THEN
          INSERT INTO @schema@.state
            SELECT kinds[s.part], s.key, s.version, s.state::json
            FROM (SELECT unnest(s_part), unnest(s_key), unnest(s_version), unnest(s_state), generate_subscripts(s_part, 1))
              s(part, key, version, state, n)
            WHERE s.part = ANY (written) AND s.state IS NOT NULL AND s.n <> ALL (replaced)
            ON CONFLICT (kind, key) DO UPDATE SET version = excluded.version, state = excluded.state;
        END IF;
      END IF;
      IF array_position(s_version, NULL) IS NOT NULL THEN
        DELETE FROM @schema@.state t USING unnest(s_part, s_key, s_version) s(part, key, version)
          WHERE s.part = ANY (written) AND s.version IS NULL AND t.kind = ANY (ARRAY[kinds[s.part]]) AND t.key = s.key;
      END IF;
      IF cardinality(a_part) > 0 THEN
        INSERT INTO @schema@.alarm
          SELECT kinds[a.part], a.key, a.slot, moment + a.millis * interval '1 ms', a.failures
          FROM unnest(a_part, a_key, a_slot, a_millis, a_failures) a(part, key, slot, millis, failures)
          WHERE a.part = ANY (written) AND a.millis IS NOT NULL
          ON CONFLICT (kind, key) DO UPDATE SET due_at = excluded.due_at, failures = excluded.failures;
        places := ARRAY(SELECT t.ctid FROM unnest(a_part, a_key, a_millis) a(part, key, millis), LATERAL (
          SELECT ctid FROM @schema@.alarm WHERE kind = kinds[a.part] AND key BETWEEN a.key AND a.key
            AND a.part = ANY (written) AND a.millis IS NULL ORDER BY key FOR UPDATE) t);
        DELETE FROM @schema@.alarm WHERE ctid = ANY (places);
      END IF;
      IF cardinality(r_part) > 0 THEN
        INSERT INTO @schema@.receipt
          SELECT r.id, kinds[r.part], r.key, r.reply, moment + r.millis * interval '1 ms'
          FROM (SELECT unnest(r_part), unnest(r_key), unnest(r_id), unnest(r_reply), unnest(r_millis)) r(part, key, id, reply, millis)
          WHERE r.part = ANY (written);
      END IF;
      FOR n IN 1..cardinality(p_id) LOOP
        INSERT INTO @schema@.receipt VALUES (p_id[n], '', left(sender, 8) || numbers[written[1]], p_replies[n], moment + interval '5 min');
      END LOOP;
    EXCEPTION WHEN lock_not_available THEN
      -- It may also have been the lock for extending a table.
      BEGIN
        PERFORM FROM unnest(s_part, s_key) s(part, key), LATERAL (
          SELECT FROM @schema@.state WHERE kind = kinds[s.part] AND key = s.key FOR UPDATE NOWAIT) t;
        PERFORM FROM unnest(a_part, a_key) a(part, key), LATERAL (
          SELECT FROM @schema@.alarm WHERE kind = kinds[a.part] AND key BETWEEN a.key AND a.key ORDER BY key FOR UPDATE NOWAIT) t;
      EXCEPTION WHEN lock_not_available THEN
        RAISE SQLSTATE 'LH001' USING MESSAGE = 'another transaction has locked its row';
      END;
      RAISE;
    END;
    IF cardinality(written) = cardinality(kinds) THEN
      RETURN;
    END IF;
    ignored := set_config('lock_timeout', '5s', true);
    -- An earlier attempt may not have reached the standbys. This commit waits for them, and they get that one first.
    UPDATE @schema@.owner o SET sequence = o.sequence
      FROM unnest(kinds, leases, previous_numbers, numbers) WITH ORDINALITY p(kind, lease, previous, sequence, n)
      WHERE o.ctid = (SELECT ctid FROM @schema@.owner WHERE kind = p.kind AND lease BETWEEN p.lease AND p.lease ORDER BY lease DESC LIMIT 1)
        AND p.n <> ALL (written) AND p.sequence IS DISTINCT FROM p.previous AND o.process = sender AND o.sequence = p.sequence;
  END IF;
  RETURN QUERY SELECT p.n, o.fence, o.process, o.sequence
    FROM unnest(kinds, leases) WITH ORDINALITY p(kind, lease, n)
    LEFT JOIN LATERAL (
      SELECT * FROM @schema@.owner WHERE kind = p.kind AND lease BETWEEN p.lease AND p.lease ORDER BY lease DESC LIMIT 1) o ON true
    WHERE p.n <> ALL (written);
END $$;

-- `commit_batch` for one call that changes a small state, since most of the time of such a batch is the setting up of its statements.
-- Returns NULL if it has written nothing. That, and a lock that is not had at once, are left to `commit_batch`.
CREATE OR REPLACE FUNCTION @schema@.commit_call(sender text, of_kind text, of_lease text, its_fence bigint, previous bigint, number bigint,
  of_key text, new_version bigint, new_state text, its_id text, its_reply text, millis bigint)
RETURNS bigint LANGUAGE plpgsql @settings@ SET lock_timeout = '50ms' AS $$
BEGIN
  UPDATE @schema@.owner o SET sequence = number, era = o.era + (random() < 0.03)::int
    WHERE o.ctid = (SELECT ctid FROM @schema@.owner WHERE kind = of_kind AND lease BETWEEN of_lease AND of_lease ORDER BY lease DESC LIMIT 1)
      AND o.fence = its_fence AND o.process = sender AND o.sequence = previous;
  IF NOT FOUND THEN
    RETURN NULL;
  ELSIF current_setting('synchronous_commit') = 'off' THEN
    PERFORM set_config('synchronous_commit', 'on', true);
  END IF;
  UPDATE @schema@.state SET version = new_version, state = new_state::json
    WHERE ctid = (SELECT ctid FROM @schema@.state WHERE kind = of_kind AND key BETWEEN of_key AND of_key ORDER BY key DESC LIMIT 1)
      AND kind IS NOT DISTINCT FROM of_kind AND key IS NOT DISTINCT FROM of_key;
  IF NOT FOUND THEN
    INSERT INTO @schema@.state VALUES (of_kind, of_key, new_version, new_state::json)
      ON CONFLICT (kind, key) DO UPDATE SET version = excluded.version, state = excluded.state;
  END IF;
  INSERT INTO @schema@.receipt VALUES (its_id, of_kind, of_key, its_reply, clock_timestamp() + millis * interval '1 ms');
  RETURN number;
END $$;

-- `commit_batch`, and the messages of the parts that it has written: those that they have handled, the new ones, and as JSON the
-- rarer changes.
CREATE OR REPLACE FUNCTION @schema@.commit_messages(
  sender text, kinds text[], leases text[], fences bigint[], previous_numbers bigint[], numbers bigint[],
  s_part bigint[], s_key text[], s_version bigint[], s_state text[],
  a_part bigint[], a_key text[], a_slot bigint[], a_millis bigint[], a_failures bigint[],
  r_part bigint[], r_key text[], r_id text[], r_reply text[], r_millis bigint[],
  h_part bigint[], h_key text[], h_id bigint[],
  m_part bigint[], m_sender text[], m_trace text[], m_hops bigint[], m_kind text[], m_key text[], m_slot bigint[], m_name text[],
  m_task text[], m_task_id text[], m_version bigint[], m_body text[], m_is_time boolean[], m_millis bigint[],
  updates text, erasures text, cancellations text, p_id text[], p_replies text[])
RETURNS TABLE (at_position bigint, its_fence bigint, its_process text, its_sequence bigint)
LANGUAGE plpgsql @settings@ SET lock_timeout = '500ms' AS $$
DECLARE
  unwritten bigint[] := '{}';
  moment timestamptz := clock_timestamp();
  deleted bigint;
  ignored text;
  places tid[];
  latest bigint;
  e record;
BEGIN
  FOR at_position, its_fence, its_process, its_sequence IN SELECT * FROM @schema@.commit_batch(
    sender, kinds, leases, fences, previous_numbers, numbers, s_part, s_key, s_version, s_state,
    a_part, a_key, a_slot, a_millis, a_failures, r_part, r_key, r_id, r_reply, r_millis, p_id, p_replies)
  LOOP
    unwritten := unwritten || at_position;
    RETURN NEXT;
  END LOOP;
  LOCK @schema@.message IN ROW EXCLUSIVE MODE;
  -- Rows that somebody else has locked must not hold up all other keys.
  ignored := set_config('lock_timeout', '10ms', true);
  BEGIN
    -- The keys are compared because ids can return after a restore. An operator may have set a row aside since it was read.
    IF updates IS NOT NULL THEN
      PERFORM FROM json_to_recordset(updates::json) u(part bigint, id bigint), LATERAL (
        SELECT FROM @schema@.message WHERE id = ANY (ARRAY[u.id]) AND u.part <> ALL (unwritten) FOR NO KEY UPDATE) t;
      -- An update may wait for another commit that extends the table.
      ignored := set_config('lock_timeout', '500ms', true);
      UPDATE @schema@.message t SET due_at = moment + u.millis * interval '1 ms', failures = u.failures, error = u.error,
          body = coalesce(u.body, t.body), version = coalesce(u.version, t.version), trace = coalesce(u.trace, t.trace),
          task = CASE WHEN u.body IS NULL THEN t.task END
        FROM json_to_recordset(updates::json)
          u(part bigint, key text, id bigint, millis bigint, failures bigint, error text, body text, version bigint, trace text)
        WHERE u.part <> ALL (unwritten) AND t.id = ANY (ARRAY[u.id]) AND t.key IS NOT DISTINCT FROM u.key AND num_nulls(t.due_at) = 0;
      ignored := set_config('lock_timeout', '10ms', true);
    END IF;
    IF cardinality(h_part) > 0 THEN
      DELETE FROM @schema@.message t USING unnest(h_part, h_key, h_id) h(part, key, id)
        WHERE h.part <> ALL (unwritten) AND t.id = ANY (ARRAY[h.id]) AND t.key IS NOT DISTINCT FROM h.key AND num_nulls(t.due_at) = 0;
      GET DIAGNOSTICS deleted = ROW_COUNT;
      IF deleted < cardinality(h_part) THEN
        IF deleted < (SELECT count(*) FROM unnest(h_part) part WHERE part <> ALL (unwritten)) THEN
          RAISE 'a message was removed or set aside during its turn';
        END IF;
      END IF;
    END IF;
    IF erasures IS NOT NULL THEN
      FOR e IN SELECT * FROM json_to_recordset(erasures::json) x(part bigint, key text, slot bigint, id text, millis bigint, entries bigint)
        WHERE x.part <> ALL (unwritten)
      LOOP
        DELETE FROM @schema@.message WHERE id = ANY (ARRAY(
          SELECT id FROM @schema@.message WHERE kind = kinds[e.part] AND slot = e.slot AND key BETWEEN e.key AND e.key
            AND name IS NULL AND due_at IS NOT NULL ORDER BY key, id
        ) || ARRAY(SELECT id FROM @schema@.message WHERE kind = kinds[e.part] AND key = e.key AND due_at IS NULL));
        -- An expired receipt that is locked is being swept. Only the lock of another one is waited for.
        places := ARRAY(SELECT ctid FROM @schema@.receipt WHERE key BETWEEN e.key AND e.key
          AND kind IS NOT DISTINCT FROM kinds[e.part] AND call_id IS DISTINCT FROM e.id ORDER BY key FOR NO KEY UPDATE SKIP LOCKED);
        places := places || ARRAY(SELECT ctid FROM @schema@.receipt WHERE key BETWEEN e.key AND e.key
          AND kind IS NOT DISTINCT FROM kinds[e.part] AND call_id IS DISTINCT FROM e.id AND expires_at > clock_timestamp()
          ORDER BY key FOR NO KEY UPDATE);
        ignored := set_config('lock_timeout', '500ms', true);
        UPDATE @schema@.receipt SET reply = '', expires_at = least(expires_at, moment + e.millis * interval '1 ms')
          WHERE ctid = ANY (places);
        ignored := set_config('lock_timeout', '10ms', true);

        latest := (SELECT sequence FROM @schema@.history WHERE kind = kinds[e.part] AND key = e.key ORDER BY sequence DESC LIMIT 1);
        -- A key without a history needs no right to change one.
        CONTINUE WHEN latest IS NULL;
        IF NOT (has_any_column_privilege('@schema@.history', 'UPDATE') AND has_table_privilege('@schema@.history', 'DELETE')) THEN
          -- The server's own error would pass for an outage, and not for the fault of this one change.
          RAISE 'its history cannot be erased, because this role may not update and delete entries';
        END IF;
        -- The latest entry becomes the tombstone. Like a receipt, it is waited for only if it has not expired.
        PERFORM FROM @schema@.history
          WHERE kind = kinds[e.part] AND key = e.key AND sequence = latest AND (expires_at > clock_timestamp()) IS TRUE FOR UPDATE;
        ignored := set_config('lock_timeout', '500ms', true);
        UPDATE @schema@.history SET committed_at = moment, expires_at = 'epoch', bytes = 0, trigger = 'erasure',
            variant = NULL, sender_kind = NULL, sender_key = NULL, trace_id = NULL, recorded = NULL
          WHERE kind = kinds[e.part] AND key = e.key AND sequence = latest AND (expires_at > clock_timestamp()) IS TRUE;
        ignored := set_config('lock_timeout', '10ms', true);
        PERFORM @schema@.sweep_history_of(kinds[e.part], e.key, latest, e.entries);
      END LOOP;
    END IF;
    -- Without a name, all timers and tasks of the key go.
    IF cancellations IS NOT NULL THEN
      DELETE FROM @schema@.message WHERE id = ANY (ARRAY(
        SELECT t.id FROM json_to_recordset(cancellations::json) c(part bigint, key text, name text), LATERAL (
          SELECT id, name FROM @schema@.message WHERE kind = kinds[c.part] AND key = c.key AND name >= coalesce(c.name, '')
          ORDER BY name LIMIT CASE WHEN c.name IS NOT NULL THEN 1 END) t
        WHERE c.part <> ALL (unwritten) AND t.name = coalesce(c.name, t.name)));
    END IF;
  EXCEPTION WHEN lock_not_available THEN
    RAISE SQLSTATE 'LH001' USING MESSAGE = 'another transaction has locked one of its messages, timers, tasks, receipts or entries';
  END;
  ignored := set_config('lock_timeout', '500ms', true);
  -- The owner row puts the commits of a sender in order, so the ids of its messages ascend.
  IF cardinality(m_part) > 0 THEN
    INSERT INTO @schema@.message (kind, key, slot, name, task, task_id, sender_kind, sender_key, version, body, trace, hops, sent_at, due_at)
      SELECT m.kind, m.key, m.slot, m.name, m.task, m.task_id, kinds[m.part], m.sender, m.version, m.body, m.trace, m.hops, moment,
        CASE WHEN m.is_time THEN 'epoch' ELSE moment END + m.millis * interval '1 ms'
      FROM unnest(m_part, m_sender, m_trace, m_hops, m_kind, m_key, m_slot, m_name, m_task, m_task_id, m_version, m_body, m_is_time, m_millis)
        WITH ORDINALITY m(part, sender, trace, hops, kind, key, slot, name, task, task_id, version, body, is_time, millis, n)
      WHERE m.part <> ALL (unwritten) ORDER BY m.n;
  END IF;
END $$;

-- Follows one of the functions above in the same statement, and appends the entries of the parts that it has written.
CREATE OR REPLACE FUNCTION @schema@.append_history(unwritten bigint[], y_part bigint[], y_kind text[], y_key text[], y_sequence bigint[],
  y_trigger text[], y_variant text[], y_sender_kind text[], y_sender_key text[], y_trace_id text[], y_recorded text[], y_millis bigint[],
  y_earliest bigint[])
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET lock_timeout = '500ms' AS $$
DECLARE
  moment timestamptz := clock_timestamp();
BEGIN
  -- An erasure comes here without entries, and needs no right to append.
  IF cardinality(y_part) = 0 THEN
    RETURN;
  END IF;
  INSERT INTO @schema@.history
    SELECT y.sequence, moment, greatest(moment + y.millis * interval '1 ms', timestamptz 'epoch' + y.earliest * interval '1 ms'),
      coalesce(octet_length(y.recorded), 0), y.kind, y.key, y.trigger, y.variant, y.sender_kind, y.sender_key, y.trace_id, y.recorded::json
    FROM (SELECT unnest(y_part), unnest(y_kind), unnest(y_key), unnest(y_sequence), unnest(y_trigger), unnest(y_variant),
      unnest(y_sender_kind), unnest(y_sender_key), unnest(y_trace_id), unnest(y_recorded), unnest(y_millis), unnest(y_earliest))
      y(part, kind, key, sequence, trigger, variant, sender_kind, sender_key, trace_id, recorded, millis, earliest)
    WHERE y.part <> ALL (unwritten);
END $$;
