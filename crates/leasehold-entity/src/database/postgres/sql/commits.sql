-- Commits a batch, which has one part for each term. Returns the position and the owner row of each part that it has not written.
-- A repeated part is among those. If its row has the sender's fence, process and new number, an earlier attempt has written it.
--
-- * `sender` is the process. `kinds` and `leases` name the owner row of each part, and `fences` has the tokens of the terms.
-- * A part is written if its row has the sequence number in `previous_numbers`, and the row then gets that in `numbers`. A claim has no
-- previous number. A part whose numbers are equal only asks for its row.
-- * `s_` are states, `a_` alarms, and `r_` receipts. Each names its part by its position. A state without a version is deleted, and so
-- is an alarm without a delay. `_millis` count from now.
-- * `p_` are ignored. Release 0.2.0 passes them.
--
-- A restore in one transaction locks the tables in another order. The time limit ends the commit before that is taken for a deadlock.
CREATE OR REPLACE FUNCTION @schema@.commit_batch(
  sender text, kinds text[], leases text[], fences bigint[], previous_numbers bigint[], numbers bigint[],
  s_part bigint[], s_key text[], s_version bigint[], s_state text[],
  a_part bigint[], a_key text[], a_slot bigint[], a_millis bigint[], a_failures bigint[],
  r_part bigint[], r_key text[], r_id text[], r_reply text[], r_millis bigint[],
  p_id text[], p_replies text[])
RETURNS TABLE (at_position bigint, its_fence bigint, its_process text, its_sequence bigint)
LANGUAGE plpgsql @settings@ SET lock_timeout = '500ms' AS $$
DECLARE
  -- The positions of the parts whose owner rows have allowed them.
  written bigint[] := '{}';
  -- The positions of the states that had a row.
  replaced int[];
  deleted_alarms tid[];
  moment timestamptz := clock_timestamp();
  ignored text;
