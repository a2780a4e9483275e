-- Messages, timers and tasks. Replicas of release 0.1.4 ignore them.
<<messages>>
DECLARE
  patience text := current_setting('lock_timeout');
BEGIN
-- The tables of release 0.1.5 lack the trigger, and get the functions anew.
EXIT messages WHEN NOT EXISTS (SELECT FROM @schema@.layout WHERE version = 1)
  OR EXISTS (SELECT FROM pg_trigger WHERE tgrelid = to_regclass('@schema@.message') AND tgname = 'advance_ids');

IF to_regclass('@schema@.message') IS NULL THEN
-- The sender's commit inserts a row, and the receiver's commit deletes it.
CREATE TABLE @schema@.message (
  id          bigint GENERATED ALWAYS AS IDENTITY (CACHE 1) PRIMARY KEY,
  kind        text COLLATE "C" NOT NULL,
  key         text COLLATE "C" NOT NULL,
  slot        bigint NOT NULL,
  name        text COLLATE "C", -- of a timer or task
  task        text,             -- the kind of a task that has no result yet
  task_id     text,
  sender_kind text,
  sender_key  text,
  version     bigint,           -- of the protocol; NULL if it is not to be checked
  body        text NOT NULL,
  trace       text,
  hops        bigint NOT NULL DEFAULT 0,
  sent_at     timestamptz NOT NULL,
  due_at      timestamptz,      -- NULL for a dead letter
  failures    bigint NOT NULL DEFAULT 0,
  error       text
-- Vacuum would need an exclusive lock to shorten the table, which is often empty.
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 10000, vacuum_truncate = false);
-- Each statement below asks for an order that only the right index has, so its plan does not depend on statistics.
CREATE INDEX message_mailbox ON @schema@.message (kind, slot, key, id) WHERE name IS NULL AND due_at IS NOT NULL;
CREATE INDEX message_dead ON @schema@.message (kind, key) WHERE due_at IS NULL;
CREATE UNIQUE INDEX message_name ON @schema@.message (kind, key, name) WHERE name IS NOT NULL;
CREATE INDEX message_due ON @schema@.message (kind, (task IS NULL), due_at) WHERE name IS NOT NULL;
CREATE INDEX message_due_of_key ON @schema@.message (kind, (task IS NULL), key, due_at) WHERE name IS NOT NULL;

-- Sends a message within the caller's transaction. That needs SELECT on `assignment`, and INSERT on `message`.
CREATE OR REPLACE FUNCTION @schema@.send(kind text, key text, message json) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  hash bytea := sha256(convert_to(key, 'UTF8'));
BEGIN
  IF NOT EXISTS (SELECT FROM @schema@.assignment a WHERE a.kind = send.kind) THEN
    RAISE invalid_parameter_value USING MESSAGE = format('this database has never had entities of the kind %L', kind);
  ELSIF coalesce(octet_length(key), 0) NOT BETWEEN 1 AND 200 THEN
    RAISE invalid_parameter_value USING MESSAGE = 'the key of an entity must have 1 to 200 bytes';
  ELSIF message IS NULL OR octet_length(message::text) > 262144 THEN
    RAISE invalid_parameter_value USING MESSAGE = 'a message must be JSON of at most 262144 bytes';
  END IF;
  INSERT INTO @schema@.message (kind, key, slot, body, sent_at, due_at) VALUES (
    send.kind, send.key, get_byte(hash, 6) % 16 * 256 + get_byte(hash, 7), send.message, clock_timestamp(), clock_timestamp());
END $$;
-- A literal or a parameter without a type is taken for a text.
CREATE OR REPLACE FUNCTION @schema@.send(kind text, key text, message text) RETURNS void LANGUAGE sql
  AS $$ SELECT @schema@.send($1, $2, $3::pg_catalog.json) $$;
CREATE OR REPLACE FUNCTION @schema@.send(kind text, key text, message jsonb) RETURNS void LANGUAGE sql
  AS $$ SELECT @schema@.send($1, $2, $3::pg_catalog.json) $$;
@grants of message@END IF;

-- A mailbox is in the order of its ids. Logical replication copies the rows without the sequence, which would then issue lower ids.
-- Senders need no right on the sequence, or on this function.
CREATE OR REPLACE FUNCTION @schema@.advance_ids() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER @settings@ AS $$
DECLARE
  ids regclass := pg_get_serial_sequence(TG_RELID::regclass::text, 'id');
  issued bigint;
  highest bigint;
BEGIN
  -- The table may have got another owner than this function.
  IF has_sequence_privilege(ids, 'UPDATE') THEN
    issued := coalesce(pg_sequence_last_value(ids), 0);
    highest := (SELECT id FROM @schema@.message WHERE id > issued ORDER BY id DESC LIMIT 1);
    -- Mostly, another sender has taken that id meanwhile.
    IF highest > coalesce(pg_sequence_last_value(ids), 0) THEN
      PERFORM pg_advisory_xact_lock(hashtextextended('leasehold ids', TG_RELID::bigint));
      IF highest > coalesce(pg_sequence_last_value(ids), 0) THEN
        RAISE LOG 'the sequence % was behind its table, and goes on from %', ids, setval(ids, highest);
      END IF;
    END IF;
  END IF;
  RETURN NULL;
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
  updates text, erasures text, cancellations text)
