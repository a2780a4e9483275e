-- The functions that other roles call compare names under the collation C, whichever their arguments have.

-- Fails unless the name is valid. The rules are about its UTF-8, so that they are the same in each encoding.
-- An invalid name may be anything, so the error does not quote it.
CREATE OR REPLACE FUNCTION @schema@.topic_check_name(what text, name text) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  bytes CONSTANT text COLLATE "C" := encode(convert_to(name, 'UTF8'), 'hex');
  longest CONSTANT integer := @max name@ - CASE what COLLATE "C" WHEN 'relay' THEN length('@relay@') ELSE 0 END;
BEGIN
  IF (length(bytes) BETWEEN 2 AND 2 * longest AND bytes !~ '^(..)*([01].|7f|c2[89].)|^20|20$') IS NOT TRUE THEN
    RAISE invalid_parameter_value USING MESSAGE = format('the name of a %s is invalid: use 1 to %s bytes, without '
      'control characters, and without a space at either end', what, longest);
  END IF;
  IF what COLLATE "C" <> 'topic' AND starts_with(name COLLATE "C", '@relay@') THEN
    RAISE invalid_parameter_value USING MESSAGE = format('the name of a %s must not begin with @relay@, which is reserved: '
      'subscribe_relay and the functions relay_* add it, and a relay cannot be split', what);
  END IF;
END$$;

-- Appends a record in the caller's transaction, and returns its id. It refuses a text that has no form in UTF-8, which
-- could be neither numbered nor read. It qualifies each name, because to set the search path would slow it down.
CREATE OR REPLACE FUNCTION @schema@.append(topic text, key text, value json, trace text DEFAULT NULL) RETURNS uuid
LANGUAGE plpgsql SECURITY DEFINER
AS $$
DECLARE
  new_id CONSTANT pg_catalog.uuid := pg_catalog.gen_random_uuid();
  json_text CONSTANT pg_catalog.text := value::pg_catalog.text;
