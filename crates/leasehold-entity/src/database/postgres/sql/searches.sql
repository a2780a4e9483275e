-- Each search concerns the `shards` that a replica leads, in a group of `shard_count`, and finds up to `most` rows.

-- The oldest due alarms, except those of some keys.
CREATE OR REPLACE FUNCTION @schema@.due_alarms(of_kind text, shard_count bigint, shards bigint[], except_keys text[], most bigint)
RETURNS TABLE (its_key text, its_slot bigint) LANGUAGE plpgsql @settings@ AS $$
BEGIN
  RETURN QUERY SELECT key, slot FROM @schema@.alarm
    WHERE kind = of_kind AND due_at <= now() AND slot % shard_count = ANY (shards) AND key NOT IN (SELECT unnest(except_keys))
    ORDER BY due_at LIMIT most;
END $$;

-- Visits the first message of each mailbox behind a position, and then finds the keys with due timers, which have no slot here. It
-- costs one probe for each mailbox, and one for each slot of another replica. `running` and `full_keys` are ignored.
-- Release 0.2.0 passes them.
CREATE OR REPLACE FUNCTION @schema@.due_messages(of_kind text, shard_count bigint, shards bigint[], after_slot bigint, after_key text,
  except_keys text[], running bigint[], full_keys text[], most bigint)
RETURNS TABLE (its_key text, its_slot bigint, is_due boolean) LANGUAGE plpgsql @settings@ AS $$
DECLARE
  visited bigint := 0;
  is_timer boolean := true;
BEGIN
  WHILE visited < most LOOP
    SELECT key, slot, failures = 0 OR due_at <= now() INTO its_key, its_slot, is_due FROM @schema@.message
      WHERE kind = of_kind AND (slot, key) > (after_slot, after_key) AND name IS NULL AND due_at IS NOT NULL
      ORDER BY slot, key, id LIMIT 1;
    EXIT WHEN NOT FOUND;
    IF its_slot % shard_count = ANY (shards) THEN
      after_slot := its_slot;
      after_key := its_key;
      visited := visited + 1;
      RETURN NEXT;
    ELSE
      -- All keys of this slot belong to another replica.
      after_slot := its_slot + 1;
      after_key := '';
    END IF;
  END LOOP;
  RETURN QUERY SELECT key, NULL::bigint, true FROM @schema@.message
    WHERE kind = of_kind AND (task IS NULL) = is_timer AND name IS NOT NULL AND due_at <= now() AND slot % shard_count = ANY (shards)
      AND key NOT IN (SELECT unnest(except_keys))
    ORDER BY due_at LIMIT most;
END $$;

-- The oldest due tasks, except those that run, those of some types, and those of a type that belong to a key.
CREATE OR REPLACE FUNCTION @schema@.due_tasks(of_kind text, shard_count bigint, shards bigint[], running bigint[], except_tasks text[],
  e_task text[], e_key text[], most bigint)
RETURNS TABLE (its_key text, its_task text) LANGUAGE plpgsql @settings@ AS $$
DECLARE
  is_timer boolean := false;
BEGIN
  RETURN QUERY SELECT key, task FROM @schema@.message
    WHERE kind = of_kind AND (task IS NULL) = is_timer AND name IS NOT NULL AND due_at <= now() AND slot % shard_count = ANY (shards)
      AND task <> ALL (except_tasks) AND id NOT IN (SELECT unnest(running)) AND (task, key) NOT IN (SELECT * FROM unnest(e_task, e_key))
    ORDER BY due_at LIMIT most;
END $$;

-- Counts up to `most` waiting messages of a kind in a range of slots. `admitted` counts at most `most_of_key` for each key, and
-- `full_keys` have that many. `oldest_millis` is how long the first message, or the first due timer, has waited. The range that
-- begins with slot 0 also counts up to `most` dead letters of the whole kind.
CREATE OR REPLACE FUNCTION @schema@.count_slots(of_kind text, most_of_key bigint, most bigint, first_slot bigint, last_slot bigint)
RETURNS TABLE (waiting bigint, admitted bigint, dead bigint, oldest_millis bigint, full_keys text[])
LANGUAGE plpgsql @settings@ AS $$
DECLARE
  first_id bigint;
  is_timer boolean := true;
BEGIN
  SELECT coalesce(sum(n), 0), coalesce(sum(least(n, most_of_key)), 0), min(id), coalesce(array_agg(key) FILTER (WHERE n >= most_of_key), '{}')
    INTO waiting, admitted, first_id, full_keys FROM (
      SELECT key, count(*) AS n, min(id) AS id FROM (
        SELECT slot, key, id FROM @schema@.message
        WHERE kind = of_kind AND slot BETWEEN first_slot AND last_slot AND name IS NULL AND due_at IS NOT NULL
        ORDER BY slot, key LIMIT most) counted
      GROUP BY slot, key) mailboxes;
  dead := 0;
  IF first_slot = 0 THEN
    dead := (SELECT count(*) FROM (SELECT FROM @schema@.message WHERE kind = of_kind AND due_at IS NULL LIMIT most) counted);
  END IF;
  oldest_millis := 1000 * date_part('epoch', now() - least(
    now(),
    (SELECT sent_at FROM @schema@.message WHERE id = first_id),
    (SELECT due_at FROM @schema@.message WHERE kind = of_kind AND (task IS NULL) = is_timer AND name IS NOT NULL ORDER BY due_at LIMIT 1)));
  RETURN NEXT;
END $$;

-- `count_slots` for all slots.
CREATE OR REPLACE FUNCTION @schema@.count_messages(of_kind text, most_of_key bigint, most bigint)
RETURNS TABLE (waiting bigint, admitted bigint, dead bigint, oldest_millis bigint, full_keys text[])
LANGUAGE plpgsql @settings@ AS $$
BEGIN
  RETURN QUERY SELECT * FROM @schema@.count_slots(of_kind, most_of_key, most, first_slot => 0, last_slot => 4095);
END $$;

-- Runs one of the rare statements of a replica or of the program `leasehold`, with the rights of its caller, and returns each row as
-- texts. A statement cannot change the settings of the planner for itself, and a session behind a pooler does not keep them.
CREATE OR REPLACE FUNCTION @schema@.run_statement(statement text, VARIADIC parameters text[] DEFAULT '{}')
RETURNS SETOF text[] LANGUAGE plpgsql @settings@ AS $$
DECLARE
  result record;
BEGIN
  IF statement !~ '^SELECT|RETURNING' THEN
    EXECUTE statement USING parameters[1], parameters[2], parameters[3], parameters[4], parameters[5], parameters[6];
    RETURN;
  END IF;
  FOR result IN EXECUTE statement USING parameters[1], parameters[2], parameters[3], parameters[4], parameters[5], parameters[6] LOOP
    RETURN NEXT ARRAY(SELECT value FROM json_each_text(to_json(result)));
  END LOOP;
END $$;