RETURNS TABLE (at_position bigint, its_fence bigint, its_process text, its_sequence bigint)
LANGUAGE plpgsql @settings@ SET lock_timeout = '500ms' AS $$
DECLARE
  unwritten bigint[] := '{}';
  moment timestamptz := clock_timestamp();
  deleted bigint;
  ignored text;
  places tid[];
  e record;
BEGIN
  FOR at_position, its_fence, its_process, its_sequence IN SELECT * FROM @schema@.commit_batch(
    sender, kinds, leases, fences, previous_numbers, numbers, s_part, s_key, s_version, s_state,
    a_part, a_key, a_slot, a_millis, a_failures, r_part, r_key, r_id, r_reply, r_millis)
  LOOP
    unwritten := unwritten || at_position;
    RETURN NEXT;
  END LOOP;
  LOCK @schema@.message IN ROW EXCLUSIVE MODE;
  -- Rows that somebody else has locked must not hold up all other keys.
  ignored := set_config('lock_timeout', '10ms', true);
  BEGIN
    -- The keys are compared because ids can return after a restore.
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
        WHERE u.part <> ALL (unwritten) AND t.id = ANY (ARRAY[u.id]) AND t.key IS NOT DISTINCT FROM u.key;
      ignored := set_config('lock_timeout', '10ms', true);
    END IF;
    IF cardinality(h_part) > 0 THEN
      DELETE FROM @schema@.message t USING unnest(h_part, h_key, h_id) h(part, key, id)
        WHERE h.part <> ALL (unwritten) AND t.id = ANY (ARRAY[h.id]) AND t.key IS NOT DISTINCT FROM h.key;
      GET DIAGNOSTICS deleted = ROW_COUNT;
      IF deleted < cardinality(h_part) THEN
        IF deleted < (SELECT count(*) FROM unnest(h_part) part WHERE part <> ALL (unwritten)) THEN
          RAISE 'a message was removed from the table during its turn';
        END IF;
      END IF;
    END IF;
    IF erasures IS NOT NULL THEN
      FOR e IN SELECT * FROM json_to_recordset(erasures::json) x(part bigint, key text, slot bigint, id text, millis bigint)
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
    RAISE SQLSTATE 'LH001' USING MESSAGE = 'another transaction has locked one of its messages, timers, tasks or receipts';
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

-- `read_batch`, and the due messages, timers and tasks of the keys at some of its positions.
CREATE OR REPLACE FUNCTION @schema@.read_messages(tables text[], kinds text[], keys text[], ids text[],
  p_position bigint[], p_slot bigint[], p_tasks bigint[], running bigint[], most_rows bigint, most_bytes bigint)
RETURNS TABLE (at_position bigint, first_number bigint, its_json text, second_number bigint, its_name text, its_task text,
  its_task_id text, its_sender_kind text, its_sender_key text, its_version bigint, its_trace text, its_hops bigint, its_failures bigint)
LANGUAGE plpgsql @settings@ AS $$
BEGIN
  RETURN QUERY SELECT *, NULL::text, NULL::text, NULL::text, NULL::text, NULL::text, NULL::bigint, NULL::text, NULL::bigint, NULL::bigint
    FROM @schema@.read_batch(tables, kinds, keys, ids);
  RETURN QUERY SELECT p.n, t.id, t.body, (date_part('epoch', now() - t.due_at) * 1000)::bigint, t.name, t.task, t.task_id,
      t.sender_kind, t.sender_key, t.version, t.trace, t.hops, t.failures
    FROM unnest(p_position, p_slot) p(n, slot), LATERAL (
      SELECT *, sum(octet_length(body)) OVER earlier AS bytes, bool_and(failures = 0 OR due_at <= now()) OVER earlier AS is_due FROM (
        SELECT * FROM @schema@.message WHERE kind = kinds[p.n] AND slot = p.slot AND key BETWEEN keys[p.n] AND keys[p.n]
          AND name IS NULL AND due_at IS NOT NULL ORDER BY key, id LIMIT most_rows) page
      WINDOW earlier AS (ROWS UNBOUNDED PRECEDING)) t
    WHERE t.is_due AND t.bytes - octet_length(t.body) < most_bytes;
  RETURN QUERY SELECT p.n, t.id, t.body, (date_part('epoch', now() - t.due_at) * 1000)::bigint, t.name, t.task, t.task_id,
      t.sender_kind, t.sender_key, t.version, t.trace, t.hops, t.failures
    FROM unnest(p_position, p_tasks) p(n, tasks), LATERAL (VALUES (true, most_rows), (false, p.tasks)) sort(is_timer, most), LATERAL (
      SELECT *, sum(octet_length(body)) OVER (ROWS UNBOUNDED PRECEDING) AS bytes FROM (
        SELECT * FROM @schema@.message WHERE kind = kinds[p.n] AND (task IS NULL) = sort.is_timer AND key BETWEEN keys[p.n] AND keys[p.n]
          AND name IS NOT NULL AND id <> ALL (running) ORDER BY key, due_at LIMIT sort.most) page) t
    WHERE t.due_at <= now() AND t.bytes - octet_length(t.body) < most_bytes;