BEGIN
  -- The usual names need no call.
  IF (pg_catalog.octet_length(topic) OPERATOR(pg_catalog.<=) @max name@
    AND topic COLLATE pg_catalog."C" OPERATOR(pg_catalog.~) '^[!-~]+$') IS NOT TRUE
  THEN
    PERFORM @schema@.topic_check_name('topic', topic);
  END IF;
  IF (pg_catalog.octet_length(pg_catalog.convert_to(key, 'UTF8')) OPERATOR(pg_catalog.<=) @max key@
    AND pg_catalog.octet_length(pg_catalog.convert_to(json_text, 'UTF8')) OPERATOR(pg_catalog.<=) @max value@
    AND (trace IS NULL OR pg_catalog.octet_length(pg_catalog.convert_to(trace, 'UTF8')) OPERATOR(pg_catalog.<=) 1024)) IS NOT TRUE
  THEN
    IF key IS NULL THEN
      RAISE invalid_parameter_value USING MESSAGE = pg_catalog.format('a record of the topic %s has the key NULL: pass a '
        'text, as with coalesce(key, '''')', topic);
    ELSIF value IS NULL THEN
      RAISE invalid_parameter_value USING MESSAGE = pg_catalog.format('a record of the topic %s has the value NULL: pass '
        'JSON, as with coalesce(value, ''null'')', topic);
    END IF;
    RAISE invalid_parameter_value USING MESSAGE = pg_catalog.format('a record of the topic %s needs a key of at most '
      '@max key@ bytes, and a value of at most @max value@, and may have a trace of 1024; these have %s, %s and %s: '
      'keep large data in a table, and append its key', topic,
      pg_catalog.octet_length(pg_catalog.convert_to(key, 'UTF8')), pg_catalog.octet_length(pg_catalog.convert_to(json_text, 'UTF8')),
      COALESCE(pg_catalog.octet_length(pg_catalog.convert_to(trace, 'UTF8')), 0));
  END IF;
  INSERT INTO @schema@.topic_pending (added_at, id, topic, key, trace, value)
    VALUES (pg_catalog.clock_timestamp(), new_id, topic, key, trace, json_text);
  RETURN new_id;
END$$;

-- Returns the highest number. This function sets no `search_path`, because only our other functions call it, and it
-- runs with the settings of its caller.
CREATE OR REPLACE FUNCTION @schema@.topic_head(t text) RETURNS bigint
LANGUAGE plpgsql STABLE
AS $$
BEGIN
  RETURN coalesce((SELECT r.number FROM @schema@.topic_record r WHERE r.topic = t ORDER BY r.number DESC LIMIT 1), 0);
END$$;

-- Returns the key of an advisory lock. A topic has one for its numbers, and one for its subscriptions.
CREATE OR REPLACE FUNCTION @schema@.topic_lock(t text, part text) RETURNS bigint
LANGUAGE plpgsql IMMUTABLE
AS $$
BEGIN
  RETURN hashtextextended(concat_ws(' ', 'leasehold topic', '@schema@', part, t), 0);
END$$;

-- Numbers the oldest visible records, up to two limits that may be NULL. The caller has the lock of the numbers. The
-- cost is the time of the search, which grows while an old snapshot keeps deleted rows.
CREATE OR REPLACE FUNCTION @schema@.topic_number(t text, max_records bigint, max_bytes bigint, OUT has_more boolean, OUT cost interval)
LANGUAGE plpgsql
AS $$
DECLARE
  began CONSTANT timestamptz := clock_timestamp();
  new_stamp CONSTANT bigint := extract(epoch FROM began) * 1000000;
  oldest bigint;
  head bigint;
BEGIN
  oldest := (SELECT p.arrival FROM @schema@.topic_pending p WHERE p.topic = t ORDER BY p.arrival LIMIT 1);
  cost := clock_timestamp() - began;
  has_more := false;
  IF oldest IS NULL THEN
    RETURN;
  END IF;
  -- Reading the sequence locks it. A repair locks the table first, so the other order could deadlock.
  LOCK TABLE @schema@.topic_pending IN ROW EXCLUSIVE MODE;
  IF @schema@.topic_is_ahead_of_sequence(t) THEN
    PERFORM @schema@.topic_advance_sequence();
  END IF;
  head := @schema@.topic_head(t);
  -- This begins at the start again. An earlier record may have committed since, and then a later one of its key.
  -- It deletes by the primary key, so it also takes a row whose value is updated meanwhile.
  WITH chosen AS (
    SELECT min(s.arrival) AS lowest, max(s.arrival) FILTER (WHERE (s.before >= max_bytes) IS NOT TRUE) AS highest,
      (count(*) = max_records OR max(s.before) >= max_bytes) IS TRUE AS is_full
    FROM (SELECT p.arrival, sum(octet_length(p.value)) OVER (ORDER BY p.arrival ROWS UNBOUNDED PRECEDING) - octet_length(p.value) AS before
      FROM @schema@.topic_pending p WHERE p.topic = t ORDER BY p.arrival LIMIT max_records) s
  ), moved AS (
    DELETE FROM @schema@.topic_pending p
    WHERE p.topic = t AND p.arrival BETWEEN (SELECT c.lowest FROM chosen c) AND (SELECT c.highest FROM chosen c) RETURNING p.*
  ), numbered AS (
    INSERT INTO @schema@.topic_record (number, stamp, hash, added_at, id, topic, key, trace, value)
    SELECT head + row_number() OVER (ORDER BY m.arrival), new_stamp,
      ('x' || encode(substr(sha256(convert_to(m.key, 'UTF8')), 1, 8), 'hex'))::bit(64)::bigint,
      m.added_at, m.id, m.topic, m.key, m.trace, m.value
    FROM moved m
  )
  SELECT c.is_full INTO has_more FROM chosen c;
END$$;

-- Numbers what has committed to each topic, unless another session does, and returns a row for each. The slots are
-- the lowest eight bits of the hashes after the known head, or NULL if there are too many. has_more is NULL if another
-- session has the lock of the numbers.
CREATE OR REPLACE FUNCTION @schema@.topic_look(topics text[], known_heads bigint[])
RETURNS TABLE (head bigint, has_more boolean, cost_micros bigint, slots text)
LANGUAGE plpgsql @entry@
AS $$
DECLARE
  began CONSTANT timestamptz := clock_timestamp();
  t text COLLATE "C";
  known bigint;
  share bigint;
  has_checked_sequence boolean := false;
BEGIN
  -- Above that level, it would number from an old snapshot, and make the transactions of producers fail.
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    RAISE feature_not_supported USING MESSAGE = 'to number records, begin with SET TRANSACTION ISOLATION LEVEL READ COMMITTED';
  END IF;
  FOR i IN 1..cardinality(topics) LOOP
    t := topics[i];
    known := known_heads[i];
    has_more := NULL;
    cost_micros := 0;
    IF pg_try_advisory_xact_lock(@schema@.topic_lock(t, 'numbers')) THEN
      -- Only another topic may still show that the sequence is behind. To ask them all is too costly for each look.
      IF NOT has_checked_sequence AND coalesce(known, 0) = 0
        AND (@schema@.topic_head(t) > 0
          OR (SELECT p.arrival FROM @schema@.topic_pending p WHERE p.topic = t ORDER BY p.arrival LIMIT 1) IS NOT NULL)
      THEN
        PERFORM @schema@.topic_advance_sequence();
        has_checked_sequence := true;
      END IF;
      -- Many backlogs together must not outlast a timeout, or none of them would ever move.
      share := CASE WHEN clock_timestamp() - began < interval '250 ms' THEN 1 ELSE 100 END;
      SELECT n.has_more, extract(epoch FROM n.cost) * 1000000 INTO has_more, cost_micros
        FROM @schema@.topic_number(t, 10000 / share, 16777216 / share) n;
    END IF;
    head := @schema@.topic_head(t);
    slots := CASE WHEN head = known THEN '' END;
    IF head - known BETWEEN 1 AND 500 THEN
      slots := (SELECT string_agg((r.hash & 255)::text, ' ') FROM @schema@.topic_record r
        WHERE r.topic = t AND r.number > known AND r.number <= head);
    END IF;
    RETURN NEXT;
  END LOOP;
END$$;

-- Numbers what has committed, and waits for any other session that does. Returns the highest number, or NULL if it has
-- left records for the next call.
CREATE OR REPLACE FUNCTION @schema@.topic_number_next(of_topic text) RETURNS bigint
LANGUAGE plpgsql @entry@
AS $$
DECLARE
  t CONSTANT text COLLATE "C" := of_topic;
  is_complete boolean;
BEGIN
  PERFORM pg_advisory_xact_lock(@schema@.topic_lock(t, 'numbers'));
  SELECT NOT l.has_more INTO is_complete FROM @schema@.topic_look(ARRAY[t], ARRAY[NULL::bigint]) l;
  RETURN CASE WHEN is_complete THEN @schema@.topic_head(t) END;
END$$;

-- Returns the records of a shard after an offset, from one snapshot, and then a row with the outcome:
--   records    and the number and stamp up to which the shard has no further one, unless a limit has ended the read
--   diverged   the topic does not have the record of the offset
--   trimmed    and the number before the oldest record that follows the offset
CREATE OR REPLACE FUNCTION @schema@.topic_read(of_topic text, shard integer, shards integer, after bigint, its_stamp bigint, max_records bigint)
RETURNS TABLE (number bigint, stamp bigint, id uuid, key text, value text, added_micros bigint, trace text, outcome text, head bigint)
LANGUAGE plpgsql STABLE @entry@
AS $$
DECLARE
  t CONSTANT text COLLATE "C" := of_topic;
  highest CONSTANT bigint := @schema@.topic_head(t);
  next_number bigint;
  last_number bigint;
  records bigint := 0;
  bytes bigint := 0;
BEGIN
  next_number := (SELECT r.number FROM @schema@.topic_record r WHERE r.topic = t AND r.number > after ORDER BY r.number LIMIT 1);
  IF after > highest OR its_stamp <> (SELECT r.stamp FROM @schema@.topic_record r WHERE r.topic = t AND r.number = after) THEN
    outcome := 'diverged';
  ELSIF next_number - 1 > after THEN
    outcome := 'trimmed';
    number := next_number - 1;
  ELSE
    IF after < highest THEN
      last_number := least(highest, after + @max read numbers@);
      FOR number, stamp, id, key, value, added_micros, trace IN
        SELECT r.number, r.stamp, r.id, r.key, r.value, (extract(epoch FROM r.added_at) * 1000000)::bigint, r.trace
        FROM @schema@.topic_record r
        WHERE r.topic = t AND r.number > after AND r.number <= last_number AND r.hash & (shards - 1) = shard
        ORDER BY r.number LIMIT max_records
      LOOP
        RETURN NEXT;
        records := records + 1;
        bytes := bytes + octet_length(value);
        EXIT WHEN bytes >= @max read bytes@;
      END LOOP;
      SELECT NULL, NULL, NULL, NULL, NULL, NULL, NULL INTO number, stamp, id, key, value, added_micros, trace;
      IF records < max_records AND bytes < @max read bytes@ THEN
        SELECT r.number, r.stamp INTO number, stamp FROM @schema@.topic_record r
          WHERE r.topic = t AND r.number <= last_number ORDER BY r.number DESC LIMIT 1;
      END IF;
    END IF;
    outcome := 'records';
  END IF;
  head := highest;
  RETURN NEXT;
END$$;

-- Returns the highest number of each of these hashes that has a record in a range, which is no longer than that of a read.
CREATE OR REPLACE FUNCTION @schema@.topic_last_numbers(of_topic text, hashes bigint[], after bigint, up_to bigint)
RETURNS TABLE (hash bigint, number bigint)
LANGUAGE plpgsql STABLE @entry@
AS $$
DECLARE
  t CONSTANT text COLLATE "C" := of_topic;
BEGIN
  -- With IS TRUE, the hashes are a set in memory, and not the other side of a join.
  RETURN QUERY SELECT r.hash, max(r.number) FROM @schema@.topic_record r
    WHERE r.topic = t AND r.number > after AND r.number <= least(up_to, after + @max read numbers@)
      AND (r.hash IN (SELECT unnest(hashes))) IS TRUE
    GROUP BY r.hash;
END$$;

-- Returns whether an offset may be stored. If the numbering of its record has survived, so has each earlier one.
CREATE OR REPLACE FUNCTION @schema@.topic_confirm(topic text, consumer text, shards integer, number bigint, stamp bigint) RETURNS boolean
LANGUAGE plpgsql STABLE @entry@
AS $$
BEGIN
  RETURN (@schema@.topic_shards(topic, consumer) = shards AND EXISTS (SELECT FROM @schema@.topic_record r
    WHERE r.topic = topic_confirm.topic COLLATE "C" AND r.number = topic_confirm.number AND r.stamp = topic_confirm.stamp)) IS TRUE;
END$$;

REVOKE ALL ON FUNCTION @schema@.topic_check_name, @schema@.topic_head, @schema@.topic_lock, @schema@.topic_number FROM PUBLIC;

