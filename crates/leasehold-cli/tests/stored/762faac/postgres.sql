SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;
CREATE SCHEMA leasehold;
CREATE FUNCTION leasehold.advisory_locks(OUT key bigint, OUT xact text, OUT pid integer) RETURNS SETOF record
    LANGUAGE sql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
  SELECT l.classid::bigint << 32 | l.objid::bigint, l.virtualtransaction, l.pid
  FROM pg_locks l JOIN pg_database d ON d.oid = l.database
  WHERE l.locktype = 'advisory' AND l.objsubid = 1 AND l.granted AND d.datname = current_database()
$$;
CREATE FUNCTION leasehold.append(topic text, key text, value json, trace text DEFAULT NULL::text) RETURNS uuid
    LANGUAGE plpgsql SECURITY DEFINER
    AS $_$
DECLARE
  new_id CONSTANT pg_catalog.uuid := pg_catalog.gen_random_uuid();
  json_text CONSTANT pg_catalog.text := value::pg_catalog.text;
BEGIN
  -- The usual names need no call.
  IF (pg_catalog.octet_length(topic) OPERATOR(pg_catalog.<=) 80
    AND topic COLLATE pg_catalog."C" OPERATOR(pg_catalog.~) '^[!-~]+$') IS NOT TRUE
  THEN
    PERFORM "leasehold".topic_check_name('topic', topic);
  END IF;
  IF (pg_catalog.octet_length(pg_catalog.convert_to(key, 'UTF8')) OPERATOR(pg_catalog.<=) 1024
    AND pg_catalog.octet_length(pg_catalog.convert_to(json_text, 'UTF8')) OPERATOR(pg_catalog.<=) 1048576
    AND (trace IS NULL OR pg_catalog.octet_length(pg_catalog.convert_to(trace, 'UTF8')) OPERATOR(pg_catalog.<=) 1024)) IS NOT TRUE
  THEN
    RAISE invalid_parameter_value USING MESSAGE = pg_catalog.format('a record of the topic %s needs a key of at most '
      '1024 bytes, and a value of at most 1048576, and may have a trace of 1024; these have %s, %s and %s: '
      'keep large data in a table, and append its key', topic,
      COALESCE(pg_catalog.octet_length(pg_catalog.convert_to(key, 'UTF8'))::pg_catalog.text, 'NULL'),
      COALESCE(pg_catalog.octet_length(pg_catalog.convert_to(json_text, 'UTF8'))::pg_catalog.text, 'NULL'),
      COALESCE(pg_catalog.octet_length(pg_catalog.convert_to(trace, 'UTF8')), 0));
  END IF;
  INSERT INTO "leasehold".topic_pending (added_at, id, topic, key, trace, value)
    VALUES (pg_catalog.clock_timestamp(), new_id, topic, key, trace, json_text);
  RETURN new_id;
END$_$;
CREATE FUNCTION leasehold.blocked(resource text, lease text, presented bigint, xacts text[]) RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
  PERFORM pg_stat_clear_snapshot();
  RAISE EXCEPTION USING ERRCODE = 'lock_not_available',
    MESSAGE = format('fence %s was not accepted in time: the mark of resource %s for lease %s is locked by %s',
      presented, resource, lease, coalesce(nullif(array_to_string(ARRAY(
        SELECT CASE WHEN l.pid IS NULL THEN format('prepared transaction %L (user %s)', p.gid, p.owner)
          ELSE format('session %s (user %s, application %L, state %s)', l.pid, a.usename, a.application_name,
            coalesce(a.state || coalesce(': ' || a.wait_event, ''), 'hidden')) END
        FROM pg_catalog.pg_locks l
          LEFT JOIN pg_catalog.pg_stat_activity a ON a.pid = l.pid
          LEFT JOIN pg_catalog.pg_locks x
            ON l.pid IS NULL AND x.virtualtransaction = l.virtualtransaction AND x.locktype = 'transactionid'
          LEFT JOIN pg_catalog.pg_prepared_xacts p ON p.transaction = x.transactionid
        WHERE l.granted AND (l.pid <> pg_backend_pid() OR p.gid IS NOT NULL) AND l.virtualtransaction = ANY (xacts)
        GROUP BY 1 ORDER BY max(age(coalesce(a.backend_xid, p.transaction))) DESC NULLS LAST LIMIT 8
      ), ', '), ''), 'another transaction')),
    HINT = 'Repeat the transaction. If that one is stuck, end it with pg_terminate_backend or ROLLBACK PREPARED.';
END$$;
CREATE FUNCTION leasehold.check_floor() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET row_security TO 'off'
    AS $$
DECLARE
  highest bigint;
BEGIN
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    -- It finds the row, and fails if marks were removed since the snapshot.
    INSERT INTO "leasehold".mark VALUES (E'\tfloor', '', 1) ON CONFLICT DO NOTHING;
  END IF;
  SELECT max(f.fence) INTO highest FROM "leasehold".mark f WHERE f.resource = E'\tfloor' AND starts_with(NEW.lease, f.lease);
  IF NEW.fence < highest THEN
    RAISE EXCEPTION USING ERRCODE = 'LH001', DETAIL = concat_ws(E'\n', NEW.resource, NEW.lease, NEW.fence, highest),
      MESSAGE = format('stale fence %s: marks of leases like %s were retired up to %s; this holder''s lease is over, stop its work',
        NEW.fence, NEW.lease, highest);
  END IF;
  RETURN NULL;
END$$;
CREATE FUNCTION leasehold.create_guards(guarded regclass, resource text, lease text) RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE
  part regclass;