BEGIN
  IF pg_is_in_recovery() THEN
    RAISE read_only_sql_transaction USING MESSAGE = 'this server is a standby, and may lag';
  END IF;
  IF previous_numbers <> numbers THEN
    IF current_setting('synchronous_commit') = 'off' THEN
      ignored := set_config('synchronous_commit', 'on', true);
    END IF;
    -- The first claim of a checkpoint makes its owner row.
    IF 'checkpoint' = ANY (kinds) THEN
      INSERT INTO @schema@.owner (kind, lease)
        SELECT p.kind, p.lease FROM unnest(kinds, leases, previous_numbers) p(kind, lease, previous)
        WHERE p.kind = 'checkpoint' AND p.previous IS NULL ON CONFLICT DO NOTHING;
    END IF;

    -- Advance the owner rows. The row lock orders a claim and a commit of the former owner: that commit is either refused, or seen by
    -- all later reads. The second pass finds the rows that have moved while the first one waited. `tables.sql` explains the era.
    FOR pass IN 1..2 LOOP
      WITH accepted AS (
        UPDATE @schema@.owner o
        SET fence = p.fence, process = sender, sequence = p.sequence, era = o.era + (p.kind <> 'checkpoint' AND random() < 0.03)::int
        FROM (SELECT unnest(kinds), unnest(leases), unnest(fences), unnest(previous_numbers), unnest(numbers), generate_subscripts(kinds, 1))
          p(kind, lease, fence, previous, sequence, n)
        WHERE o.ctid = (SELECT ctid FROM @schema@.owner WHERE kind = p.kind AND lease BETWEEN p.lease AND p.lease ORDER BY lease DESC LIMIT 1)
          AND p.n <> ALL (written)
          AND p.sequence IS DISTINCT FROM p.previous
          AND CASE WHEN p.previous IS NULL
            THEN o.fence < p.fence OR (o.fence = p.fence AND o.process = sender AND o.sequence < p.sequence)
            ELSE o.fence = p.fence AND o.process = sender AND o.sequence = p.previous END
        RETURNING p.n::bigint)
      SELECT written || ARRAY(SELECT n FROM accepted) INTO written;
      -- Stop when each part that writes is accepted. The first check is the usual case, and needs no query.
      EXIT WHEN cardinality(written) = cardinality(kinds);
      EXIT WHEN cardinality(written) = (SELECT count(*) FROM unnest(previous_numbers, numbers) p(previous, sequence)
        WHERE p.sequence IS DISTINCT FROM p.previous);
    END LOOP;

    -- The tables are locked first, because rows get a shorter time limit: one that somebody else has locked must not hold up all other keys.
    LOCK @schema@.state, @schema@.alarm, @schema@.receipt IN ROW EXCLUSIVE MODE;
    ignored := set_config('lock_timeout', '50ms', true);
    BEGIN
      -- Write the states.
      IF cardinality(s_part) > 0 THEN
        -- The server compresses rows of about this size and more.
        IF pg_column_size(s_state) > 2000 THEN
          BEGIN
            ignored := set_config('default_toast_compression', 'lz4', true);
          EXCEPTION WHEN invalid_parameter_value OR undefined_object THEN
            -- This server has only its slower method.
          END;
        END IF;
        -- An upsert would visit all versions, and log a lock. So it is left for the states that this does not find.
        WITH updated AS (
          UPDATE @schema@.state t SET version = s.version, state = s.state::json
          FROM (SELECT unnest(s_part), unnest(s_key), unnest(s_version), unnest(s_state), generate_subscripts(s_part, 1))
            s(part, key, version, state, n)
          WHERE t.ctid = (SELECT ctid FROM @schema@.state WHERE kind = kinds[s.part] AND key BETWEEN s.key AND s.key ORDER BY key DESC LIMIT 1)
            AND (t.kind = kinds[s.part] AND t.key = s.key) IS TRUE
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

      -- Write the alarms.
      IF cardinality(a_part) > 0 THEN
        -- A receipt keeps when an alarm first failed, until an hour after its latest failure. The row of the alarm is still the old one.
        IF 0 < ANY (a_failures) THEN
          INSERT INTO @schema@.receipt AS r
            SELECT chr(127) || 'failing-since', kinds[a.part], a.key, (1000 * extract(epoch FROM moment))::bigint, moment + interval '1 hour'
            FROM unnest(a_part, a_key, a_failures) a(part, key, failures)
            WHERE a.part = ANY (written) AND a.failures > 0
            ON CONFLICT (call_id, kind, key) DO UPDATE SET expires_at = excluded.expires_at, reply = CASE
              WHEN (SELECT failures FROM @schema@.alarm WHERE kind = r.kind AND key BETWEEN r.key AND r.key ORDER BY key) > 0 THEN r.reply
              ELSE excluded.reply END;
        END IF;
        INSERT INTO @schema@.alarm
          SELECT kinds[a.part], a.key, a.slot, moment + a.millis * interval '1 ms', a.failures
          FROM unnest(a_part, a_key, a_slot, a_millis, a_failures) a(part, key, slot, millis, failures)
          WHERE a.part = ANY (written) AND a.millis IS NOT NULL
          ON CONFLICT (kind, key) DO UPDATE SET due_at = excluded.due_at, failures = excluded.failures;
        deleted_alarms := ARRAY(
          SELECT t.ctid FROM unnest(a_part, a_key, a_millis) a(part, key, millis), LATERAL (
            SELECT ctid FROM @schema@.alarm
            WHERE kind = kinds[a.part] AND key BETWEEN a.key AND a.key AND a.part = ANY (written) AND a.millis IS NULL
            ORDER BY key FOR UPDATE) t);
        DELETE FROM @schema@.alarm WHERE ctid = ANY (deleted_alarms);
      END IF;

      -- Write the receipts.
      IF cardinality(r_part) > 0 THEN
        INSERT INTO @schema@.receipt
          SELECT r.id, kinds[r.part], r.key, r.reply, moment + r.millis * interval '1 ms'
          FROM (SELECT unnest(r_part), unnest(r_key), unnest(r_id), unnest(r_reply), unnest(r_millis)) r(part, key, id, reply, millis)
          WHERE r.part = ANY (written);
      END IF;
    EXCEPTION WHEN lock_not_available THEN
      -- Blame a key only if its row is locked. It may also have been the lock for extending a table.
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

    -- An earlier attempt may have written a part, and not have reached the standbys. This update changes nothing, but makes the commit
    -- wait for them, and they get that attempt first.
    ignored := set_config('lock_timeout', '5s', true);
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
  END IF;
  IF current_setting('synchronous_commit') = 'off' THEN
    PERFORM set_config('synchronous_commit', 'on', true);
  END IF;
  UPDATE @schema@.state SET version = new_version, state = new_state::json
    WHERE ctid = (SELECT ctid FROM @schema@.state WHERE kind = of_kind AND key BETWEEN of_key AND of_key ORDER BY key DESC LIMIT 1)
      AND (kind = of_kind AND key = of_key) IS TRUE;
  IF NOT FOUND THEN
    INSERT INTO @schema@.state VALUES (of_kind, of_key, new_version, new_state::json)
      ON CONFLICT (kind, key) DO UPDATE SET version = excluded.version, state = excluded.state;
  END IF;
  INSERT INTO @schema@.receipt VALUES (its_id, of_kind, of_key, its_reply, clock_timestamp() + millis * interval '1 ms');
  RETURN number;
END $$;

-- `commit_batch`, and the messages, timers and tasks of the parts that it has written.
--
-- * `h_` are the rows that turns have handled.
-- * `m_` are the new rows. `m_millis` counts from 1970 if `m_is_time`, and else from now. Without it, the row is a dead letter.
-- * The rarer changes are arrays in JSON, or NULL. `updates` has failures and the results of tasks, `erasures` the erased keys, and
-- `cancellations` the names of timers and tasks.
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
  erased_receipts tid[];
  latest bigint;
  erasure record;
BEGIN
  FOR at_position, its_fence, its_process, its_sequence IN SELECT * FROM @schema@.commit_batch(
    sender => sender, kinds => kinds, leases => leases, fences => fences, previous_numbers => previous_numbers, numbers => numbers,
    s_part => s_part, s_key => s_key, s_version => s_version, s_state => s_state,
    a_part => a_part, a_key => a_key, a_slot => a_slot, a_millis => a_millis, a_failures => a_failures,
    r_part => r_part, r_key => r_key, r_id => r_id, r_reply => r_reply, r_millis => r_millis,
    p_id => p_id, p_replies => p_replies)
  LOOP
    unwritten := unwritten || at_position;
    RETURN NEXT;
  END LOOP;

  LOCK @schema@.message IN ROW EXCLUSIVE MODE;
  -- Rows that somebody else has locked must not hold up all other keys. But an update may wait for another commit that extends the
  -- table. So the rows of each update are first locked under this short limit, and then changed under a longer one.
  ignored := set_config('lock_timeout', '10ms', true);
  BEGIN
    -- Record failures and results. Here and below, the keys are compared because ids can return after a restore, and `due_at` is
    -- checked because an operator may have set a row aside since it was read.
    IF updates IS NOT NULL THEN
      PERFORM FROM json_to_recordset(updates::json) u(part bigint, id bigint), LATERAL (
        SELECT FROM @schema@.message WHERE id = u.id AND u.part <> ALL (unwritten) FOR NO KEY UPDATE) t;
      ignored := set_config('lock_timeout', '500ms', true);
      -- Only a result has a body, and it turns its task into a timer.
      UPDATE @schema@.message t
        SET due_at = moment + u.millis * interval '1 ms', failures = u.failures, error = u.error,
          body = coalesce(u.body, t.body), version = coalesce(u.version, t.version), trace = coalesce(u.trace, t.trace),
          task = CASE WHEN u.body IS NULL THEN t.task END,
          failing_since = CASE WHEN u.body IS NULL THEN coalesce(t.failing_since, moment) END
        FROM json_to_recordset(updates::json)
          u(part bigint, key text, id bigint, millis bigint, failures bigint, error text, body text, version bigint, trace text)
        WHERE u.part <> ALL (unwritten) AND t.id = ANY (ARRAY[u.id]) AND t.key = u.key AND t.due_at IS NOT NULL;
      ignored := set_config('lock_timeout', '10ms', true);
    END IF;

    -- Delete the handled rows. Each must still be there.
    IF cardinality(h_part) > 0 THEN
      DELETE FROM @schema@.message t USING unnest(h_part, h_key, h_id) h(part, key, id)
        WHERE h.part <> ALL (unwritten) AND t.id = ANY (ARRAY[h.id]) AND t.key = h.key AND t.due_at IS NOT NULL;
      GET DIAGNOSTICS deleted = ROW_COUNT;
      -- The first check is the usual case, and needs no query.
      IF deleted < cardinality(h_part) THEN
        IF deleted < (SELECT count(*) FROM unnest(h_part) part WHERE part <> ALL (unwritten)) THEN
          RAISE 'a message was removed or set aside during its turn';
        END IF;
      END IF;
    END IF;

    -- Erase keys. `id` is the call that erases, `millis` how long the emptied receipts stay at most, and `entries` how many entries of
    -- the history are deleted at once.
    IF erasures IS NOT NULL THEN
      FOR erasure IN
        SELECT * FROM json_to_recordset(erasures::json) e(part bigint, key text, slot bigint, id text, millis bigint, entries bigint)
        WHERE e.part <> ALL (unwritten)
      LOOP
        -- Delete its mailbox and its dead letters.
        DELETE FROM @schema@.message WHERE id = ANY (
          ARRAY(SELECT id FROM @schema@.message
            WHERE kind = kinds[erasure.part] AND slot = erasure.slot AND key = erasure.key AND name IS NULL AND due_at IS NOT NULL)
          || ARRAY(SELECT id FROM @schema@.message WHERE kind = kinds[erasure.part] AND key = erasure.key AND due_at IS NULL));

        -- Empty its receipts, which the index `receipt_key` finds. An expired one that is locked is being swept, so only the locks of
        -- the others are waited for.
        erased_receipts := ARRAY(SELECT ctid FROM @schema@.receipt
          WHERE key BETWEEN erasure.key AND erasure.key AND kind = kinds[erasure.part] AND call_id IS DISTINCT FROM erasure.id
          ORDER BY key FOR NO KEY UPDATE SKIP LOCKED);
        erased_receipts := erased_receipts || ARRAY(SELECT ctid FROM @schema@.receipt
          WHERE key BETWEEN erasure.key AND erasure.key AND kind = kinds[erasure.part] AND call_id IS DISTINCT FROM erasure.id
            AND expires_at > clock_timestamp()
          ORDER BY key FOR NO KEY UPDATE);
        ignored := set_config('lock_timeout', '500ms', true);
        UPDATE @schema@.receipt SET reply = '', expires_at = least(expires_at, moment + erasure.millis * interval '1 ms')
          WHERE ctid = ANY (erased_receipts);
        ignored := set_config('lock_timeout', '10ms', true);

        -- Erase its history. A key without one needs no right to change that table.
        latest := (SELECT sequence FROM @schema@.history WHERE kind = kinds[erasure.part] AND key = erasure.key ORDER BY sequence DESC LIMIT 1);
        CONTINUE WHEN latest IS NULL;
        IF NOT (has_any_column_privilege('@schema@.history', 'UPDATE') AND has_table_privilege('@schema@.history', 'DELETE')) THEN
          -- The server's own error would pass for an outage, and not for the fault of this one change.
          RAISE 'its history cannot be erased, because this role may not update and delete entries';
        END IF;
        -- The latest entry becomes the tombstone. Like a receipt, it is waited for only if it has not expired.
        PERFORM FROM @schema@.history
          WHERE kind = kinds[erasure.part] AND key = erasure.key AND sequence = latest AND expires_at > clock_timestamp() FOR UPDATE;
        ignored := set_config('lock_timeout', '500ms', true);
        UPDATE @schema@.history
          SET committed_at = moment, expires_at = 'epoch', bytes = 0, trigger = 'erasure',
            variant = NULL, sender_kind = NULL, sender_key = NULL, trace_id = NULL, recorded = NULL
          WHERE kind = kinds[erasure.part] AND key = erasure.key AND sequence = latest AND expires_at > clock_timestamp();
        ignored := set_config('lock_timeout', '10ms', true);
        PERFORM @schema@.sweep_history_of(kinds[erasure.part], erasure.key, latest, erasure.entries);
      END LOOP;
    END IF;

    -- Cancel timers and tasks. With a name, the subquery finds the first row from that name on, which goes if it has the name.
    -- Without one, it has no limit, and all named rows of the key go.
    IF cancellations IS NOT NULL THEN
      DELETE FROM @schema@.message WHERE id = ANY (ARRAY(
        SELECT t.id FROM json_to_recordset(cancellations::json) c(part bigint, key text, name text), LATERAL (
          SELECT id, name FROM @schema@.message WHERE kind = kinds[c.part] AND key = c.key AND name >= coalesce(c.name, '')
          ORDER BY name LIMIT CASE WHEN c.name IS NOT NULL THEN 1 END) t
        WHERE c.part <> ALL (unwritten) AND (c.name IS NULL OR t.name = c.name)));
    END IF;
  EXCEPTION WHEN lock_not_available THEN
    RAISE SQLSTATE 'LH001' USING MESSAGE = 'another transaction has locked one of its messages, timers, tasks, receipts or entries';
  END;

  -- Insert the new rows. The owner row puts the commits of a sender in order, so the ids of its messages ascend.
  ignored := set_config('lock_timeout', '500ms', true);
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
-- An entry expires after `y_millis`, but not before the stored entry before it. `y_earliest` is ignored. Release 0.2.0 passes it.
-- An empty array stands for one of only NULLs.
CREATE OR REPLACE FUNCTION @schema@.append_history(unwritten bigint[], y_part bigint[], y_kind text[], y_key text[], y_sequence bigint[],
  y_trigger text[], y_variant text[], y_sender_kind text[], y_sender_key text[], y_trace_id text[], y_recorded text[], y_millis bigint[],
  y_earliest bigint[])
RETURNS void LANGUAGE plpgsql @settings@ SET lock_timeout = '500ms' AS $$
DECLARE
  moment timestamptz := clock_timestamp();
  -- For each entry, the number of the first entry of its key in this batch.
  first_numbers bigint[] := y_sequence;
  ignored text;
BEGIN
  -- An erasure comes here without entries, and needs no right to append.
  IF cardinality(y_part) = 0 THEN
    RETURN;
  END IF;
  -- The entries of a key follow each other.
  FOR n IN 2..cardinality(y_part) LOOP
    IF y_part[n] = y_part[n - 1] AND y_key[n] = y_key[n - 1] THEN
      first_numbers[n] := first_numbers[n - 1];
    END IF;
  END LOOP;
  -- This waits for a step of `correct_expiries`, whose changes the next statement then sees.
  ignored := pg_advisory_xact_lock_shared(hashtextextended('leasehold expiries @name@', 0));
  -- The second lookup is needed only where a history begins, or has a gap. It costs more, because it checks all entries of the key on
  -- a page of the index.
  INSERT INTO @schema@.history
    SELECT y.sequence, moment,
      greatest(moment + y.millis * interval '1 ms', coalesce(
        (SELECT expires_at FROM @schema@.history WHERE kind = y.kind AND key = y.key AND sequence = y.first_number - 1),
        (SELECT expires_at FROM @schema@.history WHERE kind = y.kind AND key = y.key AND sequence < y.first_number ORDER BY sequence DESC LIMIT 1))),
      coalesce(octet_length(y.recorded), 0), y.kind, y.key, y.trigger, y.variant, y.sender_kind, y.sender_key, y.trace_id, y.recorded::json
    FROM (SELECT unnest(y_part), unnest(y_kind), unnest(y_key), unnest(y_sequence), unnest(y_trigger), unnest(y_variant),
      unnest(y_sender_kind), unnest(y_sender_key), unnest(y_trace_id), unnest(y_recorded), unnest(y_millis), unnest(first_numbers))
      y(part, kind, key, sequence, trigger, variant, sender_kind, sender_key, trace_id, recorded, millis, first_number)
    WHERE y.part <> ALL (unwritten);
END $$;