END $$;

-- Visits the first message of each mailbox behind a position, and then finds the keys with due timers and tasks, which have no slot
-- here. It costs one probe for each mailbox, and one for each slot of another replica.
CREATE OR REPLACE FUNCTION @schema@.due_messages(of_kind text, shard_count bigint, shards bigint[], after_slot bigint, after_key text,
  except_keys text[], running bigint[], full_keys text[], most bigint)
RETURNS TABLE (its_key text, its_slot bigint, is_due boolean) LANGUAGE plpgsql @settings@ AS $$
DECLARE
  visited bigint := 0;
  is_timer boolean;
BEGIN
  WHILE visited < most LOOP
    SELECT key, slot, failures = 0 OR due_at <= now() INTO its_key, its_slot, is_due FROM @schema@.message
      WHERE kind = of_kind AND (slot, key) > (after_slot, after_key) AND name IS NULL AND due_at IS NOT NULL ORDER BY slot, key, id LIMIT 1;
    EXIT WHEN NOT FOUND;
    IF its_slot % shard_count = ANY (shards) THEN
      after_slot := its_slot;
      after_key := its_key;
      visited := visited + 1;
      RETURN NEXT;
    ELSE
      after_slot := its_slot + 1;
      after_key := '';
    END IF;
  END LOOP;
  FOREACH is_timer IN ARRAY ARRAY[true, false] LOOP
    RETURN QUERY SELECT key, NULL::bigint, true FROM @schema@.message
      WHERE kind = of_kind AND (task IS NULL) = is_timer AND name IS NOT NULL AND due_at <= now() AND slot % shard_count = ANY (shards)
        AND key NOT IN (SELECT unnest(except_keys)) AND id NOT IN (SELECT unnest(running))
      ORDER BY due_at LIMIT most;
    EXIT WHEN running IS NULL;
    except_keys := except_keys || full_keys;
  END LOOP;
END $$;

CREATE OR REPLACE FUNCTION @schema@.count_messages(of_kind text, most_of_key bigint, most bigint)
RETURNS TABLE (waiting bigint, admitted bigint, dead bigint, oldest_millis bigint, full_keys text[])
LANGUAGE plpgsql @settings@ SET enable_hashagg = off AS $$
DECLARE
  first_id bigint;
  is_timer boolean := true;
BEGIN
  SELECT coalesce(sum(n), 0), coalesce(sum(least(n, most_of_key)), 0), min(id), coalesce(array_agg(key) FILTER (WHERE n >= most_of_key), '{}')
    INTO waiting, admitted, first_id, full_keys FROM (
      SELECT key, count(*) AS n, min(id) AS id FROM (
        SELECT slot, key, id FROM @schema@.message WHERE kind = of_kind AND name IS NULL AND due_at IS NOT NULL
        ORDER BY slot, key LIMIT most) counted
      GROUP BY slot, key) mailboxes;
  dead := (SELECT count(*) FROM (SELECT FROM @schema@.message WHERE kind = of_kind AND due_at IS NULL LIMIT most) counted);
  oldest_millis := 1000 * date_part('epoch', now() - least(now(), (SELECT sent_at FROM @schema@.message WHERE id = first_id), (
    SELECT due_at FROM @schema@.message WHERE kind = of_kind AND (task IS NULL) = is_timer AND name IS NOT NULL
    ORDER BY due_at LIMIT 1)));
  RETURN NEXT;
END $$;

-- Commits queue up while this waits for a transaction that has sent a message.
PERFORM set_config('lock_timeout', '2s', true);
CREATE TRIGGER advance_ids BEFORE INSERT ON @schema@.message FOR EACH STATEMENT EXECUTE FUNCTION @schema@.advance_ids();
PERFORM set_config('lock_timeout', patience, true);
EXCEPTION WHEN duplicate_table OR duplicate_object OR unique_violation OR insufficient_privilege OR read_only_sql_transaction
  OR lock_not_available THEN
  RAISE WARNING 'the table of messages was not made or upgraded: %', SQLERRM;
END messages;

-- Without this index, an erasure reads all receipts. Commits wait while it is built, so that is left to you if there are many.
IF to_regclass('@schema@.message') IS NOT NULL AND to_regclass('@schema@.receipt_key') IS NULL THEN
  BEGIN
    IF pg_relation_size('@schema@.receipt') > 64 * 1024 * 1024 THEN
      RAISE WARNING 'there are many receipts, so run this yourself: CREATE INDEX CONCURRENTLY receipt_key ON @schema@.receipt (key)';
    ELSE
      CREATE INDEX receipt_key ON @schema@.receipt (key);
    END IF;
  EXCEPTION WHEN duplicate_table OR unique_violation OR insufficient_privilege OR read_only_sql_transaction THEN
    RAISE WARNING 'the receipts were not indexed by their keys: %', SQLERRM;
  END;
END IF;