BEGIN
  FOR part IN
    WITH RECURSIVE part (id) AS (
      SELECT guarded::oid UNION SELECT i.inhrelid FROM pg_inherits i JOIN part ON i.inhparent = part.id
    ) SELECT id FROM part
  LOOP
    EXECUTE format('CREATE OR REPLACE TRIGGER leasehold_guard BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON %s
      FOR EACH STATEMENT EXECUTE FUNCTION "leasehold".guard(%L, %L)', part, resource, lease);
  END LOOP;
  IF (SELECT relkind = 'p' FROM pg_class WHERE oid = guarded) THEN
    EXECUTE format('CREATE OR REPLACE TRIGGER leasehold_guard_row AFTER INSERT OR UPDATE OR DELETE ON %s FOR EACH ROW
      WHEN (current_setting(''leasehold.guarded'', true) IS DISTINCT FROM
        concat_ws(E''\n'', %L, %L, current_setting(''leasehold.fence'', true)))
      EXECUTE FUNCTION "leasehold".guard(%L, %L)', guarded, resource, lease, resource, lease);
  END IF;
END$$;
CREATE FUNCTION leasehold.fenced(resource text, lease text, presented bigint) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET row_security TO 'off'
    AS $$
DECLARE
  highest bigint;
  place CONSTANT bigint := hashtextextended(resource, hashtextextended(lease, 1279349576));
  tokens CONSTANT bigint := hashtextextended('"leasehold"', place);
  held text;
  own_timeout text;
  is_raised boolean;
BEGIN
  IF presented IS NULL OR presented NOT BETWEEN 1 AND 9007199254740991 THEN
    RAISE EXCEPTION USING ERRCODE = 'LH004', DETAIL = coalesce(presented::text, 'none'),
      MESSAGE = format('%s is not a fence token: tokens are whole numbers from 1 to 9007199254740991',
        coalesce(presented::text, 'nothing'));
  END IF;
  LOOP
    SELECT m.fence INTO highest FROM "leasehold".mark m WHERE m.resource = fenced.resource AND m.lease = fenced.lease;
    held := NULL;
    -- The usual case of lock_mark, without the cost of calling it.
    IF highest = presented AND pg_try_advisory_xact_lock_shared(tokens # presented) THEN
      held := CASE WHEN pg_try_advisory_xact_lock_shared(place) THEN 'shared' END;
    END IF;
    IF held IS NULL THEN
      held := "leasehold".lock_mark(resource, lease, presented);
    END IF;
    SELECT m.fence INTO highest FROM "leasehold".mark m WHERE m.resource = fenced.resource AND m.lease = fenced.lease;
    IF highest = presented AND held IS NULL THEN
      -- An operator has just repaired the mark.
      CONTINUE;
    ELSIF highest = presented AND current_setting('transaction_isolation') = 'read committed' THEN
      -- It was read after the queue let us in, so no other transaction raises it before this one has ended.
      EXIT;
    ELSIF highest = presented THEN
      -- It may have been read from a snapshot that is older than a raise. Then the lock fails. The lock is shared, so
      -- writes under the same token do not wait for each other.
      PERFORM FROM "leasehold".mark m
        WHERE m.resource = fenced.resource AND m.lease = fenced.lease AND m.fence = presented FOR SHARE;
      EXIT WHEN FOUND;
    ELSIF highest NOT BETWEEN 1 AND 9007199254740991 THEN
      RAISE EXCEPTION USING ERRCODE = 'LH005', DETAIL = concat_ws(E'\n', resource, lease, presented, highest),
        MESSAGE = format('the mark of resource %s for lease %s is %s, which is not a fence token: inspect it, then repair it', resource, lease, highest);
    ELSIF presented < highest THEN
      RAISE EXCEPTION USING ERRCODE = 'LH001', DETAIL = concat_ws(E'\n', resource, lease, presented, highest),
        MESSAGE = format('stale fence %s: resource %s has accepted %s; this holder''s lease is over, stop its work',
          presented, resource, highest);
    -- 2^43: 279 years of a clock in milliseconds.
    ELSIF presented - highest > 8796093022208 THEN
      RAISE EXCEPTION USING ERRCODE = 'LH003', DETAIL = concat_ws(E'\n', resource, lease, presented, highest),
        MESSAGE = format('fence %s is implausibly far above %s, the highest that resource %s has accepted: check where the token is from',
          presented, highest, resource);
    ELSIF held = 'exclusive' THEN
      -- No writer holds the row now, but an operator may.
      own_timeout := current_setting('lock_timeout');
      BEGIN
        PERFORM set_config('lock_timeout', ceil(extract(epoch FROM "leasehold".wait_limit()) * 1000)::text, true);
        IF highest IS NULL THEN
          INSERT INTO "leasehold".mark VALUES (fenced.resource, fenced.lease, presented) ON CONFLICT DO NOTHING;
        ELSE
          UPDATE "leasehold".mark m SET fence = presented
            WHERE m.resource = fenced.resource AND m.lease = fenced.lease AND m.fence < presented;
        END IF;
        is_raised := FOUND;
        PERFORM set_config('lock_timeout', own_timeout, true);
      EXCEPTION WHEN lock_not_available THEN
        PERFORM "leasehold".blocked(resource, lease, presented, ARRAY(
          SELECT l.virtualtransaction FROM pg_locks l JOIN pg_database d ON d.oid = l.database
          WHERE d.datname = current_database() AND l.granted AND l.mode <> 'AccessShareLock'
            AND l.relation = '"leasehold".mark'::regclass));
      END;
      EXIT WHEN is_raised;
    END IF;
    -- Another transaction has raised the mark: read it again.
  END LOOP;
END$$;
CREATE FUNCTION leasehold.fenced(resource character varying, lease text, presented bigint) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
  IF ("leasehold".highest(resource, lease) OPERATOR(pg_catalog.=) presented) IS NOT TRUE THEN
    PERFORM "leasehold".lock_mark(resource, lease, presented);
  END IF;
  PERFORM "leasehold".fenced(resource::pg_catalog.text, lease, presented);
END$$;
CREATE FUNCTION leasehold.former_writers(place bigint, presented bigint, OUT xact text, OUT pid integer) RETURNS SETOF record
    LANGUAGE sql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
  SELECT l.xact, l.pid FROM "leasehold".advisory_locks() l, hashtextextended('"leasehold"', place) tokens
  WHERE l.pid <> pg_backend_pid() GROUP BY l.xact, l.pid
  HAVING bool_or(l.key IN (place, ~place))
    AND bool_or(l.key # tokens BETWEEN greatest(1, presented - 8796093022208) AND presented - 1)
    AND NOT bool_or(l.key # tokens BETWEEN presented AND presented + 8796093022208)
$$;
CREATE FUNCTION leasehold.guard() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET row_security TO 'off'
    AS $_$
DECLARE
  setting CONSTANT text := coalesce(TG_ARGV[2], 'leasehold.fence');
  presented CONSTANT text := coalesce(current_setting(setting, true), '');
  issued CONSTANT text := current_setting('leasehold.issued', true);
  place CONSTANT bigint := hashtextextended(TG_ARGV[0], hashtextextended(TG_ARGV[1], 1279349576));
BEGIN
  IF presented !~ '^[0-9]{1,16}$'
    OR TG_ARGV[2] IS NULL AND starts_with(issued, presented || ' ') AND issued <> presented || ' ' || TG_ARGV[1] THEN
    RAISE EXCEPTION USING ERRCODE = 'LH002', DETAIL = TG_ARGV[0],
      MESSAGE = format('%I.%I accepts writes only under a fence token of lease %s', TG_TABLE_SCHEMA, TG_TABLE_NAME, TG_ARGV[1]),
      HINT = format('First in the transaction: SELECT fenced(%L, %L, the fence), set_config(%L, the fence, true)',
        TG_ARGV[0], TG_ARGV[1], setting);
  END IF;
  -- The statement has its snapshot already. If it must wait for a former holder, it cannot see what that one commits.
  IF NOT EXISTS (SELECT FROM "leasehold".mark m
    WHERE m.resource = TG_ARGV[0] AND m.lease = TG_ARGV[1] AND m.fence >= presented::bigint)
  THEN
    IF NOT (CASE WHEN pg_try_advisory_xact_lock(~place) THEN pg_try_advisory_xact_lock(place) ELSE false END) THEN
      IF "leasehold".lock_mark(TG_ARGV[0], TG_ARGV[1], presented::bigint) = 'exclusive' THEN
        RAISE EXCEPTION USING ERRCODE = 'serialization_failure',
          MESSAGE = format('a former holder of lease %s was writing when this statement began', TG_ARGV[1]),
          HINT = format('Repeat the transaction, and begin it with: SELECT fenced(%L, %L, %s)', TG_ARGV[0], TG_ARGV[1], presented);
      END IF;
    END IF;
  END IF;
  PERFORM "leasehold".fenced(TG_ARGV[0], TG_ARGV[1], presented::bigint);
  -- For the rows that this transaction writes under the same token: see guard_table.
  PERFORM set_config('leasehold.guarded', concat_ws(E'\n', TG_ARGV[0], TG_ARGV[1], presented), true);
  RETURN NULL;
END$_$;
CREATE FUNCTION leasehold.guard_group() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET row_security TO 'off'
    AS $_$
DECLARE
  resource CONSTANT text := TG_ARGV[0];
  group_name CONSTANT text := TG_ARGV[1];
  issued CONSTANT text := current_setting('leasehold.issued', true);
  presented CONSTANT text := split_part(issued, ' ', 1);
  lease CONSTANT text := substr(issued, length(presented) + 2);
  place CONSTANT bigint := hashtextextended(resource, hashtextextended(lease, 1279349576));
BEGIN
  IF (presented ~ '^[0-9]{1,16}$' AND (lease = group_name
    OR starts_with(lease, group_name || '/shard/') OR starts_with(lease, group_name || '/partition/'))) IS NOT TRUE
  THEN
    RAISE EXCEPTION USING ERRCODE = 'LH002', DETAIL = resource,
      MESSAGE = format('%s accepts writes only under a fence token of group %s', TG_RELID::regclass, group_name),
      HINT = format('First in the transaction: SELECT "leasehold".fenced(%L, LEASE, FENCE), set_config(%L, %L, true)',
        resource, 'leasehold.issued', 'FENCE LEASE');
  END IF;
  -- As in guard, a statement that must wait for a former holder has too old a snapshot.
  IF (CASE WHEN "leasehold".highest(resource, lease) >= presented::bigint THEN false
    WHEN CASE WHEN pg_try_advisory_xact_lock(~place) THEN pg_try_advisory_xact_lock(place) END THEN false
    ELSE "leasehold".lock_mark(resource, lease, presented::bigint) = 'exclusive' END)
  THEN
    RAISE serialization_failure USING MESSAGE = format('a former holder of lease %s was writing when this statement began', lease);
  END IF;
  PERFORM "leasehold".fenced(resource, lease, presented::bigint);
  PERFORM set_config('leasehold.guarded', concat_ws(E'\n', resource, group_name, 'group', issued), true);
  RETURN NULL;
END$_$;
CREATE FUNCTION leasehold.guard_table(guarded regclass, resource text, lease text) RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE
  -- A zero byte follows each argument of a trigger.
  zero CONSTANT bytea := decode('00', 'hex');
  own CONSTANT bytea := zero || convert_to(lease, getdatabaseencoding()) || zero;
  sibling CONSTANT bytea := zero || convert_to(substring(lease FROM '^.*?/(?:shard|partition)/'), getdatabaseencoding());
  former record;
BEGIN
  SELECT t.tgargs, t.tgfoid = '"leasehold".guard_group'::regproc AS is_for_group, position(own IN t.tgargs) = 0 AS is_for_other
    INTO former FROM pg_trigger t WHERE t.tgrelid = guarded AND t.tgname = 'leasehold_guard';
  IF former.is_for_group OR former.is_for_other AND position(sibling IN former.tgargs) > 0 THEN
    RAISE duplicate_object USING MESSAGE = format('a guard for lease %s would lock other shards out of %s: call '
      'guard_table_for_group with the name of their group, or first drop the trigger leasehold_guard', lease, guarded);
  ELSIF former.is_for_other THEN
    RAISE WARNING '% was guarded for another lease, which can no longer write to it', guarded;
  END IF;
  PERFORM "leasehold".create_guards(guarded, resource, lease);
END$$;
CREATE FUNCTION leasehold.guard_table_for_group(guarded regclass, resource text, group_name text) RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE
  action CONSTANT text := format('EXECUTE FUNCTION "leasehold".guard_group(%L, %L)', resource, group_name);
  own CONSTANT bytea := decode('00', 'hex') || convert_to(group_name, getdatabaseencoding()) || decode('00', 'hex');
  parts regclass[] := ARRAY[guarded];
BEGIN
  IF (guarded IS NOT NULL AND resource <> '' AND group_name <> '') IS NOT TRUE THEN
    RAISE invalid_parameter_value USING MESSAGE = 'guard_table_for_group needs a table, and the names of a resource and of a group';
  END IF;
  IF (SELECT position(own IN t.tgargs) = 0 FROM pg_trigger t WHERE t.tgrelid = guarded AND t.tgname = 'leasehold_guard') THEN
    RAISE WARNING '% had another guard, and now admits only the leases of group %', guarded, group_name;
  END IF;
  WHILE cardinality(parts) > 0 LOOP
    EXECUTE format('CREATE OR REPLACE TRIGGER leasehold_guard BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON %s %s', parts[1], action);
    parts := parts[2:] || ARRAY(SELECT i.inhrelid::regclass FROM pg_inherits i WHERE i.inhparent = parts[1]);
  END LOOP;
  IF (SELECT relkind = 'p' FROM pg_class WHERE oid = guarded) THEN
    EXECUTE format('CREATE OR REPLACE TRIGGER leasehold_guard_row AFTER INSERT OR UPDATE OR DELETE ON %s FOR EACH ROW
      WHEN (current_setting(''leasehold.guarded'', true) IS DISTINCT FROM concat(%L, current_setting(''leasehold.issued'', true))) %s',
      guarded, concat_ws(E'\n', resource, group_name, 'group', ''), action);
  END IF;
END$$;
CREATE FUNCTION leasehold.highest(resource text, lease text) RETURNS bigint
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET row_security TO 'off'
    AS $$
BEGIN
  RETURN (SELECT m.fence FROM "leasehold".mark m WHERE m.resource = highest.resource AND m.lease = highest.lease);
END$$;
CREATE FUNCTION leasehold.lock_mark(resource text, lease text, presented bigint) RETURNS text
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE
  place CONSTANT bigint := hashtextextended(resource, hashtextextended(lease, 1279349576));
  turn CONSTANT bigint := ~place;
  deadline CONSTANT timestamptz := clock_timestamp() + "leasehold".wait_limit();
  highest bigint := "leasehold".highest(resource, lease);
BEGIN
  IF place IS NULL THEN
    RAISE EXCEPTION USING ERRCODE = 'not_null_violation', MESSAGE = 'a mark needs the names of a resource and of a lease';
  END IF;
  -- A token that will be refused must not end anybody's session.
  IF presented IS NULL OR presented NOT BETWEEN 1 AND 9007199254740991 THEN
    RETURN NULL;
  ELSIF highest NOT BETWEEN greatest(1, presented - 8796093022208) AND presented THEN
    RETURN NULL;
  END IF;
  PERFORM pg_advisory_xact_lock_shared(hashtextextended('"leasehold"', place) # presented);
  BEGIN
    PERFORM "leasehold".wait_for(turn, false, deadline, resource, lease, presented);
    -- Only now is it known whether this transaction is the one that raises the mark.
    highest := "leasehold".highest(resource, lease);
    IF highest >= presented THEN
      RAISE SQLSTATE 'LH000';
    END IF;
    PERFORM "leasehold".wait_for(place, false, deadline, resource, lease, presented);
    RETURN 'exclusive';
  EXCEPTION WHEN SQLSTATE 'LH000' THEN
    -- Only a rollback gives up a lock before the transaction ends.
  END;
  IF highest > presented THEN
    RETURN NULL;
  END IF;
  PERFORM "leasehold".wait_for(place, true, deadline, resource, lease, presented);
  RETURN 'shared';
END$$;
CREATE FUNCTION leasehold.marks_revision() RETURNS integer
    LANGUAGE sql
    AS $$SELECT 2 -- -7524250025952955536$$;
CREATE FUNCTION leasehold.relay_consumer(t text, relay text) RETURNS text
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
  PERFORM "leasehold".topic_check_name('topic', t), "leasehold".topic_check_name('relay', relay);
  RETURN 'relay:' || relay;
END$$;
CREATE FUNCTION leasehold.relay_copy(q uuid, t text, after bigint, last bigint, moment timestamp with time zone) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
  k text COLLATE "C";
  lowest bigint;
  queued bigint;
  firsts bigint[] := '{}';
  oldest bigint;
BEGIN
  FOR k, lowest, queued IN
    SELECT r.key, min(r.number),
      (SELECT d.number FROM "leasehold".relay_delivery d WHERE d.queue = q AND d.key = r.key ORDER BY d.number DESC LIMIT 1)
    FROM "leasehold".topic_record r WHERE r.topic = t AND r.number > after AND r.number <= last GROUP BY r.key
  LOOP
    -- The offset was rewound. Rows beyond it may be millions, so they stay until their own records are copied.
    IF queued >= lowest THEN
      DELETE FROM "leasehold".relay_delivery d WHERE d.queue = q AND d.key = k AND d.number BETWEEN lowest AND last;
      UPDATE "leasehold".relay_delivery d SET due = NULL, failures = 0, error = NULL
        WHERE d.queue = q AND d.key = k AND num_nonnulls(d.due) = 1 AND d.number =
          (SELECT o.number FROM "leasehold".relay_delivery o WHERE o.queue = q AND o.key = k AND o.number > last ORDER BY o.number LIMIT 1);
      queued := (SELECT d.number FROM "leasehold".relay_delivery d
        WHERE d.queue = q AND d.key = k AND d.number < lowest ORDER BY d.number DESC LIMIT 1);
    END IF;
    IF queued IS NULL THEN
      firsts := firsts || lowest;
    END IF;
  END LOOP;
  WITH copied AS (
    INSERT INTO "leasehold".relay_delivery (number, added_at, due, queue, id, key, trace, value)
    SELECT r.number, r.added_at, CASE WHEN r.number = ANY (firsts) THEN moment END, q, r.id, r.key, r.trace, r.value
    FROM "leasehold".topic_record r WHERE r.topic = t AND r.number > after AND r.number <= last RETURNING number
  )
  SELECT min(c.number) INTO oldest FROM copied c;
  -- A trim may have seen the offset before a rewind. The next read then finds the gap.
  IF oldest IS DISTINCT FROM after + 1 THEN
    RAISE serialization_failure USING MESSAGE = format('the record %s of the topic %s was trimmed before it was copied', after + 1, t);
  END IF;
END$$;
CREATE FUNCTION leasehold.relay_discard(topic text, relay text) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET row_security TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET max_parallel_workers_per_gather TO '0'
    AS $$
DECLARE
  t CONSTANT text COLLATE "C" := topic;
  who CONSTANT text COLLATE "C" := "leasehold".relay_consumer(t, relay COLLATE "C");
BEGIN
  PERFORM "leasehold".topic_lock_subscription(t, who);
  PERFORM "leasehold".relay_drop(t, who, true);
  RETURN "leasehold".unsubscribe(t, who);
END$$;
CREATE FUNCTION leasehold.relay_drop(t text, who text, may_discard boolean) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
  q uuid;
BEGIN
  PERFORM "leasehold".relay_lock(t, who);
  DELETE FROM "leasehold".relay_queue r WHERE r.topic = t AND r.consumer = who RETURNING r.queue INTO q;
  IF may_discard THEN
    DELETE FROM "leasehold".relay_delivery d WHERE d.queue = q;
  ELSIF EXISTS (SELECT FROM "leasehold".relay_delivery d WHERE d.queue = q) THEN
    RAISE dependent_objects_still_exist USING MESSAGE = format('records of the topic %s wait for the relay %s: let it '
      'deliver them, or drop them with discard, which is relay_discard in SQL', t, substr(who, length('relay:') + 1));
  END IF;
END$$;
CREATE FUNCTION leasehold.relay_error(hex text) RETURNS text
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
  RETURN convert_from(decode(hex, 'hex'), 'UTF8');
EXCEPTION WHEN untranslatable_character THEN
  RETURN left(encode(decode(hex, 'hex'), 'escape'), 1000);
END$$;
CREATE FUNCTION leasehold.relay_find(t text, who text) RETURNS uuid
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
  q CONSTANT uuid := (SELECT r.queue FROM "leasehold".relay_queue r WHERE r.topic = t AND r.consumer = who);
BEGIN
  IF q IS NULL THEN
    RAISE undefined_object USING MESSAGE = format('the topic %s has no relay %s: check both names, or subscribe it', t,
      substr(who, length('relay:') + 1));
  END IF;
  RETURN q;
END$$;
CREATE FUNCTION leasehold.relay_hasten(q uuid, last bigint, max_keys bigint, moment timestamp with time zone) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
  UPDATE "leasehold".relay_delivery d SET due = moment WHERE d.ctid = ANY (ARRAY(
    SELECT o.ctid FROM "leasehold".relay_delivery o
    WHERE o.queue = q AND least(o.failures, 1) = 1 AND o.due > moment AND o.number <= coalesce(last, 9223372036854775807)
    ORDER BY o.due, o.number LIMIT max_keys));
END$$;
CREATE FUNCTION leasehold.relay_lock(t text, who text) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
  INSERT INTO "leasehold".progress AS p (consumer, source) VALUES (who, ("leasehold".topic_sources(t, 1))[1])
  ON CONFLICT (consumer, source) DO UPDATE SET position = p.position;
END$$;
CREATE FUNCTION leasehold.relay_parked(of_topic text, of_consumer text, max_keys bigint) RETURNS TABLE(queue uuid, key text, id uuid, added_at timestamp with time zone, failures integer, due timestamp with time zone, error text)
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET row_security TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET max_parallel_workers_per_gather TO '0'
    AS $$
DECLARE
  q CONSTANT uuid := "leasehold".relay_find(of_topic COLLATE "C", of_consumer COLLATE "C");
BEGIN
  RETURN QUERY SELECT d.queue, d.key, d.id, d.added_at, d.failures, d.due, d.error FROM "leasehold".relay_delivery d
    WHERE d.queue = q AND least(d.failures, 1) = 1 AND d.due IS NOT NULL ORDER BY d.due, d.number LIMIT max_keys;
END$$;
CREATE FUNCTION leasehold.relay_pop(q uuid, k text, n bigint, its_id uuid, moment timestamp with time zone) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
  DELETE FROM "leasehold".relay_delivery d
    WHERE d.queue = q AND d.key = k AND d.number = n AND d.id = its_id AND num_nonnulls(d.due) = 1;
  IF NOT FOUND THEN
    RETURN false;
  END IF;
  UPDATE "leasehold".relay_delivery d SET due = moment WHERE d.queue = q AND d.key = k AND d.number =
    (SELECT o.number FROM "leasehold".relay_delivery o WHERE o.queue = q AND o.key = k AND o.number > n ORDER BY o.number LIMIT 1);
  RETURN true;
END$$;
CREATE FUNCTION leasehold.relay_retry(topic text, relay text, key text) RETURNS bigint
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET row_security TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET max_parallel_workers_per_gather TO '0'
    AS $$
DECLARE
  t CONSTANT text COLLATE "C" := topic;
  who CONSTANT text COLLATE "C" := "leasehold".relay_consumer(t, relay COLLATE "C");
  k CONSTANT text COLLATE "C" := key;
  q uuid;
BEGIN
  PERFORM "leasehold".relay_lock(t, who);
  q := "leasehold".relay_find(t, who);
  IF k IS NULL THEN
    PERFORM "leasehold".relay_hasten(q, NULL::bigint, NULL::bigint, clock_timestamp());
    RETURN (SELECT count(*) FROM (SELECT FROM "leasehold".relay_delivery d
      WHERE d.queue = q AND least(d.failures, 1) = 1 AND d.due IS NOT NULL ORDER BY d.due) s);
  END IF;
  UPDATE "leasehold".relay_delivery d SET due = least(d.due, clock_timestamp()) WHERE d.queue = q AND d.key = k AND d.failures > 0
    AND d.number = (SELECT o.number FROM "leasehold".relay_delivery o WHERE o.queue = q AND o.key = k ORDER BY o.number LIMIT 1);
  RETURN FOUND::integer;
END$$;
CREATE FUNCTION leasehold.relay_round(of_topic text, of_consumer text, keys text[], numbers bigint[], ids uuid[], errors text[], counts integer[], wait_seconds double precision[], after bigint, last bigint, probes bigint, running text[], places bigint, retry_places bigint) RETURNS TABLE(number bigint, id uuid, key text, value text, added_at timestamp with time zone, trace text, failures integer, is_full boolean)
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET row_security TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET max_parallel_workers_per_gather TO '0'
    AS $$
DECLARE
  t CONSTANT text COLLATE "C" := of_topic;
  who CONSTANT text COLLATE "C" := of_consumer;
  moment CONSTANT timestamptz := clock_timestamp();
  k text COLLATE "C";
  q uuid;
  since timestamptz;
  bytes bigint := 0;
BEGIN
  SELECT r.queue, r.failing_since INTO q, since FROM "leasehold".relay_queue r WHERE r.topic = t AND r.consumer = who;
  IF q IS NULL AND last > after THEN
    -- Only a change by hand leaves a subscription without its queue. The offset must not pass records that nobody has.
    RAISE no_data_found USING MESSAGE = format('%s of the topic %s has no row in "leasehold".relay_queue: unsubscribe it, '
      'and call subscribe_relay after the number %s, or an earlier one', who, t, after);
  ELSIF q IS NULL THEN
    -- The worker has outlived its subscription, and its offset shows that.
    RETURN;
  END IF;
  FOR i IN 1..cardinality(keys) LOOP
    k := keys[i];
    IF errors[i] IS NOT NULL THEN
      UPDATE "leasehold".relay_delivery d
        SET failures = counts[i], error = "leasehold".relay_error(errors[i]), due = moment + make_interval(secs => wait_seconds[i])
        WHERE d.queue = q AND d.key = k AND d.number = numbers[i] AND d.id = ids[i] AND num_nonnulls(d.due) = 1 AND d.failures < counts[i];
      IF FOUND THEN
        since := coalesce(since, moment);
      END IF;
    ELSIF "leasehold".relay_pop(q, k, numbers[i], ids[i], moment) THEN
      since := NULL;
    END IF;
  END LOOP;
  UPDATE "leasehold".relay_queue r SET failing_since = since WHERE r.topic = t AND r.consumer = who AND r.failing_since IS DISTINCT FROM since;
  IF last > after THEN
    PERFORM "leasehold".relay_copy(q, t, after, last, moment);
  END IF;
  IF probes > 0 THEN
    PERFORM "leasehold".relay_hasten(q, last, probes, moment);
  END IF;
  -- A first attempt is due even if the clock has stepped back.
  FOR has_failed IN REVERSE 1..0 LOOP
    FOR number, id, key, value, added_at, trace, failures IN
      SELECT d.number, d.id, d.key, d.value, d.added_at, d.trace, d.failures FROM "leasehold".relay_delivery d
      WHERE d.queue = q AND least(d.failures, 1) = has_failed AND d.due <= CASE has_failed WHEN 1 THEN moment ELSE 'infinity' END
        AND d.number <= last AND d.key NOT IN (SELECT unnest(running) COLLATE "C")
      ORDER BY d.due, d.number LIMIT least(places, CASE has_failed WHEN 1 THEN retry_places END)
    LOOP
      places := places - 1;
      bytes := bytes + octet_length(value);
      is_full := bytes >= 4194304;
      RETURN NEXT;
      IF is_full THEN
        RETURN;
      END IF;
    END LOOP;
  END LOOP;
END$$;
CREATE FUNCTION leasehold.relay_skip(topic text, relay text, key text, id uuid) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET row_security TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET max_parallel_workers_per_gather TO '0'
    AS $$
DECLARE
  t CONSTANT text COLLATE "C" := topic;
  who CONSTANT text COLLATE "C" := "leasehold".relay_consumer(t, relay COLLATE "C");
  k CONSTANT text COLLATE "C" := key;
  q uuid;
  lowest bigint;
BEGIN
  PERFORM "leasehold".relay_lock(t, who);
  q := "leasehold".relay_find(t, who);
  lowest := (SELECT d.number FROM "leasehold".relay_delivery d WHERE d.queue = q AND d.key = k ORDER BY d.number LIMIT 1);
  RETURN "leasehold".relay_pop(q, k, lowest, id, clock_timestamp());
END$$;
CREATE FUNCTION leasehold.relay_statuses() RETURNS TABLE(topic text, consumer text, parked_keys bigint, due_for interval, failing_for interval)
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET row_security TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET max_parallel_workers_per_gather TO '0'
    AS $$
DECLARE
  r "leasehold".relay_queue;
  passed bigint;
BEGIN
  FOR r IN SELECT * FROM "leasehold".relay_queue o ORDER BY o.topic, o.consumer LOOP
    topic := r.topic;
    consumer := r.consumer;
    passed := (SELECT substring(p.position FROM '^(?:~paused )?([0-9]{1,18})')::bigint FROM "leasehold".progress p
      WHERE p.consumer = r.consumer AND p.source = ("leasehold".topic_sources(r.topic, 1))[1]);
    parked_keys := (SELECT count(*) FROM (SELECT FROM "leasehold".relay_delivery d
      WHERE d.queue = r.queue AND least(d.failures, 1) = 1 AND d.due IS NOT NULL ORDER BY d.due LIMIT 10000) s);
    due_for := greatest(interval '0', clock_timestamp() - (SELECT s.due FROM (SELECT d.due, d.number FROM "leasehold".relay_delivery d
      WHERE d.queue = r.queue AND least(d.failures, 1) = 0 AND d.due IS NOT NULL ORDER BY d.due LIMIT 10000
    ) s WHERE s.number <= passed LIMIT 1));
    failing_for := greatest(interval '0', CASE WHEN parked_keys > 0 THEN clock_timestamp() - r.failing_since END);
    RETURN NEXT;
  END LOOP;
END$$;
CREATE FUNCTION leasehold.relay_waiting(of_queue uuid, of_key text) RETURNS bigint
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET row_security TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET max_parallel_workers_per_gather TO '0'
    AS $$
BEGIN
  RETURN (SELECT count(*) FROM (SELECT FROM "leasehold".relay_delivery d
    WHERE d.queue = of_queue AND d.key = of_key COLLATE "C" ORDER BY d.number DESC LIMIT 10000) s);
END$$;
CREATE FUNCTION leasehold.rename(topic text, consumer text, new_name text) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET row_security TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET max_parallel_workers_per_gather TO '0'
    AS $$
DECLARE
  t CONSTANT text COLLATE "C" := topic;
  who CONSTANT text COLLATE "C" := consumer;
  heir CONSTANT text COLLATE "C" := new_name;
  count CONSTANT integer := "leasehold".topic_lock_subscription(t, who);
  is_taken CONSTANT boolean := "leasehold".topic_lock_subscription(t, heir) IS NOT NULL;
BEGIN
  IF starts_with(who, 'relay:') <> starts_with(heir, 'relay:') THEN
    RAISE invalid_parameter_value USING MESSAGE = 'the prefix relay: is reserved for relays: give it to both names, or to neither';
  ELSIF is_taken AND (count IS NULL OR who = heir) THEN
    RETURN;
  ELSIF is_taken THEN
    RAISE duplicate_object USING MESSAGE = format('the topic %s has both consumers %s and %s: choose another name, or '
      'unsubscribe one of them', t, who, heir);
  ELSIF count IS NULL THEN
    RAISE undefined_object USING MESSAGE = format('the topic %s has no consumer %s: check both names, or subscribe it', t, who);
  END IF;
  IF starts_with(who, 'relay:') THEN
    -- The new name may have a queue that has outlived the row of its subscription.
    PERFORM "leasehold".relay_lock(t, who), "leasehold".relay_drop(t, heir, false);
    UPDATE "leasehold".relay_queue r SET consumer = heir WHERE r.topic = t AND r.consumer = who;
  END IF;
  PERFORM "leasehold".topic_store_positions(t, heir, count, "leasehold".topic_lock_positions(t, who, count));
  PERFORM "leasehold".unsubscribe(t, who);
  INSERT INTO "leasehold".topic_subscription (topic, consumer, shards) VALUES (t, heir, count);
END$$;
CREATE FUNCTION leasehold.retire_marks(prefix text, lowest bigint, highest bigint) RETURNS bigint
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET row_security TO 'off'
    SET lock_timeout TO '5s'
    AS $$
DECLARE
  removed bigint;
  reached bigint;
BEGIN
  IF (prefix <> '' AND lowest >= 1 AND highest <= 9007199254740991) IS NOT TRUE THEN
    RAISE EXCEPTION USING ERRCODE = 'invalid_parameter_value',
      MESSAGE = 'retire_marks needs a prefix that is not empty, and tokens from 1 to 9007199254740991';
  END IF;
  IF NOT EXISTS (SELECT FROM pg_trigger t
    WHERE t.tgrelid = '"leasehold".mark'::regclass AND t.tgname = 'check_floor' AND t.tgenabled IN ('O', 'A'))
  THEN
    CREATE OR REPLACE TRIGGER check_floor AFTER INSERT ON "leasehold".mark
      FOR EACH ROW WHEN (NEW.resource <> E'\tfloor') EXECUTE FUNCTION "leasehold".check_floor();
  END IF;
  WITH selected AS MATERIALIZED (SELECT m.resource, m.lease FROM "leasehold".mark m
      WHERE m.resource <> E'\tfloor' AND starts_with(m.lease, prefix) AND m.fence BETWEEN lowest AND highest
      FOR UPDATE SKIP LOCKED),
    gone AS (DELETE FROM "leasehold".mark m USING selected s WHERE m.resource = s.resource AND m.lease = s.lease RETURNING m.fence)
  SELECT count(*), max(fence) INTO removed, reached FROM gone;
  INSERT INTO "leasehold".mark AS f VALUES (E'\tfloor', '', 1), (E'\tfloor', prefix, coalesce(reached, 1))
    ON CONFLICT (resource, lease) DO UPDATE SET fence = greatest(f.fence, excluded.fence);
  RETURN removed;
END$$;
CREATE FUNCTION leasehold.split(topic text, consumer text, shards integer) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET row_security TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET max_parallel_workers_per_gather TO '0'
    AS $$
DECLARE
  t CONSTANT text COLLATE "C" := topic;
  who CONSTANT text COLLATE "C" := consumer;
  former CONSTANT integer := "leasehold".topic_lock_subscription(t, who);
  positions text[];
BEGIN
  PERFORM "leasehold".topic_check_name('consumer', who), "leasehold".topic_sources(t, shards);
  IF former IS NULL THEN
    RAISE undefined_object USING MESSAGE = format('the topic %s has no consumer %s: check both names, or subscribe it', t, who);
  ELSIF shards <= former THEN
    RETURN;
  END IF;
  positions := "leasehold".topic_lock_positions(t, who, former);
  IF '?' = ANY (positions) THEN
    RAISE no_data_found USING MESSAGE = format('the consumer %s has no offset for %s: set its position in "leasehold".progress, '
      'and split again', who, ("leasehold".topic_sources(t, former))[array_position(positions, '?')]);
  END IF;
  UPDATE "leasehold".topic_subscription s SET shards = split.shards WHERE s.topic = t AND s.consumer = who;
  PERFORM "leasehold".topic_store_positions(t, who, former, ARRAY['split']);
  PERFORM "leasehold".topic_store_positions(t, who, shards, positions);
END$$;
CREATE FUNCTION leasehold.subscribe(topic text, consumer text, shards integer, after bigint) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET row_security TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET max_parallel_workers_per_gather TO '0'
    AS $$
DECLARE
  t CONSTANT text COLLATE "C" := topic;
  who CONSTANT text COLLATE "C" := consumer;
BEGIN
  PERFORM "leasehold".topic_check_name('topic', t), "leasehold".topic_check_name('consumer', who), "leasehold".topic_sources(t, shards);
  PERFORM "leasehold".topic_subscribe(t, who, shards, after);
END$$;
CREATE FUNCTION leasehold.subscribe_relay(topic text, relay text, after bigint) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET row_security TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET max_parallel_workers_per_gather TO '0'
    AS $$
DECLARE
  t CONSTANT text COLLATE "C" := topic;
  who CONSTANT text COLLATE "C" := "leasehold".relay_consumer(t, relay COLLATE "C");
BEGIN
  PERFORM "leasehold".topic_subscribe(t, who, 1, after);
END$$;
CREATE FUNCTION leasehold.topic_check_name(what text, name text) RETURNS void
    LANGUAGE plpgsql STABLE
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $_$
DECLARE
  bytes CONSTANT text COLLATE "C" := encode(convert_to(name, 'UTF8'), 'hex');
  longest CONSTANT integer := 80 - CASE what COLLATE "C" WHEN 'relay' THEN length('relay:') ELSE 0 END;
BEGIN
  IF (length(bytes) BETWEEN 2 AND 2 * longest AND bytes !~ '^(..)*([01].|7f|c2[89].)|^20|20$') IS NOT TRUE THEN
    RAISE invalid_parameter_value USING MESSAGE = format('the name of a %s is invalid: use 1 to %s bytes, without '
      'control characters, and without a space at either end', what, longest);
  END IF;
  IF what COLLATE "C" <> 'topic' AND starts_with(name COLLATE "C", 'relay:') THEN
    RAISE invalid_parameter_value USING MESSAGE = format('the name of a %s must not begin with relay:, which is reserved: '
      'subscribe_relay and the functions relay_* add it, and a relay cannot be split', what);
  END IF;
END$_$;
CREATE FUNCTION leasehold.topic_confirm(topic text, consumer text, shards integer, number bigint, stamp bigint) RETURNS boolean
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET row_security TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET max_parallel_workers_per_gather TO '0'
    AS $$
BEGIN
  RETURN ("leasehold".topic_shards(topic, consumer) = shards AND EXISTS (SELECT FROM "leasehold".topic_record r
    WHERE r.topic = topic_confirm.topic COLLATE "C" AND r.number = topic_confirm.number AND r.stamp = topic_confirm.stamp)) IS TRUE;
END$$;
CREATE FUNCTION leasehold.topic_head(t text) RETURNS bigint
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
  RETURN coalesce((SELECT r.number FROM "leasehold".topic_record r WHERE r.topic = t ORDER BY r.number DESC LIMIT 1), 0);
END$$;
CREATE FUNCTION leasehold.topic_lags() RETURNS TABLE(topic text, consumer text, shards integer, records bigint, pending bigint, age interval)
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET row_security TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET max_parallel_workers_per_gather TO '0'
    AS $$
DECLARE
  t text COLLATE "C" := '';
  waiting record;
  unread record;
  passed bigint;
BEGIN
  LOOP
    t := least((SELECT p.topic FROM "leasehold".topic_pending p WHERE p.topic > t ORDER BY p.topic LIMIT 1),
      (SELECT r.topic FROM "leasehold".topic_record r WHERE r.topic > t ORDER BY r.topic LIMIT 1),
      (SELECT s.topic FROM "leasehold".topic_subscription s WHERE s.topic > t ORDER BY s.topic LIMIT 1));
    EXIT WHEN t IS NULL;
    topic := t;
    SELECT count(*) AS count, min(o.arrival) AS first, max(o.arrival) AS last, min(o.added_at) AS since INTO waiting
      FROM (SELECT p.arrival, p.added_at FROM "leasehold".topic_pending p WHERE p.topic = t ORDER BY p.arrival LIMIT 1000) o;
    pending := waiting.count;
    IF pending = 1000 THEN
      pending := 1000.0 * ((SELECT p.arrival FROM "leasehold".topic_pending p WHERE p.topic = t ORDER BY p.arrival DESC LIMIT 1)
        - waiting.first + 1) / (waiting.last - waiting.first + 1);
    END IF;
    FOR consumer, shards IN SELECT s.consumer, s.shards FROM (SELECT) one
      LEFT JOIN (SELECT u.consumer, u.shards FROM "leasehold".topic_subscription u WHERE u.topic = t) s ON true ORDER BY s.consumer
    LOOP
      passed := CASE WHEN consumer IS NULL THEN 0 ELSE "leasehold".topic_passed(t, consumer COLLATE "C", shards) END;
      SELECT r.number, r.added_at INTO unread FROM "leasehold".topic_record r WHERE r.topic = t AND r.number > passed ORDER BY r.number LIMIT 1;
      records := coalesce("leasehold".topic_head(t) - unread.number + 1, 0) + pending;
      age := greatest(clock_timestamp() - least(unread.added_at, waiting.since), interval '0');
      RETURN NEXT;
    END LOOP;
  END LOOP;
END$$;
CREATE FUNCTION leasehold.topic_lock(t text, part text) RETURNS bigint
    LANGUAGE plpgsql IMMUTABLE
    AS $$
BEGIN
  RETURN hashtextextended(concat_ws(' ', 'leasehold topic', '"leasehold"', part, t), 0);
END$$;
CREATE FUNCTION leasehold.topic_lock_positions(t text, who text, shards integer) RETURNS text[]
    LANGUAGE plpgsql
    AS $$
BEGIN
  RETURN ARRAY(SELECT coalesce((SELECT p.position FROM "leasehold".progress p WHERE p.consumer = who AND p.source = name FOR UPDATE), '?')
    FROM unnest("leasehold".topic_sources(t, shards)) name);
END$$;
CREATE FUNCTION leasehold.topic_lock_subscription(t text, who text) RETURNS integer
    LANGUAGE plpgsql
    AS $$
DECLARE
  count integer;
BEGIN
  IF starts_with(who, 'relay:') THEN
    PERFORM "leasehold".relay_consumer(t, substr(who, length('relay:') + 1));
  ELSE
    PERFORM "leasehold".topic_check_name('topic', t), "leasehold".topic_check_name('consumer', who);
  END IF;
  PERFORM pg_advisory_xact_lock("leasehold".topic_lock(t, 'subscriptions'));
  SELECT s.shards INTO count FROM "leasehold".topic_subscription s WHERE s.topic = t AND s.consumer = who FOR UPDATE;
  RETURN count;
END$$;
CREATE FUNCTION leasehold.topic_look(topics text[], known_heads bigint[]) RETURNS TABLE(head bigint, has_more boolean, cost_micros bigint, slots text)
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET row_security TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET max_parallel_workers_per_gather TO '0'
    AS $$
DECLARE
  began CONSTANT timestamptz := clock_timestamp();
  t text COLLATE "C";
  known bigint;
  share bigint;
BEGIN
  -- Above that level, it would number from an old snapshot, and make the transactions of producers fail.
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    RAISE feature_not_supported USING MESSAGE = 'to number records, begin with SET TRANSACTION ISOLATION LEVEL READ COMMITTED';
  END IF;
  FOR i IN 1..cardinality(topics) LOOP
    t := topics[i];
    known := known_heads[i];
    has_more := false;
    cost_micros := 0;
    IF pg_try_advisory_xact_lock("leasehold".topic_lock(t, 'numbers')) THEN
      -- Many backlogs together must not outlast a timeout, or none of them would ever move.
      share := CASE WHEN clock_timestamp() - began < interval '250 ms' THEN 1 ELSE 100 END;
      SELECT n.has_more, extract(epoch FROM n.cost) * 1000000 INTO has_more, cost_micros
        FROM "leasehold".topic_number(t, 10000 / share, 16777216 / share) n;
    END IF;
    head := "leasehold".topic_head(t);
    slots := CASE WHEN head = known THEN '' END;
    IF head - known BETWEEN 1 AND 500 THEN
      slots := (SELECT string_agg((r.hash & 255)::text, ' ') FROM "leasehold".topic_record r
        WHERE r.topic = t AND r.number > known AND r.number <= head);
    END IF;
    RETURN NEXT;
  END LOOP;
END$$;
CREATE FUNCTION leasehold.topic_number(t text, max_records bigint, max_bytes bigint, OUT has_more boolean, OUT cost interval) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
  began CONSTANT timestamptz := clock_timestamp();
  new_stamp CONSTANT bigint := extract(epoch FROM began) * 1000000;
  oldest bigint;
  head bigint;
BEGIN
  oldest := (SELECT p.arrival FROM "leasehold".topic_pending p WHERE p.topic = t ORDER BY p.arrival LIMIT 1);
  cost := clock_timestamp() - began;
  has_more := false;
  IF oldest IS NULL THEN
    RETURN;
  END IF;
  head := "leasehold".topic_head(t);
  -- This begins at the start again. An earlier record may have committed since, and then a later one of its key.
  -- It deletes by the primary key, so it also takes a row whose value is updated meanwhile.
  WITH chosen AS (
    SELECT min(s.arrival) AS lowest, max(s.arrival) FILTER (WHERE (s.before >= max_bytes) IS NOT TRUE) AS highest,
      (count(*) = max_records OR max(s.before) >= max_bytes) IS TRUE AS is_full
    FROM (SELECT p.arrival, sum(octet_length(p.value)) OVER (ORDER BY p.arrival ROWS UNBOUNDED PRECEDING) - octet_length(p.value) AS before
      FROM "leasehold".topic_pending p WHERE p.topic = t ORDER BY p.arrival LIMIT max_records) s
  ), moved AS (
    DELETE FROM "leasehold".topic_pending p
    WHERE p.topic = t AND p.arrival BETWEEN (SELECT c.lowest FROM chosen c) AND (SELECT c.highest FROM chosen c) RETURNING p.*
  ), numbered AS (
    INSERT INTO "leasehold".topic_record (number, stamp, hash, added_at, id, topic, key, trace, value)
    SELECT head + row_number() OVER (ORDER BY m.arrival), new_stamp,
      ('x' || encode(substr(sha256(convert_to(m.key, 'UTF8')), 1, 8), 'hex'))::bit(64)::bigint,
      m.added_at, m.id, m.topic, m.key, m.trace, m.value
    FROM moved m
  )
  SELECT c.is_full INTO has_more FROM chosen c;
END$$;
CREATE FUNCTION leasehold.topic_number_next(of_topic text) RETURNS bigint
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET row_security TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET max_parallel_workers_per_gather TO '0'
    AS $$
DECLARE
  t CONSTANT text COLLATE "C" := of_topic;
  is_complete boolean;
BEGIN
  PERFORM pg_advisory_xact_lock("leasehold".topic_lock(t, 'numbers'));
  SELECT NOT l.has_more INTO is_complete FROM "leasehold".topic_look(ARRAY[t], ARRAY[NULL::bigint]) l;
  RETURN CASE WHEN is_complete THEN "leasehold".topic_head(t) END;
END$$;
CREATE FUNCTION leasehold.topic_passed(t text, who text, shards integer) RETURNS bigint
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
  RETURN (SELECT min(coalesce((SELECT (SELECT r.number FROM "leasehold".topic_record r
        WHERE r.topic = t AND r.number = substring(p.position FROM '^(?:~paused )?([0-9]{1,18})')::bigint
          AND regexp_replace(p.position, '^~paused ', '') COLLATE "C" IN (r.number::text, concat(r.number, '@', r.stamp)))
      FROM "leasehold".progress p WHERE p.consumer = who AND p.source = name), 0))
    FROM unnest("leasehold".topic_sources(t, shards)) name);
END$$;
CREATE FUNCTION leasehold.topic_read(of_topic text, shard integer, shards integer, after bigint, its_stamp bigint, max_records bigint) RETURNS TABLE(number bigint, stamp bigint, id uuid, key text, value text, added_micros bigint, trace text, outcome text, head bigint)
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET row_security TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET max_parallel_workers_per_gather TO '0'
    AS $$
DECLARE
  t CONSTANT text COLLATE "C" := of_topic;
  highest CONSTANT bigint := "leasehold".topic_head(t);
  next_number bigint;
  last_number bigint;
  records bigint := 0;
  bytes bigint := 0;
BEGIN
  next_number := (SELECT r.number FROM "leasehold".topic_record r WHERE r.topic = t AND r.number > after ORDER BY r.number LIMIT 1);
  IF after > highest OR its_stamp <> (SELECT r.stamp FROM "leasehold".topic_record r WHERE r.topic = t AND r.number = after) THEN
    outcome := 'diverged';
  ELSIF next_number - 1 > after THEN
    outcome := 'trimmed';
    number := next_number - 1;
  ELSE
    IF after < highest THEN
      last_number := least(highest, after + 50000);
      FOR number, stamp, id, key, value, added_micros, trace IN
        SELECT r.number, r.stamp, r.id, r.key, r.value, (extract(epoch FROM r.added_at) * 1000000)::bigint, r.trace
        FROM "leasehold".topic_record r
        WHERE r.topic = t AND r.number > after AND r.number <= last_number AND r.hash & (shards - 1) = shard
        ORDER BY r.number LIMIT max_records
      LOOP
        RETURN NEXT;
        records := records + 1;
        bytes := bytes + octet_length(value);
        EXIT WHEN bytes >= 4194304;
      END LOOP;
      SELECT NULL, NULL, NULL, NULL, NULL, NULL, NULL INTO number, stamp, id, key, value, added_micros, trace;
      IF records < max_records AND bytes < 4194304 THEN
        SELECT r.number, r.stamp INTO number, stamp FROM "leasehold".topic_record r
          WHERE r.topic = t AND r.number <= last_number ORDER BY r.number DESC LIMIT 1;
      END IF;
    END IF;
    outcome := 'records';
  END IF;
  head := highest;
  RETURN NEXT;
END$$;
CREATE FUNCTION leasehold.topic_shards(of_topic text, of_consumer text) RETURNS integer
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET row_security TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET max_parallel_workers_per_gather TO '0'
    AS $$
BEGIN
  RETURN (SELECT s.shards FROM "leasehold".topic_subscription s WHERE s.topic = of_topic COLLATE "C" AND s.consumer = of_consumer COLLATE "C");
END$$;
CREATE FUNCTION leasehold.topic_sources(t text, shards integer) RETURNS text[]
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
  IF (shards BETWEEN 1 AND 256 AND shards & (shards - 1) = 0) IS NOT TRUE THEN
    RAISE invalid_parameter_value USING MESSAGE = format('%s is no count of shards: use a power of two, from 1 to 256',
      coalesce(shards::text, 'NULL'));
  END IF;
  RETURN ARRAY(SELECT format('topic:%s:%s/%s', t, shard, shards) FROM generate_series(0, shards - 1) shard);
END$$;
CREATE FUNCTION leasehold.topic_store_positions(t text, who text, shards integer, positions text[]) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
  INSERT INTO "leasehold".progress (consumer, source, position)
    SELECT who, s.name, positions[(s.place - 1) % cardinality(positions) + 1]
    FROM unnest("leasehold".topic_sources(t, shards)) WITH ORDINALITY s (name, place)
  ON CONFLICT (consumer, source) DO UPDATE SET (position, skip_to, cause, error, failed_on, batch_id, written_at) =
    (excluded.position, NULL, NULL, NULL, NULL, NULL, now());
END$$;
CREATE FUNCTION leasehold.topic_subscribe(t text, who text, shards integer, after bigint) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
  start text;
BEGIN
  IF "leasehold".topic_shards(t, who) IS NOT NULL THEN
    RETURN;
  END IF;
  PERFORM pg_advisory_xact_lock("leasehold".topic_lock(t, 'subscriptions'));
  INSERT INTO "leasehold".topic_subscription (topic, consumer, shards) VALUES (t, who, shards) ON CONFLICT DO NOTHING;
  IF NOT FOUND THEN
    RETURN;
  END IF;
  -- A trim with an older snapshot does not see the new row, but it notices this.
  UPDATE "leasehold".topic_subscription s SET shards = s.shards WHERE s.topic = t;
  IF starts_with(who, 'relay:') THEN
    INSERT INTO "leasehold".relay_queue (queue, topic, consumer) VALUES (gen_random_uuid(), t, who) ON CONFLICT DO NOTHING;
  END IF;
  IF after IS NULL THEN
    PERFORM pg_advisory_xact_lock("leasehold".topic_lock(t, 'numbers'));
    BEGIN
      PERFORM "leasehold".topic_number(t, NULL::bigint, NULL::bigint);
    EXCEPTION WHEN serialization_failure OR unique_violation THEN
      RAISE serialization_failure USING MESSAGE = format('the topic %s has moved on since this transaction began: repeat '
        'that, or begin it with SET TRANSACTION ISOLATION LEVEL READ COMMITTED', t);
    END;
    after := "leasehold".topic_head(t);
  ELSIF after NOT BETWEEN 0 AND "leasehold".topic_head(t) THEN
    RAISE invalid_parameter_value USING MESSAGE = format('the topic %s has no record %s: begin after a number from 0 to '
      '%s, or after NULL for its end', t, after, "leasehold".topic_head(t));
  END IF;
  start := concat_ws('@', after, (SELECT r.stamp FROM "leasehold".topic_record r WHERE r.topic = t AND r.number = after));
  -- Offsets that have outlived the row of their subscription still say what was applied.
  PERFORM "leasehold".topic_store_positions(t, who, shards, ARRAY(
    SELECT CASE WHEN kept ~ '^(~paused )?[0-9]' THEN kept ELSE start END FROM unnest("leasehold".topic_lock_positions(t, who, shards)) kept));
END$$;
CREATE FUNCTION leasehold.topics_revision() RETURNS integer
    LANGUAGE sql
    AS $$SELECT 1 -- 5353116609508971103$$;
CREATE FUNCTION leasehold."trim"(topic text, age interval, max_records bigint DEFAULT NULL::bigint) RETURNS bigint
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET row_security TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET max_parallel_workers_per_gather TO '0'
    AS $$
DECLARE
  t CONSTANT text COLLATE "C" := topic;
  began CONSTANT timestamptz := clock_timestamp();
  oldest bigint;
  kept bigint;
  deleted bigint;
BEGIN
  PERFORM "leasehold".topic_check_name('topic', t);
  IF (age >= interval '0') IS NOT TRUE OR max_records < 1 THEN
    RAISE invalid_parameter_value USING MESSAGE = 'trim needs an age that is not negative, and a limit of at least one record, if any';
  END IF;
  PERFORM pg_advisory_xact_lock("leasehold".topic_lock(t, 'subscriptions'));
  SELECT min("leasehold".topic_passed(t, s.consumer, s.shards)) INTO kept
    FROM (SELECT u.consumer, u.shards FROM "leasehold".topic_subscription u WHERE u.topic = t FOR SHARE) s;
  oldest := (SELECT r.number FROM "leasehold".topic_record r WHERE r.topic = t ORDER BY r.number LIMIT 1);
  IF (kept > oldest) IS NOT TRUE THEN
    RETURN 0;
  END IF;
  kept := oldest + least(kept - oldest, max_records);
  kept := coalesce((SELECT s.number FROM (
      SELECT r.number, r.added_at, sum(octet_length(r.value)) OVER (ORDER BY r.number ROWS UNBOUNDED PRECEDING) AS bytes
      FROM "leasehold".topic_record r WHERE r.topic = t AND r.number >= oldest AND r.number < kept ORDER BY r.number
    ) s WHERE began - s.added_at < age OR max_records IS NOT NULL AND s.bytes > 67108864 ORDER BY s.number LIMIT 1), kept);
  DELETE FROM "leasehold".topic_record r WHERE r.topic = t AND r.number >= oldest AND r.number < kept;
  GET DIAGNOSTICS deleted = ROW_COUNT;
  -- A subscriber with an older snapshot notices this. It could otherwise give a deleted number again.
  UPDATE "leasehold".topic_subscription s SET shards = s.shards WHERE s.topic = t AND deleted > 0;
  RETURN deleted;
END$$;
CREATE FUNCTION leasehold.unsubscribe(topic text, consumer text) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET row_security TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET max_parallel_workers_per_gather TO '0'
    AS $_$
DECLARE
  t CONSTANT text COLLATE "C" := topic;
  who CONSTANT text COLLATE "C" := consumer;
  former CONSTANT integer := "leasehold".topic_lock_subscription(t, who);
  prefix CONSTANT text COLLATE "C" := format('topic:%s:', t);
BEGIN
  IF starts_with(who, 'relay:') THEN
    PERFORM "leasehold".relay_drop(t, who, false);
  END IF;
  DELETE FROM "leasehold".topic_subscription s WHERE s.topic = t AND s.consumer = who;
  -- The name of another topic may begin with this one's, and a colon.
  DELETE FROM "leasehold".progress p
    WHERE p.consumer = who AND starts_with(p.source, prefix) AND substr(p.source, length(prefix) + 1) ~ '^[0-9]+/[0-9]+$';
  RETURN former IS NOT NULL;
END$_$;
CREATE FUNCTION leasehold.wait_for(key bigint, is_shared boolean, deadline timestamp with time zone, resource text, lease text, presented bigint) RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE
  place CONSTANT bigint := hashtextextended(resource, hashtextextended(lease, 1279349576));
  own_timeout CONSTANT text := current_setting('lock_timeout');
  grace CONSTANT interval := least('5 s', "leasehold".wait_limit() / 3);
  lingering text[];
  former text;
BEGIN
  WHILE NOT (CASE WHEN is_shared THEN pg_try_advisory_xact_lock_shared(key) ELSE pg_try_advisory_xact_lock(key) END) LOOP
    IF clock_timestamp() >= deadline AND lingering IS NOT NULL THEN
      PERFORM "leasehold".blocked(resource, lease, presented,
        ARRAY(SELECT l.xact FROM "leasehold".advisory_locks() l WHERE l.key IN (place, ~place)));
    END IF;
    lingering := ARRAY(SELECT w.xact FROM "leasehold".former_writers(place, presented) w);
    BEGIN
      PERFORM set_config('lock_timeout',
        greatest(1, ceil(extract(epoch FROM least(grace, deadline - clock_timestamp())) * 1000))::text, true);
      IF is_shared THEN
        PERFORM pg_advisory_xact_lock_shared(key);
      ELSE
        PERFORM pg_advisory_xact_lock(key);
      END IF;
      PERFORM set_config('lock_timeout', own_timeout, true);
      RETURN;
    EXCEPTION WHEN lock_not_available THEN
      FOREACH former IN ARRAY lingering LOOP
        BEGIN
          -- Looked up again for each one: a session that has gone on to another transaction must be spared.
          PERFORM pg_terminate_backend(w.pid) FROM "leasehold".former_writers(place, presented) w WHERE w.xact = former;
        EXCEPTION WHEN insufficient_privilege THEN
          -- It may still end by itself.
        END;
      END LOOP;
    END;
  END LOOP;
END$$;
CREATE FUNCTION leasehold.wait_limit() RETURNS interval
    LANGUAGE sql
    AS $$
  SELECT least(coalesce(nullif(current_setting('lock_timeout')::interval, '0'), '30 s'),
    nullif(current_setting('statement_timeout')::interval, '0') * 0.9)
$$;
SET default_tablespace = '';
SET default_table_access_method = heap;
CREATE TABLE leasehold.entry (
    collection text NOT NULL COLLATE pg_catalog."C",
    name text NOT NULL COLLATE pg_catalog."C",
    item text NOT NULL COLLATE pg_catalog."C",
    value text NOT NULL COLLATE pg_catalog."C",
    stamp bigint NOT NULL,
    version bigint GENERATED ALWAYS AS (hashtextextended(value, stamp)) STORED,
    expires_at timestamp with time zone,
    session bigint,
    attachment bytea,
    created bigint NOT NULL
)
WITH (fillfactor='50', autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_threshold='500');
ALTER TABLE ONLY leasehold.entry ALTER COLUMN attachment SET STORAGE EXTERNAL;
ALTER TABLE leasehold.entry ALTER COLUMN created ADD GENERATED BY DEFAULT AS IDENTITY (
    SEQUENCE NAME leasehold.entry_created_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE TABLE leasehold.layout (
    one boolean DEFAULT true NOT NULL,
    version integer NOT NULL,
    CONSTRAINT layout_one_check CHECK (one)
);
CREATE TABLE leasehold.mark (
    resource text NOT NULL COLLATE pg_catalog."C",
    lease text NOT NULL COLLATE pg_catalog."C",
    fence bigint NOT NULL
)
WITH (fillfactor='50');
CREATE TABLE leasehold.relay_queue (
    queue uuid NOT NULL,
    failing_since timestamp with time zone,
    topic text NOT NULL COLLATE pg_catalog."C",
    consumer text NOT NULL COLLATE pg_catalog."C"
);
CREATE VIEW leasehold.parked AS
 SELECT r.topic,
    substr(r.consumer, (length('relay:'::text) + 1)) AS relay,
    p.key,
    p.id,
    p.added_at,
    p.failures,
    p.due,
    p.error,
    leasehold.relay_waiting(p.queue, p.key) AS waiting
   FROM leasehold.relay_queue r,
    LATERAL leasehold.relay_parked(r.topic, r.consumer, NULL::bigint) p(queue, key, id, added_at, failures, due, error);
CREATE TABLE leasehold.progress (
    consumer text NOT NULL COLLATE pg_catalog."C",
    source text NOT NULL COLLATE pg_catalog."C",
    "position" text DEFAULT '?'::text NOT NULL,
    skip_to text,
    cause text,
    error text,
    failed_on text,
    batch_id text,
    written_at timestamp with time zone DEFAULT now() NOT NULL
);
CREATE TABLE leasehold.progress_skip (
    id uuid DEFAULT gen_random_uuid() NOT NULL,
    consumer text NOT NULL COLLATE pg_catalog."C",
    source text NOT NULL COLLATE pg_catalog."C",
    from_position text NOT NULL,
    to_position text NOT NULL,
    cause text NOT NULL,
    error text NOT NULL,
    skipped_by text NOT NULL,
    skipped_at timestamp with time zone NOT NULL
);
CREATE TABLE leasehold.relay_delivery (
    number bigint NOT NULL,
    added_at timestamp with time zone NOT NULL,
    due timestamp with time zone,
    queue uuid NOT NULL,
    id uuid NOT NULL,
    failures integer DEFAULT 0 NOT NULL,
    key text NOT NULL COLLATE pg_catalog."C",
    trace text,
    error text,
    value text NOT NULL
)
WITH (vacuum_truncate=off, vacuum_index_cleanup='on', autovacuum_vacuum_scale_factor='0.01');
CREATE TABLE leasehold.slot_mark (
    schedule text NOT NULL COLLATE pg_catalog."C",
    slot timestamp with time zone NOT NULL,
    marked_at timestamp with time zone DEFAULT now() NOT NULL,
    expires_at timestamp with time zone DEFAULT (now() + '90 days'::interval) NOT NULL
);
CREATE VIEW leasehold.topic_lag AS
 SELECT topic_lags.topic,
    topic_lags.consumer,
    topic_lags.shards,
    topic_lags.records,
    topic_lags.pending,
    topic_lags.age
   FROM leasehold.topic_lags() topic_lags(topic, consumer, shards, records, pending, age);
CREATE TABLE leasehold.topic_pending (
    arrival bigint NOT NULL,
    added_at timestamp with time zone NOT NULL,
    id uuid NOT NULL,
    topic text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    trace text,
    value text NOT NULL
)
WITH (vacuum_truncate=off);
ALTER TABLE leasehold.topic_pending ALTER COLUMN arrival ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME leasehold.topic_pending_arrival_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE TABLE leasehold.topic_record (
    number bigint NOT NULL,
    stamp bigint NOT NULL,
    hash bigint NOT NULL,
    added_at timestamp with time zone NOT NULL,
    id uuid NOT NULL,
    topic text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    trace text,
    value text NOT NULL
);
CREATE TABLE leasehold.topic_subscription (
    topic text NOT NULL COLLATE pg_catalog."C",
    consumer text NOT NULL COLLATE pg_catalog."C",
    shards integer NOT NULL
);
INSERT INTO leasehold.entry VALUES ('lease', 'noted {ä}%', '', '{"v":1,"fence":1799495267981,"predecessor":{"released":{"fence":1799495267981,"replica":"web-2"}},"spent":["c91629532ce4a2794a3c9f24670e842f","c575bbd98d758a1efb8be6e57b3fb2ff"],"note":1799495267981}', 535873864072528096, DEFAULT, '2020-01-01 11:47:47.994984+00', NULL, '\x610d0a00c3a40a', 1);
INSERT INTO leasehold.entry VALUES ('fence', 'noted {ä}%', 'disk:{ö}', '1799495267981', 4019156919061797013, DEFAULT, NULL, NULL, NULL, 2);
INSERT INTO leasehold.entry VALUES ('lease', 'forced', '', '{"v":1,"fence":1799495268097,"predecessor":{"forced":{"ended":{"fence":1799495268097,"replica":"web-1","work":"unknown"},"by":"ops","reason":"is \"stuck\" = 100%"}},"spent":["be66f65bba26e65b7d6d61edd723a0fa"]}', -5173967272361098069, DEFAULT, '2020-01-01 11:47:48.166378+00', NULL, NULL, 3);
INSERT INTO leasehold.entry VALUES ('lease', 'expired', '', '{"v":1,"fence":1799495268356,"owner":{"holder":{"replica":"web-2","attempt":"58e81f0f637ddea120764c10c9077097","since":1799495268356,"inherited":1799495268243}},"predecessor":{"released":{"fence":1799495268243,"replica":"web-1"}},"spent":["9e6ad1cbd79c16b9790c1e5a83cf857a"]}', 7454474780683269855, DEFAULT, '2020-01-01 11:47:51.35544+00', NULL, '\x610d0a00c3a40a', 4);
INSERT INTO leasehold.entry VALUES ('schedule', 'nightly', '', '{"v":1,"definition":{"timetable":"external","promise":{"at-least-once":{"attempts":5}},"missed":"run-latest","overlap":"skip"},"through":"2020-03-01T02:00:00Z","last_run":"2020-03-01T02:00:00Z","busy":["2027-01-09T11:47:48Z","2027-01-09T11:47:48Z"],"past":[{"slot":"2020-03-01T02:00:00Z","outcome":"done","attempts":1,"replica":"web-1","fence":1799495268466,"ended":"2027-01-09T11:47:48Z"}]}', 7172581494338997467, DEFAULT, NULL, NULL, NULL, 6);
INSERT INTO leasehold.entry VALUES ('lease', 'nightly', '', '{"v":1,"fence":1799495268466,"predecessor":{"released":{"fence":1799495268466,"replica":"web-1"}},"spent":["ffd8c5782aaa695d9fdf250d64de441e"]}', -6651553151367231498, DEFAULT, '2020-01-01 11:47:48.492721+00', NULL, NULL, 5);
INSERT INTO leasehold.entry VALUES ('lease', 'feeds/layout/2-sha256', '', '{"v":1,"fence":1799495269097,"predecessor":{"released":{"fence":1799495269097,"replica":"web-1"}},"spent":["e5d8f9bc6c57e625ac172495e091e553"],"note":1799495269097}', -6695059138256357365, DEFAULT, '2020-01-01 11:47:49.099905+00', NULL, '\x6c61796f7574', 8);
INSERT INTO leasehold.entry VALUES ('lease', 'feeds/layout', '', '{"v":1,"fence":1799495268588,"predecessor":{"released":{"fence":1799495268588,"replica":"web-1"}},"spent":["5b3c50e8f2c40fd240e751da8010981d"]}', 4326308009359410169, DEFAULT, '2020-01-01 11:47:49.101965+00', NULL, NULL, 7);
INSERT INTO leasehold.entry VALUES ('candidate', 'feeds/members', 'dab0bfbf344a1b1aedb0fd84c35ea716', '{"replica":"web-1","priority":-2147483648}', -8989353863274733777, DEFAULT, '2020-01-01 11:48:19.130862+00', NULL, NULL, 10);
INSERT INTO leasehold.entry VALUES ('lease', 'feeds/shard/1', '', '{"v":1,"fence":1799495269438,"predecessor":{"released":{"fence":1799495269438,"replica":"web-1","work":"killed"}},"spent":["e65345acf7df3a07b5070ff254109b64"],"note":1799495269438}', -681302869350154173, DEFAULT, '2020-01-01 11:47:49.546697+00', NULL, '\x66656564732f73686172642f310a', 13);
INSERT INTO leasehold.entry VALUES ('lease', 'feeds/shard/0', '', '{"v":1,"fence":1799495269437,"predecessor":{"released":{"fence":1799495269437,"replica":"web-1","work":"killed"}},"spent":["6db686bf596e022045d44962944fa3a6"],"note":1799495269437}', -5514236225132780514, DEFAULT, '2020-01-01 11:47:49.554005+00', NULL, '\x66656564732f73686172642f300a', 12);
INSERT INTO leasehold.entry VALUES ('lease', 'exports/place/1', '', '{"v":1,"fence":1799495269794,"predecessor":{"released":{"fence":1799495269794,"replica":"web-2"}},"spent":["eeaa8b631446fd81f60def357d6ae586"],"note":1799495269794}', -5584632546470073945, DEFAULT, '2020-01-01 11:47:49.826919+00', NULL, '\x6578706f7274732f706c6163652f310a', 16);
INSERT INTO leasehold.entry VALUES ('lease', 'exports/place/0', '', '{"v":1,"fence":1799495269653,"predecessor":{"released":{"fence":1799495269653,"replica":"web-1"}},"spent":["008bd069218f3c0c9052d091b9f51ffb"],"note":1799495269653}', -45217662732210138, DEFAULT, '2020-01-01 11:47:49.852157+00', NULL, '\x6578706f7274732f706c6163652f300a', 15);
INSERT INTO leasehold.entry VALUES ('lease', 'shared-released', '', '{"v":1,"fence":1799495269996,"predecessor":{"released":{"fence":1799495269996,"replica":"(shared)"}},"spent":["3dd9ec62196f1d6d4303d6c8ec73688d"]}', -5659793785987416864, DEFAULT, '2020-01-01 11:47:50.033841+00', NULL, NULL, 17);
INSERT INTO leasehold.entry VALUES ('lease', 'shared-expired', '', '{"v":1,"fence":1799495270141,"owner":{"holder":{"replica":"(shared)","attempt":"2368aa1d3a47c38b138ee399f573688d","since":1799495270141,"shared":{"ttl_ms":3000,"writes":1,"seats":{"2368aa1d3a47c38b138ee399f5736872":"web-1"},"own":{"2368aa1d3a47c38b138ee399f5736872":{"ttl":3000,"at":1799495270141}},"visits":1}}}}', 72646302465280290, DEFAULT, '2020-01-01 11:47:53.142248+00', NULL, NULL, 18);
INSERT INTO leasehold.entry VALUES ('schedule', 'failing', '', '{"v":1,"definition":{"timetable":"external","promise":{"at-least-once":{"attempts":2}},"missed":"run-latest","overlap":"skip"},"through":"2020-03-01T02:00:00Z","last_run":"2020-03-01T01:59:59Z","busy":["2027-01-09T11:47:50Z","2027-01-09T11:47:52Z"],"failures":1,"past":[{"slot":"2020-03-01T02:00:00Z","outcome":{"failed":"the command ended with status 3\n--- output ---\nno \"disk\" ä"},"attempts":2,"replica":"web-1","fence":1799495272005,"ended":"2027-01-09T11:47:52Z"},{"slot":"2020-03-01T02:00:00Z","outcome":{"failed":"the command ended with status 3\n--- output ---\nno \"disk\" ä"},"attempts":1,"replica":"web-1","fence":1799495270275,"ended":"2027-01-09T11:47:50Z"}]}', -4375312308899491759, DEFAULT, NULL, NULL, NULL, 20);
INSERT INTO leasehold.entry VALUES ('lease', 'failing', '', '{"v":1,"fence":1799495272005,"predecessor":{"released":{"fence":1799495272005,"replica":"web-1","work":"failed","trace":";failures=2;error=the command ended with status 3"}},"spent":["73b22cae723461ff67dc35ed914fe6c4","73b22cae5bc293c938583e13355bb20c"]}', -5736614099216460740, DEFAULT, '2020-01-01 11:47:52.050796+00', NULL, NULL, 19);
INSERT INTO leasehold.entry VALUES ('lease', 'failed', '', '{"v":1,"fence":1799495274299,"predecessor":{"released":{"fence":1799495274299,"replica":"web-1","work":"failed","trace":";failures=3;error=the command ended with status 3"}},"spent":["495b636d961654dd52516d2861f50dfd","fabb015dd4e90e1da072099baef5ee9f"]}', 7825371641328644695, DEFAULT, '2020-01-01 11:47:54.332022+00', NULL, NULL, 21);
INSERT INTO leasehold.layout VALUES (true, 2);
SELECT pg_catalog.setval('leasehold.entry_created_seq', 21, true);
SELECT pg_catalog.setval('leasehold.topic_pending_arrival_seq', 1, false);
ALTER TABLE ONLY leasehold.entry
    ADD CONSTRAINT entry_pkey PRIMARY KEY (collection, name, item);
ALTER TABLE ONLY leasehold.layout
    ADD CONSTRAINT layout_pkey PRIMARY KEY (one);
ALTER TABLE ONLY leasehold.mark
    ADD CONSTRAINT mark_pkey PRIMARY KEY (resource, lease);
ALTER TABLE ONLY leasehold.progress
    ADD CONSTRAINT progress_pkey PRIMARY KEY (consumer, source);
ALTER TABLE ONLY leasehold.progress_skip
    ADD CONSTRAINT progress_skip_pkey PRIMARY KEY (id);
ALTER TABLE ONLY leasehold.relay_delivery
    ADD CONSTRAINT relay_delivery_pkey PRIMARY KEY (queue, key, number);
ALTER TABLE ONLY leasehold.relay_queue
    ADD CONSTRAINT relay_queue_pkey PRIMARY KEY (topic, consumer);
ALTER TABLE ONLY leasehold.slot_mark
    ADD CONSTRAINT slot_mark_pkey PRIMARY KEY (schedule, slot);
ALTER TABLE ONLY leasehold.topic_pending
    ADD CONSTRAINT topic_pending_pkey PRIMARY KEY (topic, arrival);
ALTER TABLE ONLY leasehold.topic_record
    ADD CONSTRAINT topic_record_pkey PRIMARY KEY (topic, number);
ALTER TABLE ONLY leasehold.topic_subscription
    ADD CONSTRAINT topic_subscription_pkey PRIMARY KEY (topic, consumer);
CREATE INDEX relay_delivery_due ON leasehold.relay_delivery USING btree (queue, LEAST(failures, 1), due, number) WHERE (due IS NOT NULL);
CREATE INDEX slot_mark_expires_at ON leasehold.slot_mark USING btree (expires_at);
REVOKE ALL ON FUNCTION leasehold.append(topic text, key text, value json, trace text) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.check_floor() FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.fenced(resource text, lease text, presented bigint) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.guard() FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.guard_group() FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.guard_table(guarded regclass, resource text, lease text) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.guard_table_for_group(guarded regclass, resource text, group_name text) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.relay_consumer(t text, relay text) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.relay_copy(q uuid, t text, after bigint, last bigint, moment timestamp with time zone) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.relay_discard(topic text, relay text) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.relay_drop(t text, who text, may_discard boolean) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.relay_error(hex text) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.relay_find(t text, who text) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.relay_hasten(q uuid, last bigint, max_keys bigint, moment timestamp with time zone) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.relay_lock(t text, who text) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.relay_parked(of_topic text, of_consumer text, max_keys bigint) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.relay_pop(q uuid, k text, n bigint, its_id uuid, moment timestamp with time zone) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.relay_retry(topic text, relay text, key text) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.relay_round(of_topic text, of_consumer text, keys text[], numbers bigint[], ids uuid[], errors text[], counts integer[], wait_seconds double precision[], after bigint, last bigint, probes bigint, running text[], places bigint, retry_places bigint) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.relay_skip(topic text, relay text, key text, id uuid) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.relay_statuses() FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.relay_waiting(of_queue uuid, of_key text) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.rename(topic text, consumer text, new_name text) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.retire_marks(prefix text, lowest bigint, highest bigint) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.split(topic text, consumer text, shards integer) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.subscribe(topic text, consumer text, shards integer, after bigint) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.subscribe_relay(topic text, relay text, after bigint) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.topic_check_name(what text, name text) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.topic_confirm(topic text, consumer text, shards integer, number bigint, stamp bigint) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.topic_head(t text) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.topic_lags() FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.topic_lock(t text, part text) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.topic_lock_positions(t text, who text, shards integer) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.topic_lock_subscription(t text, who text) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.topic_look(topics text[], known_heads bigint[]) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.topic_number(t text, max_records bigint, max_bytes bigint, OUT has_more boolean, OUT cost interval) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.topic_number_next(of_topic text) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.topic_passed(t text, who text, shards integer) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.topic_read(of_topic text, shard integer, shards integer, after bigint, its_stamp bigint, max_records bigint) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.topic_shards(of_topic text, of_consumer text) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.topic_sources(t text, shards integer) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.topic_store_positions(t text, who text, shards integer, positions text[]) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.topic_subscribe(t text, who text, shards integer, after bigint) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold."trim"(topic text, age interval, max_records bigint) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.unsubscribe(topic text, consumer text) FROM PUBLIC;
