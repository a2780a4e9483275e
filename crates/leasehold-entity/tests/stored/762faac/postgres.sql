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
CREATE SCHEMA leasehold_entity;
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
CREATE FUNCTION leasehold_entity.advance_ids() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_sort TO 'off'
    SET enable_incremental_sort TO 'off'
    AS $$
DECLARE
  ids regclass := pg_get_serial_sequence(TG_RELID::regclass::text, 'id');
  issued bigint;
  highest bigint;
BEGIN
  -- The table may have got another owner than this function.
  IF has_sequence_privilege(ids, 'UPDATE') THEN
    issued := coalesce(pg_sequence_last_value(ids), 0);
    highest := (SELECT id FROM "leasehold_entity".message WHERE id > issued ORDER BY id DESC LIMIT 1);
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
CREATE FUNCTION leasehold_entity.append_history(unwritten bigint[], y_part bigint[], y_kind text[], y_key text[], y_sequence bigint[], y_trigger text[], y_variant text[], y_sender_kind text[], y_sender_key text[], y_trace_id text[], y_recorded text[], y_millis bigint[], y_earliest bigint[]) RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_sort TO 'off'
    SET enable_incremental_sort TO 'off'
    SET lock_timeout TO '500ms'
    AS $$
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
  ignored := pg_advisory_xact_lock_shared(hashtextextended('leasehold expiries leasehold_entity', 0));
  -- The second lookup is needed only where a history begins, or has a gap. It costs more, because it checks all entries of the key on
  -- a page of the index.
  INSERT INTO "leasehold_entity".history
    SELECT y.sequence, moment,
      greatest(moment + y.millis * interval '1 ms', coalesce(
        (SELECT expires_at FROM "leasehold_entity".history WHERE kind = y.kind AND key = y.key AND sequence = y.first_number - 1),
        (SELECT expires_at FROM "leasehold_entity".history WHERE kind = y.kind AND key = y.key AND sequence < y.first_number ORDER BY sequence DESC LIMIT 1))),
      coalesce(octet_length(y.recorded), 0), y.kind, y.key, y.trigger, y.variant, y.sender_kind, y.sender_key, y.trace_id, y.recorded::json
    FROM (SELECT unnest(y_part), unnest(y_kind), unnest(y_key), unnest(y_sequence), unnest(y_trigger), unnest(y_variant),
      unnest(y_sender_kind), unnest(y_sender_key), unnest(y_trace_id), unnest(y_recorded), unnest(y_millis), unnest(first_numbers))
      y(part, kind, key, sequence, trigger, variant, sender_kind, sender_key, trace_id, recorded, millis, first_number)
    WHERE y.part <> ALL (unwritten);
END $$;
SET default_tablespace = '';
SET default_table_access_method = heap;
CREATE TABLE leasehold_entity.assignment (
    kind text NOT NULL COLLATE pg_catalog."C",
    group_name text NOT NULL COLLATE pg_catalog."C",
    shards bigint NOT NULL
);
CREATE FUNCTION leasehold_entity.assign(of_kind text, to_group text, leases text[], replacing text) RETURNS SETOF leasehold_entity.assignment
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_sort TO 'off'
    SET enable_incremental_sort TO 'off'
    AS $$
DECLARE
  -- That of all these functions. Installations and replicas read it in this text.
  revision CONSTANT int := 3;
BEGIN
  INSERT INTO "leasehold_entity".assignment AS a VALUES (of_kind, to_group, cardinality(leases))
    ON CONFLICT (kind) DO UPDATE SET group_name = excluded.group_name, shards = excluded.shards
    WHERE a.group_name = replacing;
  IF FOUND THEN
    -- This waits for running commits of the former group, and refuses all later ones. Commits lock in the same order.
    PERFORM FROM "leasehold_entity".owner WHERE kind = of_kind ORDER BY lease FOR UPDATE;
    DELETE FROM "leasehold_entity".owner WHERE kind = of_kind;
    INSERT INTO "leasehold_entity".owner (kind, lease) SELECT of_kind, unnest(leases);
  END IF;
  RETURN QUERY SELECT * FROM "leasehold_entity".assignment WHERE kind = of_kind;
END $$;
CREATE FUNCTION leasehold_entity.commit_batch(sender text, kinds text[], leases text[], fences bigint[], previous_numbers bigint[], numbers bigint[], s_part bigint[], s_key text[], s_version bigint[], s_state text[], a_part bigint[], a_key text[], a_slot bigint[], a_millis bigint[], a_failures bigint[], r_part bigint[], r_key text[], r_id text[], r_reply text[], r_millis bigint[], p_id text[], p_replies text[]) RETURNS TABLE(at_position bigint, its_fence bigint, its_process text, its_sequence bigint)
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_sort TO 'off'
    SET enable_incremental_sort TO 'off'
    SET lock_timeout TO '500ms'
    AS $$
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
      INSERT INTO "leasehold_entity".owner (kind, lease)
        SELECT p.kind, p.lease FROM unnest(kinds, leases, previous_numbers) p(kind, lease, previous)
        WHERE p.kind = 'checkpoint' AND p.previous IS NULL ON CONFLICT DO NOTHING;
    END IF;
    -- Advance the owner rows. The row lock orders a claim and a commit of the former owner: that commit is either refused, or seen by
    -- all later reads. The second pass finds the rows that have moved while the first one waited. `tables.sql` explains the era.
    FOR pass IN 1..2 LOOP
      WITH accepted AS (
        UPDATE "leasehold_entity".owner o
        SET fence = p.fence, process = sender, sequence = p.sequence, era = o.era + (p.kind <> 'checkpoint' AND random() < 0.03)::int
        FROM (SELECT unnest(kinds), unnest(leases), unnest(fences), unnest(previous_numbers), unnest(numbers), generate_subscripts(kinds, 1))
          p(kind, lease, fence, previous, sequence, n)
        WHERE o.ctid = (SELECT ctid FROM "leasehold_entity".owner WHERE kind = p.kind AND lease BETWEEN p.lease AND p.lease ORDER BY lease DESC LIMIT 1)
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
    LOCK "leasehold_entity".state, "leasehold_entity".alarm, "leasehold_entity".receipt IN ROW EXCLUSIVE MODE;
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
          UPDATE "leasehold_entity".state t SET version = s.version, state = s.state::json
          FROM (SELECT unnest(s_part), unnest(s_key), unnest(s_version), unnest(s_state), generate_subscripts(s_part, 1))
            s(part, key, version, state, n)
          WHERE t.ctid = (SELECT ctid FROM "leasehold_entity".state WHERE kind = kinds[s.part] AND key BETWEEN s.key AND s.key ORDER BY key DESC LIMIT 1)
            AND (t.kind = kinds[s.part] AND t.key = s.key) IS TRUE
            AND s.part = ANY (written) AND s.state IS NOT NULL
          RETURNING s.n)
        SELECT ARRAY(SELECT n FROM updated) INTO replaced;
        IF cardinality(replaced) < cardinality(s_part) THEN
          INSERT INTO "leasehold_entity".state
            SELECT kinds[s.part], s.key, s.version, s.state::json
            FROM (SELECT unnest(s_part), unnest(s_key), unnest(s_version), unnest(s_state), generate_subscripts(s_part, 1))
              s(part, key, version, state, n)
            WHERE s.part = ANY (written) AND s.state IS NOT NULL AND s.n <> ALL (replaced)
            ON CONFLICT (kind, key) DO UPDATE SET version = excluded.version, state = excluded.state;
        END IF;
      END IF;
      IF array_position(s_version, NULL) IS NOT NULL THEN
        DELETE FROM "leasehold_entity".state t USING unnest(s_part, s_key, s_version) s(part, key, version)
          WHERE s.part = ANY (written) AND s.version IS NULL AND t.kind = ANY (ARRAY[kinds[s.part]]) AND t.key = s.key;
      END IF;
      -- Write the alarms.
      IF cardinality(a_part) > 0 THEN
        -- A receipt keeps when an alarm first failed, until an hour after its latest failure. The row of the alarm is still the old one.
        IF 0 < ANY (a_failures) THEN
          INSERT INTO "leasehold_entity".receipt AS r
            SELECT chr(127) || 'failing-since', kinds[a.part], a.key, (1000 * extract(epoch FROM moment))::bigint, moment + interval '1 hour'
            FROM unnest(a_part, a_key, a_failures) a(part, key, failures)
            WHERE a.part = ANY (written) AND a.failures > 0
            ON CONFLICT (call_id, kind, key) DO UPDATE SET expires_at = excluded.expires_at, reply = CASE
              WHEN (SELECT failures FROM "leasehold_entity".alarm WHERE kind = r.kind AND key BETWEEN r.key AND r.key ORDER BY key) > 0 THEN r.reply
              ELSE excluded.reply END;
        END IF;
        INSERT INTO "leasehold_entity".alarm
          SELECT kinds[a.part], a.key, a.slot, moment + a.millis * interval '1 ms', a.failures
          FROM unnest(a_part, a_key, a_slot, a_millis, a_failures) a(part, key, slot, millis, failures)
          WHERE a.part = ANY (written) AND a.millis IS NOT NULL
          ON CONFLICT (kind, key) DO UPDATE SET due_at = excluded.due_at, failures = excluded.failures;
        deleted_alarms := ARRAY(
          SELECT t.ctid FROM unnest(a_part, a_key, a_millis) a(part, key, millis), LATERAL (
            SELECT ctid FROM "leasehold_entity".alarm
            WHERE kind = kinds[a.part] AND key BETWEEN a.key AND a.key AND a.part = ANY (written) AND a.millis IS NULL
            ORDER BY key FOR UPDATE) t);
        DELETE FROM "leasehold_entity".alarm WHERE ctid = ANY (deleted_alarms);
      END IF;
      -- Write the receipts.
      IF cardinality(r_part) > 0 THEN
        INSERT INTO "leasehold_entity".receipt
          SELECT r.id, kinds[r.part], r.key, r.reply, moment + r.millis * interval '1 ms'
          FROM (SELECT unnest(r_part), unnest(r_key), unnest(r_id), unnest(r_reply), unnest(r_millis)) r(part, key, id, reply, millis)
          WHERE r.part = ANY (written);
      END IF;
    EXCEPTION WHEN lock_not_available THEN
      -- Blame a key only if its row is locked. It may also have been the lock for extending a table.
      BEGIN
        PERFORM FROM unnest(s_part, s_key) s(part, key), LATERAL (
          SELECT FROM "leasehold_entity".state WHERE kind = kinds[s.part] AND key = s.key FOR UPDATE NOWAIT) t;
        PERFORM FROM unnest(a_part, a_key) a(part, key), LATERAL (
          SELECT FROM "leasehold_entity".alarm WHERE kind = kinds[a.part] AND key BETWEEN a.key AND a.key ORDER BY key FOR UPDATE NOWAIT) t;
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
    UPDATE "leasehold_entity".owner o SET sequence = o.sequence
      FROM unnest(kinds, leases, previous_numbers, numbers) WITH ORDINALITY p(kind, lease, previous, sequence, n)
      WHERE o.ctid = (SELECT ctid FROM "leasehold_entity".owner WHERE kind = p.kind AND lease BETWEEN p.lease AND p.lease ORDER BY lease DESC LIMIT 1)
        AND p.n <> ALL (written) AND p.sequence IS DISTINCT FROM p.previous AND o.process = sender AND o.sequence = p.sequence;
  END IF;
  RETURN QUERY SELECT p.n, o.fence, o.process, o.sequence
    FROM unnest(kinds, leases) WITH ORDINALITY p(kind, lease, n)
    LEFT JOIN LATERAL (
      SELECT * FROM "leasehold_entity".owner WHERE kind = p.kind AND lease BETWEEN p.lease AND p.lease ORDER BY lease DESC LIMIT 1) o ON true
    WHERE p.n <> ALL (written);
END $$;
CREATE FUNCTION leasehold_entity.commit_call(sender text, of_kind text, of_lease text, its_fence bigint, previous bigint, number bigint, of_key text, new_version bigint, new_state text, its_id text, its_reply text, millis bigint) RETURNS bigint
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_sort TO 'off'
    SET enable_incremental_sort TO 'off'
    SET lock_timeout TO '50ms'
    AS $$
BEGIN
  UPDATE "leasehold_entity".owner o SET sequence = number, era = o.era + (random() < 0.03)::int
    WHERE o.ctid = (SELECT ctid FROM "leasehold_entity".owner WHERE kind = of_kind AND lease BETWEEN of_lease AND of_lease ORDER BY lease DESC LIMIT 1)
      AND o.fence = its_fence AND o.process = sender AND o.sequence = previous;
  IF NOT FOUND THEN
    RETURN NULL;
  END IF;
  IF current_setting('synchronous_commit') = 'off' THEN
    PERFORM set_config('synchronous_commit', 'on', true);
  END IF;
  UPDATE "leasehold_entity".state SET version = new_version, state = new_state::json
    WHERE ctid = (SELECT ctid FROM "leasehold_entity".state WHERE kind = of_kind AND key BETWEEN of_key AND of_key ORDER BY key DESC LIMIT 1)
      AND (kind = of_kind AND key = of_key) IS TRUE;
  IF NOT FOUND THEN
    INSERT INTO "leasehold_entity".state VALUES (of_kind, of_key, new_version, new_state::json)
      ON CONFLICT (kind, key) DO UPDATE SET version = excluded.version, state = excluded.state;
  END IF;
  INSERT INTO "leasehold_entity".receipt VALUES (its_id, of_kind, of_key, its_reply, clock_timestamp() + millis * interval '1 ms');
  RETURN number;
END $$;
CREATE FUNCTION leasehold_entity.commit_messages(sender text, kinds text[], leases text[], fences bigint[], previous_numbers bigint[], numbers bigint[], s_part bigint[], s_key text[], s_version bigint[], s_state text[], a_part bigint[], a_key text[], a_slot bigint[], a_millis bigint[], a_failures bigint[], r_part bigint[], r_key text[], r_id text[], r_reply text[], r_millis bigint[], h_part bigint[], h_key text[], h_id bigint[], m_part bigint[], m_sender text[], m_trace text[], m_hops bigint[], m_kind text[], m_key text[], m_slot bigint[], m_name text[], m_task text[], m_task_id text[], m_version bigint[], m_body text[], m_is_time boolean[], m_millis bigint[], updates text, erasures text, cancellations text, p_id text[], p_replies text[]) RETURNS TABLE(at_position bigint, its_fence bigint, its_process text, its_sequence bigint)
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_sort TO 'off'
    SET enable_incremental_sort TO 'off'
    SET lock_timeout TO '500ms'
    AS $$
DECLARE
  unwritten bigint[] := '{}';
  moment timestamptz := clock_timestamp();
  deleted bigint;
  ignored text;
  erased_receipts tid[];
  latest bigint;
  erasure record;
BEGIN
  FOR at_position, its_fence, its_process, its_sequence IN SELECT * FROM "leasehold_entity".commit_batch(
    sender => sender, kinds => kinds, leases => leases, fences => fences, previous_numbers => previous_numbers, numbers => numbers,
    s_part => s_part, s_key => s_key, s_version => s_version, s_state => s_state,
    a_part => a_part, a_key => a_key, a_slot => a_slot, a_millis => a_millis, a_failures => a_failures,
    r_part => r_part, r_key => r_key, r_id => r_id, r_reply => r_reply, r_millis => r_millis,
    p_id => p_id, p_replies => p_replies)
  LOOP
    unwritten := unwritten || at_position;
    RETURN NEXT;
  END LOOP;
  LOCK "leasehold_entity".message IN ROW EXCLUSIVE MODE;
  -- Rows that somebody else has locked must not hold up all other keys. But an update may wait for another commit that extends the
  -- table. So the rows of each update are first locked under this short limit, and then changed under a longer one.
  ignored := set_config('lock_timeout', '10ms', true);
  BEGIN
    -- Record failures and results. Here and below, the keys are compared because ids can return after a restore, and `due_at` is
    -- checked because an operator may have set a row aside since it was read.
    IF updates IS NOT NULL THEN
      PERFORM FROM json_to_recordset(updates::json) u(part bigint, id bigint), LATERAL (
        SELECT FROM "leasehold_entity".message WHERE id = u.id AND u.part <> ALL (unwritten) FOR NO KEY UPDATE) t;
      ignored := set_config('lock_timeout', '500ms', true);
      -- Only a result has a body, and it turns its task into a timer.
      UPDATE "leasehold_entity".message t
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
      DELETE FROM "leasehold_entity".message t USING unnest(h_part, h_key, h_id) h(part, key, id)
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
        DELETE FROM "leasehold_entity".message WHERE id = ANY (
          ARRAY(SELECT id FROM "leasehold_entity".message
            WHERE kind = kinds[erasure.part] AND slot = erasure.slot AND key = erasure.key AND name IS NULL AND due_at IS NOT NULL)
          || ARRAY(SELECT id FROM "leasehold_entity".message WHERE kind = kinds[erasure.part] AND key = erasure.key AND due_at IS NULL));
        -- Empty its receipts, which the index `receipt_key` finds. An expired one that is locked is being swept, so only the locks of
        -- the others are waited for.
        erased_receipts := ARRAY(SELECT ctid FROM "leasehold_entity".receipt
          WHERE key BETWEEN erasure.key AND erasure.key AND kind = kinds[erasure.part] AND call_id IS DISTINCT FROM erasure.id
          ORDER BY key FOR NO KEY UPDATE SKIP LOCKED);
        erased_receipts := erased_receipts || ARRAY(SELECT ctid FROM "leasehold_entity".receipt
          WHERE key BETWEEN erasure.key AND erasure.key AND kind = kinds[erasure.part] AND call_id IS DISTINCT FROM erasure.id
            AND expires_at > clock_timestamp()
          ORDER BY key FOR NO KEY UPDATE);
        ignored := set_config('lock_timeout', '500ms', true);
        UPDATE "leasehold_entity".receipt SET reply = '', expires_at = least(expires_at, moment + erasure.millis * interval '1 ms')
          WHERE ctid = ANY (erased_receipts);
        ignored := set_config('lock_timeout', '10ms', true);
        -- Erase its history. A key without one needs no right to change that table.
        latest := (SELECT sequence FROM "leasehold_entity".history WHERE kind = kinds[erasure.part] AND key = erasure.key ORDER BY sequence DESC LIMIT 1);
        CONTINUE WHEN latest IS NULL;
        IF NOT (has_any_column_privilege('"leasehold_entity".history', 'UPDATE') AND has_table_privilege('"leasehold_entity".history', 'DELETE')) THEN
          -- The server's own error would pass for an outage, and not for the fault of this one change.
          RAISE 'its history cannot be erased, because this role may not update and delete entries';
        END IF;
        -- The latest entry becomes the tombstone. Like a receipt, it is waited for only if it has not expired.
        PERFORM FROM "leasehold_entity".history
          WHERE kind = kinds[erasure.part] AND key = erasure.key AND sequence = latest AND expires_at > clock_timestamp() FOR UPDATE;
        ignored := set_config('lock_timeout', '500ms', true);
        UPDATE "leasehold_entity".history
          SET committed_at = moment, expires_at = 'epoch', bytes = 0, trigger = 'erasure',
            variant = NULL, sender_kind = NULL, sender_key = NULL, trace_id = NULL, recorded = NULL
          WHERE kind = kinds[erasure.part] AND key = erasure.key AND sequence = latest AND expires_at > clock_timestamp();
        ignored := set_config('lock_timeout', '10ms', true);
        PERFORM "leasehold_entity".sweep_history_of(kinds[erasure.part], erasure.key, latest, erasure.entries);
      END LOOP;
    END IF;
    -- Cancel timers and tasks. With a name, the subquery finds the first row from that name on, which goes if it has the name.
    -- Without one, it has no limit, and all named rows of the key go.
    IF cancellations IS NOT NULL THEN
      DELETE FROM "leasehold_entity".message WHERE id = ANY (ARRAY(
        SELECT t.id FROM json_to_recordset(cancellations::json) c(part bigint, key text, name text), LATERAL (
          SELECT id, name FROM "leasehold_entity".message WHERE kind = kinds[c.part] AND key = c.key AND name >= coalesce(c.name, '')
          ORDER BY name LIMIT CASE WHEN c.name IS NOT NULL THEN 1 END) t
        WHERE c.part <> ALL (unwritten) AND (c.name IS NULL OR t.name = c.name)));
    END IF;
  EXCEPTION WHEN lock_not_available THEN
    RAISE SQLSTATE 'LH001' USING MESSAGE = 'another transaction has locked one of its messages, timers, tasks, receipts or entries';
  END;
  -- Insert the new rows. The owner row puts the commits of a sender in order, so the ids of its messages ascend.
  ignored := set_config('lock_timeout', '500ms', true);
  IF cardinality(m_part) > 0 THEN
    INSERT INTO "leasehold_entity".message (kind, key, slot, name, task, task_id, sender_kind, sender_key, version, body, trace, hops, sent_at, due_at)
      SELECT m.kind, m.key, m.slot, m.name, m.task, m.task_id, kinds[m.part], m.sender, m.version, m.body, m.trace, m.hops, moment,
        CASE WHEN m.is_time THEN 'epoch' ELSE moment END + m.millis * interval '1 ms'
      FROM unnest(m_part, m_sender, m_trace, m_hops, m_kind, m_key, m_slot, m_name, m_task, m_task_id, m_version, m_body, m_is_time, m_millis)
        WITH ORDINALITY m(part, sender, trace, hops, kind, key, slot, name, task, task_id, version, body, is_time, millis, n)
      WHERE m.part <> ALL (unwritten) ORDER BY m.n;
  END IF;
END $$;
CREATE FUNCTION leasehold_entity.correct_expiries(of_kind text, keep_millis bigint, shortens boolean, from_key text, from_sequence bigint, most bigint) RETURNS TABLE(changed bigint, too_late bigint, last_key text, last_sequence bigint)
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_sort TO 'off'
    SET enable_incremental_sort TO 'off'
    SET lock_timeout TO '200ms'
    AS $$
DECLARE
  entries refcursor;
  entry record;
  wanted timestamptz;
  ignored text;
BEGIN
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    RAISE 'expiries can be corrected only while this role and that of the replicas have the isolation level read committed';
  END IF;
  -- `append_history` shares this lock. So each new entry is either visited here, or follows the corrected expiry of the one before it.
  ignored := pg_advisory_xact_lock(hashtextextended('leasehold expiries leasehold_entity', 0));
  IF shortens THEN
    OPEN entries FOR SELECT key, sequence, committed_at, expires_at FROM "leasehold_entity".history
      WHERE kind = of_kind AND (key, sequence) > (from_key, from_sequence) ORDER BY key, sequence LIMIT most;
  ELSE
    OPEN entries FOR SELECT key, sequence, committed_at, expires_at FROM "leasehold_entity".history
      WHERE kind = of_kind AND (key, sequence) < (from_key, from_sequence) ORDER BY key DESC, sequence DESC LIMIT most;
  END IF;
  changed := 0;
  too_late := 0;
  LOOP
    FETCH entries INTO entry;
    EXIT WHEN NOT FOUND;
    last_key := entry.key;
    last_sequence := entry.sequence;
    wanted := entry.committed_at + keep_millis * interval '1 ms';
    IF (shortens AND entry.expires_at > wanted) OR (NOT shortens AND entry.expires_at < wanted) THEN
      -- An entry that has expired stays so, because the sweep may have deleted later ones. The same goes for a tombstone.
      UPDATE "leasehold_entity".history SET expires_at = wanted
        WHERE kind = of_kind AND key = entry.key AND sequence = entry.sequence AND (expires_at > clock_timestamp()) IS TRUE;
      changed := changed + FOUND::int;
    ELSIF entry.expires_at > greatest(wanted, clock_timestamp()) THEN
      too_late := too_late + 1;
    END IF;
  END LOOP;
  CLOSE entries;
  RETURN NEXT;
END $$;
CREATE FUNCTION leasehold_entity.count_messages(of_kind text, most_of_key bigint, most bigint) RETURNS TABLE(waiting bigint, admitted bigint, dead bigint, oldest_millis bigint, full_keys text[])
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_sort TO 'off'
    SET enable_incremental_sort TO 'off'
    AS $$
BEGIN
  RETURN QUERY SELECT * FROM "leasehold_entity".count_slots(of_kind, most_of_key, most, first_slot => 0, last_slot => 4095);
END $$;
CREATE FUNCTION leasehold_entity.count_slots(of_kind text, most_of_key bigint, most bigint, first_slot bigint, last_slot bigint) RETURNS TABLE(waiting bigint, admitted bigint, dead bigint, oldest_millis bigint, full_keys text[])
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_sort TO 'off'
    SET enable_incremental_sort TO 'off'
    AS $$
DECLARE
  first_id bigint;
  is_timer boolean := true;
BEGIN
  SELECT coalesce(sum(n), 0), coalesce(sum(least(n, most_of_key)), 0), min(id), coalesce(array_agg(key) FILTER (WHERE n >= most_of_key), '{}')
    INTO waiting, admitted, first_id, full_keys FROM (
      SELECT key, count(*) AS n, min(id) AS id FROM (
        SELECT slot, key, id FROM "leasehold_entity".message
        WHERE kind = of_kind AND slot BETWEEN first_slot AND last_slot AND name IS NULL AND due_at IS NOT NULL
        ORDER BY slot, key LIMIT most) counted
      GROUP BY slot, key) mailboxes;
  dead := 0;
  IF first_slot = 0 THEN
    dead := (SELECT count(*) FROM (SELECT FROM "leasehold_entity".message WHERE kind = of_kind AND due_at IS NULL LIMIT most) counted);
  END IF;
  oldest_millis := 1000 * date_part('epoch', now() - least(
    now(),
    (SELECT sent_at FROM "leasehold_entity".message WHERE id = first_id),
    (SELECT due_at FROM "leasehold_entity".message WHERE kind = of_kind AND (task IS NULL) = is_timer AND name IS NOT NULL ORDER BY due_at LIMIT 1)));
  RETURN NEXT;
END $$;
CREATE FUNCTION leasehold_entity.due_alarms(of_kind text, shard_count bigint, shards bigint[], except_keys text[], most bigint) RETURNS TABLE(its_key text, its_slot bigint)
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_sort TO 'off'
    SET enable_incremental_sort TO 'off'
    AS $$
BEGIN
  RETURN QUERY SELECT key, slot FROM "leasehold_entity".alarm
    WHERE kind = of_kind AND due_at <= now() AND slot % shard_count = ANY (shards) AND key NOT IN (SELECT unnest(except_keys))
    ORDER BY due_at LIMIT most;
END $$;
CREATE FUNCTION leasehold_entity.due_messages(of_kind text, shard_count bigint, shards bigint[], after_slot bigint, after_key text, except_keys text[], running bigint[], full_keys text[], most bigint) RETURNS TABLE(its_key text, its_slot bigint, is_due boolean)
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_sort TO 'off'
    SET enable_incremental_sort TO 'off'
    AS $$
DECLARE
  visited bigint := 0;
  is_timer boolean := true;
BEGIN
  WHILE visited < most LOOP
    SELECT key, slot, failures = 0 OR due_at <= now() INTO its_key, its_slot, is_due FROM "leasehold_entity".message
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
  RETURN QUERY SELECT key, NULL::bigint, true FROM "leasehold_entity".message
    WHERE kind = of_kind AND (task IS NULL) = is_timer AND name IS NOT NULL AND due_at <= now() AND slot % shard_count = ANY (shards)
      AND key NOT IN (SELECT unnest(except_keys))
    ORDER BY due_at LIMIT most;
END $$;
CREATE FUNCTION leasehold_entity.due_tasks(of_kind text, shard_count bigint, shards bigint[], running bigint[], except_tasks text[], e_task text[], e_key text[], most bigint) RETURNS TABLE(its_key text, its_task text)
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_sort TO 'off'
    SET enable_incremental_sort TO 'off'
    AS $$
DECLARE
  is_timer boolean := false;
BEGIN
  RETURN QUERY SELECT key, task FROM "leasehold_entity".message
    WHERE kind = of_kind AND (task IS NULL) = is_timer AND name IS NOT NULL AND due_at <= now() AND slot % shard_count = ANY (shards)
      AND task <> ALL (except_tasks) AND id NOT IN (SELECT unnest(running)) AND (task, key) NOT IN (SELECT * FROM unnest(e_task, e_key))
    ORDER BY due_at LIMIT most;
END $$;
CREATE FUNCTION leasehold_entity.mark_suspects(m_kind text[], m_work text[], m_crashes bigint[], m_interruptions bigint[]) RETURNS bigint
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_sort TO 'off'
    SET enable_incremental_sort TO 'off'
    SET lock_timeout TO '50ms'
    AS $$
BEGIN
  PERFORM set_config('synchronous_commit', 'off', true);
  DELETE FROM "leasehold_entity".suspect t USING unnest(m_kind, m_work, m_interruptions) m(kind, work, interruptions)
    WHERE m.interruptions = 0 AND t.kind = ANY (ARRAY[m.kind]) AND t.work = m.work;
  INSERT INTO "leasehold_entity".suspect
    SELECT *, now() FROM unnest(m_kind, m_work, m_crashes, m_interruptions) m(kind, work, crashes, interruptions) WHERE m.interruptions > 0
    ON CONFLICT (kind, work) DO UPDATE SET crashes = excluded.crashes, interruptions = excluded.interruptions, marked_at = now();
  RETURN cardinality(m_kind);
END $$;
CREATE FUNCTION leasehold_entity.read_batch(tables text[], kinds text[], keys text[], ids text[], allowances bigint[]) RETURNS TABLE(at_position bigint, first_number bigint, its_json text, second_number bigint)
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_sort TO 'off'
    SET enable_incremental_sort TO 'off'
    AS $$
BEGIN
  IF pg_is_in_recovery() THEN
    RAISE read_only_sql_transaction USING MESSAGE = 'this server is a standby, and may lag';
  END IF;
  RETURN QUERY SELECT w.n, t.fence, ''::text, t.sequence
    FROM unnest(tables, kinds, keys) WITH ORDINALITY w(source, kind, key, n),
    LATERAL (SELECT * FROM "leasehold_entity".owner WHERE kind = w.kind AND lease BETWEEN w.key AND w.key ORDER BY lease DESC LIMIT 1) t
    WHERE w.source = 'o';
  IF 's' = ANY (tables) THEN
    RETURN QUERY SELECT w.n, t.version, CASE WHEN octet_length(t.state) > w.allowance THEN NULL ELSE t.state END, octet_length(t.state)::bigint
      FROM unnest(tables, kinds, keys, allowances) WITH ORDINALITY w(source, kind, key, allowance, n),
      LATERAL (SELECT version, state::text FROM "leasehold_entity".state WHERE kind = w.kind AND key BETWEEN w.key AND w.key ORDER BY key DESC LIMIT 1) t
      WHERE w.source = 's';
  END IF;
  IF 'r' = ANY (tables) THEN
    RETURN QUERY SELECT w.n, 0::bigint, CASE WHEN octet_length(t.reply) > w.allowance THEN NULL ELSE t.reply END, octet_length(t.reply)::bigint
      FROM unnest(tables, kinds, keys, ids, allowances) WITH ORDINALITY w(source, kind, key, id, allowance, n),
      LATERAL (SELECT reply FROM "leasehold_entity".receipt WHERE call_id = ANY (ARRAY[w.id]) AND kind = w.kind AND key = w.key ORDER BY call_id LIMIT 1) t
      WHERE w.source = 'r';
  END IF;
  IF 'a' = ANY (tables) THEN
    RETURN QUERY SELECT w.n, t.failures, ''::text, (extract(epoch FROM now() - t.due_at) * 1000)::bigint
      FROM unnest(tables, kinds, keys) WITH ORDINALITY w(source, kind, key, n),
      LATERAL (SELECT * FROM "leasehold_entity".alarm WHERE kind = w.kind AND key BETWEEN w.key AND w.key ORDER BY key) t
      WHERE w.source = 'a' AND t.due_at <= now();
  END IF;
  IF 'h' = ANY (tables) THEN
    -- Behind an entry that has expired, or without one, the history goes on above the floor.
    -- The time is taken after the snapshot, so no sweep that this sees can have removed a later entry than one that has not expired.
    RETURN QUERY SELECT w.n, CASE WHEN t.expires_at > (SELECT clock_timestamp()) THEN t.sequence
        ELSE greatest(t.sequence, (SELECT sequence FROM "leasehold_entity".history_floor WHERE id = 1), 0) END,
        ''::text, coalesce(ceil(extract(epoch FROM t.expires_at) * 1000), 0)::bigint
      FROM unnest(tables, kinds, keys) WITH ORDINALITY w(source, kind, key, n) LEFT JOIN LATERAL (
        SELECT sequence, expires_at FROM "leasehold_entity".history WHERE kind = w.kind AND key = w.key ORDER BY sequence DESC LIMIT 1) t ON true
      WHERE w.source = 'h';
  END IF;
END $$;
CREATE FUNCTION leasehold_entity.read_due_messages(tables text[], kinds text[], keys text[], ids text[], allowances bigint[], p_position bigint[], p_slot bigint[], t_position bigint[], t_task text[], t_most bigint[], running bigint[], most_rows bigint, most_bytes bigint) RETURNS TABLE(at_position bigint, first_number bigint, its_json text, second_number bigint, its_name text, its_task text, its_task_id text, its_sender_kind text, its_sender_key text, its_version bigint, its_trace text, its_hops bigint, its_failures bigint, its_sent_at timestamp with time zone)
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_sort TO 'off'
    SET enable_incremental_sort TO 'off'
    AS $$
BEGIN
  RETURN QUERY SELECT *, NULL::text, NULL::text, NULL::text, NULL::text, NULL::text, NULL::bigint, NULL::text, NULL::bigint, NULL::bigint,
      NULL::timestamptz
    FROM "leasehold_entity".read_batch(tables, kinds, keys, ids, allowances);
  -- The mailboxes. Each ends before a message that has failed, and is not due again.
  RETURN QUERY
    SELECT p.n, t.id,
      CASE WHEN t.weight > allowances[p.n] THEN NULL ELSE t.body END,
      CASE WHEN t.weight > allowances[p.n] THEN t.size ELSE (date_part('epoch', now() - t.due_at) * 1000)::bigint END,
      t.name, t.task, t.task_id, t.sender_kind, t.sender_key, t.version, t.trace, t.hops, t.failures, t.sent_at
    FROM unnest(p_position, p_slot) p(n, slot), LATERAL (
      SELECT *, sum(size) OVER so_far AS bytes, sum(size + 256) OVER so_far AS weight,
        bool_and(failures = 0 OR due_at <= now()) OVER so_far AS is_due
      FROM (
        SELECT *, octet_length(body) AS size FROM "leasehold_entity".message
        WHERE kind = kinds[p.n] AND slot = p.slot AND key BETWEEN keys[p.n] AND keys[p.n] AND name IS NULL AND due_at IS NOT NULL
        ORDER BY key, id LIMIT most_rows) page
      WINDOW so_far AS (ROWS UNBOUNDED PRECEDING)) t
    WHERE t.is_due AND t.bytes - t.size < most_bytes AND (allowances[p.n] IS NULL OR t.weight - t.size - 256 <= allowances[p.n]);
  -- The timers, and each type of tasks.
  RETURN QUERY
    SELECT p.n, t.id,
      CASE WHEN t.weight > allowances[p.n] THEN NULL ELSE t.body END,
      CASE WHEN t.weight > allowances[p.n] THEN t.size ELSE (date_part('epoch', now() - t.due_at) * 1000)::bigint END,
      t.name, t.task, t.task_id, t.sender_kind, t.sender_key, t.version, t.trace, t.hops, t.failures, t.sent_at
    FROM (SELECT unnest(p_position), true, '', most_rows UNION ALL SELECT unnest(t_position), false, unnest(t_task), unnest(t_most))
      p(n, is_timer, of_task, most), LATERAL (
      SELECT *, sum(size) OVER so_far AS bytes, sum(size + 256) OVER so_far AS weight
      FROM (
        SELECT *, octet_length(body) AS size FROM "leasehold_entity".message
        WHERE kind = kinds[p.n] AND (task IS NULL) = p.is_timer AND key BETWEEN keys[p.n] AND keys[p.n] AND name IS NOT NULL
          AND id <> ALL (running) AND p.of_task IN ('', task)
        ORDER BY key, due_at LIMIT p.most) page
      WINDOW so_far AS (ROWS UNBOUNDED PRECEDING)) t
    WHERE t.due_at <= now() AND t.bytes - t.size < most_bytes AND (allowances[p.n] IS NULL OR t.weight - t.size - 256 <= allowances[p.n]);
END $$;
CREATE FUNCTION leasehold_entity.run_statement(statement text, VARIADIC parameters text[] DEFAULT '{}'::text[]) RETURNS SETOF text[]
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_sort TO 'off'
    SET enable_incremental_sort TO 'off'
    AS $$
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
CREATE FUNCTION leasehold_entity.send(kind text, key text, message json) RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE
  -- The conversions refuse bytes that a database in SQL_ASCII would store, and no replica could read.
  hash bytea := sha256(convert_to(key, 'UTF8'));
BEGIN
  IF NOT EXISTS (SELECT FROM "leasehold_entity".assignment a WHERE a.kind = send.kind) THEN
    RAISE invalid_parameter_value USING MESSAGE = format('this database has never had entities of the kind %L', kind);
  ELSIF coalesce(octet_length(key), 0) NOT BETWEEN 1 AND 200 THEN
    RAISE invalid_parameter_value USING MESSAGE = 'the key of an entity must have 1 to 200 bytes';
  ELSIF message IS NULL OR octet_length(convert_to(message::text, 'UTF8')) > 262144 THEN
    RAISE invalid_parameter_value USING MESSAGE = 'a message must be JSON of at most 262144 bytes';
  END IF;
  -- The slot is the number in the first eight bytes of the hash, modulo 4,096.
  INSERT INTO "leasehold_entity".message (kind, key, slot, body, sent_at, due_at) VALUES (
    send.kind, send.key, get_byte(hash, 6) % 16 * 256 + get_byte(hash, 7), send.message, clock_timestamp(), clock_timestamp());
END $$;
CREATE FUNCTION leasehold_entity.send(kind text, key text, message jsonb) RETURNS void
    LANGUAGE sql
    AS $_$ SELECT "leasehold_entity".send($1, $2, $3::pg_catalog.json) $_$;
CREATE FUNCTION leasehold_entity.send(kind text, key text, message text) RETURNS void
    LANGUAGE sql
    AS $_$ SELECT "leasehold_entity".send($1, $2, $3::pg_catalog.json) $_$;
CREATE FUNCTION leasehold_entity.sweep_expired(of_table regclass, most bigint) RETURNS bigint
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_sort TO 'off'
    SET enable_incremental_sort TO 'off'
    AS $$
DECLARE
  -- A setting of the session keeps two times, in seconds since 1970: the expiry from which to go on, and when to begin again.
  setting text := 'leasehold.sweep_' || of_table::oid;
  progress numeric[] := nullif(current_setting(setting, true), '');
  go_on_from numeric := progress[1];
  begin_again_at numeric := progress[2];
  began numeric := extract(epoch FROM clock_timestamp());
  begins_again boolean := begin_again_at IS NULL OR began >= begin_again_at;
  -- The millisecond covers the rounding of that expiry.
  earliest timestamptz := CASE WHEN begins_again THEN '-infinity' ELSE to_timestamp(go_on_from - 0.001) END;
  deleted bigint;
  latest timestamptz;
  highest bigint;
BEGIN
  IF of_table = '"leasehold_entity".receipt'::regclass THEN
    WITH gone AS (
      DELETE FROM "leasehold_entity".receipt WHERE ctid = ANY (ARRAY(
        SELECT ctid FROM "leasehold_entity".receipt WHERE expires_at < now() AND expires_at >= earliest
        ORDER BY expires_at LIMIT most FOR UPDATE SKIP LOCKED))
      RETURNING expires_at)
    SELECT count(*), max(expires_at) INTO deleted, latest FROM gone;
  ELSE
    -- Tombstones have expired at the beginning of 1970, and are left to `sweep_history_of`.
    WITH gone AS (
      DELETE FROM "leasehold_entity".history WHERE (expires_at < now()) IS TRUE AND ctid = ANY (ARRAY(
        SELECT ctid FROM "leasehold_entity".history WHERE expires_at < now() AND expires_at >= greatest(earliest, timestamptz 'epoch' + interval '1 ms')
        ORDER BY expires_at LIMIT most FOR UPDATE SKIP LOCKED))
      RETURNING expires_at, sequence)
    SELECT count(*), max(expires_at), max(sequence) INTO deleted, latest, highest FROM gone;
    IF highest > coalesce((SELECT sequence FROM "leasehold_entity".history_floor WHERE id = 1), 0) THEN
      INSERT INTO "leasehold_entity".history_floor AS f VALUES (1, highest) ON CONFLICT (id) DO UPDATE SET sequence = greatest(f.sequence, highest);
    END IF;
  END IF;
  go_on_from := extract(epoch FROM CASE WHEN deleted < most THEN now() ELSE latest END);
  IF begins_again THEN
    begin_again_at := began + 100 * (extract(epoch FROM clock_timestamp()) - began);
  END IF;
  PERFORM set_config(setting, ARRAY[go_on_from, begin_again_at]::text, false);
  RETURN deleted;
END $$;
CREATE FUNCTION leasehold_entity.sweep_history(most bigint) RETURNS bigint
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_sort TO 'off'
    SET enable_incremental_sort TO 'off'
    AS $$
DECLARE
  has_more boolean := false;
  deleted bigint;
  tombstone record;
BEGIN
  -- Up to a hundred erased histories take equal shares, so that a long one holds up no short one.
  FOR tombstone IN
    SELECT *, most / count(*) OVER () AS share, count(*) OVER () = least(most, 100) AS is_one_of_many FROM (
      SELECT kind, key, sequence FROM "leasehold_entity".history WHERE expires_at <= 'epoch' ORDER BY expires_at LIMIT least(most, 100)) tombstones
  LOOP
    deleted := "leasehold_entity".sweep_history_of(tombstone.kind, tombstone.key, tombstone.sequence, tombstone.share);
    IF deleted = tombstone.share OR tombstone.is_one_of_many THEN
      has_more := true;
    END IF;
  END LOOP;
  deleted := "leasehold_entity".sweep_expired('"leasehold_entity".history', most);
  RETURN CASE WHEN has_more THEN most ELSE deleted END;
END $$;
CREATE FUNCTION leasehold_entity.sweep_history_of(of_kind text, of_key text, latest bigint, most bigint) RETURNS bigint
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_sort TO 'off'
    SET enable_incremental_sort TO 'off'
    AS $$
DECLARE
  deleted bigint;
BEGIN
  DELETE FROM "leasehold_entity".history WHERE (kind = of_kind AND key = of_key) IS TRUE AND ctid = ANY (ARRAY(
    SELECT ctid FROM "leasehold_entity".history
    WHERE kind = of_kind AND key = of_key AND expires_at > 'epoch' AND sequence < (
      SELECT sequence FROM "leasehold_entity".history WHERE kind = of_kind AND key = of_key AND sequence = latest AND expires_at <= clock_timestamp())
    ORDER BY sequence LIMIT most FOR UPDATE SKIP LOCKED));
  GET DIAGNOSTICS deleted = ROW_COUNT;
  -- The search for an earlier entry goes backwards, so that it does not pass over all those that were deleted.
  DELETE FROM "leasehold_entity".history WHERE (kind = of_kind AND key = of_key) IS TRUE AND ctid = (
    SELECT ctid FROM "leasehold_entity".history
    WHERE kind = of_kind AND key = of_key AND sequence = latest AND expires_at <= clock_timestamp() AND (
      SELECT sequence FROM "leasehold_entity".history WHERE kind = of_kind AND key = of_key AND sequence < latest ORDER BY sequence DESC LIMIT 1) IS NULL
    FOR UPDATE SKIP LOCKED);
  RETURN deleted;
END $$;
CREATE FUNCTION leasehold_entity.sweep_receipts(most bigint) RETURNS bigint
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_sort TO 'off'
    SET enable_incremental_sort TO 'off'
    AS $$
BEGIN
  RETURN greatest("leasehold_entity".sweep_history(most), "leasehold_entity".sweep_expired('"leasehold_entity".receipt', most));
END $$;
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
CREATE TABLE leasehold_entity.alarm (
    kind text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    slot bigint NOT NULL,
    due_at timestamp with time zone NOT NULL,
    failures bigint NOT NULL
);
CREATE TABLE leasehold_entity.history (
    sequence bigint NOT NULL,
    committed_at timestamp with time zone NOT NULL,
    expires_at timestamp with time zone NOT NULL,
    bytes integer NOT NULL,
    kind text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    trigger text NOT NULL,
    variant text,
    sender_kind text,
    sender_key text,
    trace_id text,
    recorded json
)
WITH (vacuum_truncate='false');
CREATE TABLE leasehold_entity.history_floor (
    id bigint NOT NULL,
    sequence bigint NOT NULL
);
CREATE TABLE leasehold_entity.layout (
    version bigint NOT NULL,
    id text NOT NULL
);
CREATE TABLE leasehold_entity.lease_store (
    kind text NOT NULL COLLATE pg_catalog."C",
    lease text NOT NULL COLLATE pg_catalog."C",
    id text NOT NULL,
    address text NOT NULL,
    instance text NOT NULL,
    is_contested boolean DEFAULT false NOT NULL,
    objections bigint DEFAULT 0 NOT NULL
);
CREATE TABLE leasehold_entity.message (
    id bigint NOT NULL,
    kind text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    slot bigint NOT NULL,
    name text COLLATE pg_catalog."C",
    task text,
    task_id text,
    sender_kind text,
    sender_key text,
    version bigint,
    body text NOT NULL,
    trace text,
    hops bigint DEFAULT 0 NOT NULL,
    sent_at timestamp with time zone NOT NULL,
    due_at timestamp with time zone,
    failures bigint DEFAULT 0 NOT NULL,
    error text,
    failing_since timestamp with time zone
)
WITH (autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='10000', vacuum_truncate='false');
ALTER TABLE leasehold_entity.message ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME leasehold_entity.message_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE TABLE leasehold_entity.owner (
    kind text NOT NULL COLLATE pg_catalog."C",
    lease text NOT NULL COLLATE pg_catalog."C",
    fence bigint DEFAULT 0 NOT NULL,
    process text DEFAULT ''::text NOT NULL COLLATE pg_catalog."C",
    sequence bigint DEFAULT 0 NOT NULL,
    era bigint DEFAULT 0 NOT NULL
)
WITH (fillfactor='10');
CREATE TABLE leasehold_entity.receipt (
    call_id text NOT NULL COLLATE pg_catalog."C",
    kind text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    reply text NOT NULL,
    expires_at timestamp with time zone NOT NULL
);
CREATE TABLE leasehold_entity.state (
    kind text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    version bigint NOT NULL,
    state json NOT NULL
)
WITH (fillfactor='80');
CREATE TABLE leasehold_entity.suspect (
    kind text NOT NULL COLLATE pg_catalog."C",
    work text NOT NULL COLLATE pg_catalog."C",
    crashes bigint NOT NULL,
    interruptions bigint NOT NULL,
    marked_at timestamp with time zone NOT NULL
)
WITH (vacuum_truncate='false');
CREATE TABLE leasehold_entity.task_run (
    kind text NOT NULL COLLATE pg_catalog."C",
    replica text NOT NULL COLLATE pg_catalog."C",
    runs text NOT NULL,
    seen_at timestamp with time zone NOT NULL
)
WITH (vacuum_truncate='false');
INSERT INTO leasehold.entry VALUES ('lease', 'carts/layout/2-sha256', '', '{"v":1,"fence":1799496617368,"predecessor":{"released":{"fence":1799496617368,"replica":"web-1"}},"spent":["073cf42885cf5910d5a22a25efb3d4aa"],"note":1799496617368}', -2301349217425294648, DEFAULT, '2020-01-01 12:10:17.39834+00', NULL, '\x6c61796f7574', 5);
INSERT INTO leasehold.entry VALUES ('lease', 'carts/layout', '', '{"v":1,"fence":1799496616819,"predecessor":{"released":{"fence":1799496616819,"replica":"web-1"}},"spent":["bd6d8dbbf5301a8403886c6cda3086a6"]}', 916626178097063987, DEFAULT, '2020-01-01 12:10:17.421848+00', NULL, NULL, 4);
INSERT INTO leasehold.entry VALUES ('lease', 'consumer', '', '{"v":1,"fence":1799496620031,"predecessor":{"released":{"fence":1799496620031,"replica":"web-2"}},"spent":["6a598a500feeaac97ca4e3bdbc45564f","9a4c23bd186718e532192c97a63bfac4"]}', -4250430975941133063, DEFAULT, '2020-01-01 12:10:20.083212+00', NULL, NULL, 14);
INSERT INTO leasehold.entry VALUES ('lease', 'carts/shard/0', '', '{"v":1,"fence":1799496619566,"predecessor":{"released":{"fence":1799496619566,"replica":"web-2"}},"spent":["85c31f1fb908f68c4825c52d81cc7cff","54e5c666a8ee0bb1736e855d654a5071"]}', 7333269583366491961, DEFAULT, '2020-01-01 12:10:20.137627+00', NULL, NULL, 11);
INSERT INTO leasehold.entry VALUES ('lease', 'carts/shard/1', '', '{"v":1,"fence":1799496619583,"predecessor":{"released":{"fence":1799496619583,"replica":"web-2"}},"spent":["2c26fa5ef4c96f32fbdcee57cb1aef89","46422230130fc86292d180f135add2bd"]}', 6272741490809055701, DEFAULT, '2020-01-01 12:10:20.173746+00', NULL, NULL, 10);
INSERT INTO leasehold.entry VALUES ('lease', 'inboxes/layout/2-sha256', '', '{"v":1,"fence":1799496621942,"predecessor":{"released":{"fence":1799496621942,"replica":"web-1"}},"spent":["6eba60db5f82b7ee3b51a051b3fa6fae"],"note":1799496621942}', 4267201446514099115, DEFAULT, '2020-01-01 12:10:21.953189+00', NULL, '\x6c61796f7574', 28);
INSERT INTO leasehold.entry VALUES ('lease', 'inboxes/layout', '', '{"v":1,"fence":1799496621392,"predecessor":{"released":{"fence":1799496621392,"replica":"web-1"}},"spent":["82d3feee6d96df7b0e707aa7cde13d35"]}', -7817820369524337984, DEFAULT, '2020-01-01 12:10:21.979881+00', NULL, NULL, 27);
INSERT INTO leasehold.entry VALUES ('candidate', 'leasehold/store-id', '963e03d20c69045aade721ee3accfd47', '{"replica":"store","priority":0}', -8984465554388243457, DEFAULT, '2020-01-01 12:12:03.219123+00', NULL, NULL, 9);
INSERT INTO leasehold.entry VALUES ('lease', 'feeder', '', '{"v":1,"fence":1799496625462,"predecessor":{"released":{"fence":1799496625462,"replica":"web-2"}},"spent":["6a1fe19c1e6699953aa089da105ca9a9","927325074d22004ed43dd1b9f7933e1a"]}', 383714133860281786, DEFAULT, '2020-01-01 12:10:25.537119+00', NULL, NULL, 37);
INSERT INTO leasehold.entry VALUES ('lease', 'inboxes/shard/1', '', '{"v":1,"fence":1799496625128,"predecessor":{"released":{"fence":1799496625128,"replica":"web-2"}},"spent":["d66a52c87940994aa59ccd868ce86b53","b69535d9343e2efd336ee3457973491a"]}', 6694799779406754022, DEFAULT, '2020-01-01 12:10:26.065556+00', NULL, NULL, 33);
INSERT INTO leasehold.entry VALUES ('lease', 'inboxes/shard/0', '', '{"v":1,"fence":1799496625113,"predecessor":{"released":{"fence":1799496625113,"replica":"web-2"}},"spent":["bdf67f74d23f3575bb0636d8d80b2f53","9e6126221632faf971057f5d6cb8d062"]}', -7754018904513070972, DEFAULT, '2020-01-01 12:10:27.05817+00', NULL, NULL, 34);
INSERT INTO leasehold.entry VALUES ('lease', 'tallies-2/layout/2-sha256', '', '{"v":1,"fence":1799496629584,"predecessor":{"released":{"fence":1799496629584,"replica":"web-4"}},"spent":["949c81df8247756643a8bfd192028d65"],"note":1799496629584}', 6852467001295920460, DEFAULT, '2020-01-01 12:10:29.599494+00', NULL, '\x6c61796f7574', 51);
INSERT INTO leasehold.entry VALUES ('lease', 'tallies-2/layout', '', '{"v":1,"fence":1799496629065,"predecessor":{"released":{"fence":1799496629065,"replica":"web-4"}},"spent":["b30ecec2f60d2ad22937e1ab06fd3e5d"]}', -7925092489880141, DEFAULT, '2020-01-01 12:10:29.604744+00', NULL, NULL, 50);
INSERT INTO leasehold.entry VALUES ('lease', 'tallies-2/shard/0', '', '{"v":1,"fence":1799496630016,"predecessor":{"released":{"fence":1799496630016,"replica":"web-4"}},"spent":["87aa804a6b634d1157545123c6399d50"]}', 1638217718063856316, DEFAULT, '2020-01-01 12:10:30.319334+00', NULL, NULL, 57);
INSERT INTO leasehold.entry VALUES ('lease', 'tallies-2/shard/1', '', '{"v":1,"fence":1799496630017,"predecessor":{"released":{"fence":1799496630017,"replica":"web-4"}},"spent":["1d80189949d808a103f8e358d137a20b"]}', 8124636010563056110, DEFAULT, '2020-01-01 12:10:30.332214+00', NULL, NULL, 56);
INSERT INTO leasehold.entry VALUES ('lease', 'tallies-4/layout', '', '{"v":1,"fence":1799496631057,"predecessor":{"released":{"fence":1799496631057,"replica":"web-5"}},"spent":["d00f5ef13e41d386986a6f4b0535d95f"]}', 5235990645913608646, DEFAULT, '2020-01-01 12:10:31.618279+00', NULL, NULL, 65);
INSERT INTO leasehold.entry VALUES ('lease', 'tallies-4/layout/4-sha256', '', '{"v":1,"fence":1799496631597,"predecessor":{"released":{"fence":1799496631597,"replica":"web-5"}},"spent":["9650651aa77a5ffd5c3d7994b0ec0133"],"note":1799496631597}', -7102833537108720250, DEFAULT, '2020-01-01 12:10:31.612356+00', NULL, '\x6c61796f7574', 66);
INSERT INTO leasehold.entry VALUES ('lease', 'tallies-4/shard/0', '', '{"v":1,"fence":1799496631960,"predecessor":{"released":{"fence":1799496631960,"replica":"web-5"}},"spent":["f8e8127b7a672dfca632ae0dfcb59cb3"]}', 8484556152778579298, DEFAULT, '2020-01-01 12:10:32.240361+00', NULL, NULL, 70);
INSERT INTO leasehold.entry VALUES ('lease', 'tallies-4/shard/2', '', '{"v":1,"fence":1799496631962,"predecessor":{"released":{"fence":1799496631962,"replica":"web-5"}},"spent":["f4ee6206a513a0ea512dc0c635010165"]}', 5727730906043217110, DEFAULT, '2020-01-01 12:10:32.259542+00', NULL, NULL, 73);
INSERT INTO leasehold.entry VALUES ('lease', 'tallies-4/shard/3', '', '{"v":1,"fence":1799496631963,"predecessor":{"released":{"fence":1799496631963,"replica":"web-5"}},"spent":["ba03bb69ec977f7452f688c961187d3f"]}', 4147117413825461308, DEFAULT, '2020-01-01 12:10:32.310058+00', NULL, NULL, 71);
INSERT INTO leasehold.entry VALUES ('lease', 'tallies-4/shard/1', '', '{"v":1,"fence":1799496631962,"predecessor":{"released":{"fence":1799496631962,"replica":"web-5"}},"spent":["440b63f1f34f014621d6058d64beaeda"]}', -7158737270024739306, DEFAULT, '2020-01-01 12:10:32.31012+00', NULL, NULL, 72);
INSERT INTO leasehold.entry VALUES ('lease', 'tallies-bonus', '', '{"v":1,"fence":1799496632850,"predecessor":{"released":{"fence":1799496632850,"replica":"web-6"}},"spent":["312f1b83f19a76b200f97b3a9bc1013a"]}', -214331834624594247, DEFAULT, '2020-01-01 12:10:33.123716+00', NULL, NULL, 77);
INSERT INTO leasehold.entry VALUES ('lease', 'tallies-import', '', '{"v":1,"fence":1799496633145,"predecessor":{"released":{"fence":1799496633145,"replica":"web-6","work":"failed","trace":";failures=1;error=see the log of replica web-6"}},"spent":["4b03dbe35dfe8ac0e0f5df1d91b83e7e"]}', -8679640142809008729, DEFAULT, '2020-01-01 12:10:33.258774+00', NULL, NULL, 79);
INSERT INTO leasehold.entry VALUES ('lease', 'guests/layout/1-sha256', '', '{"v":1,"fence":1799496634699,"predecessor":{"released":{"fence":1799496634699,"replica":"web-7"}},"spent":["ea48e563bfdc44bb9c1fd4a3f052e8fa"],"note":1799496634699}', -1827583727507745658, DEFAULT, '2020-01-01 12:10:34.712768+00', NULL, '\x6c61796f7574', 85);
INSERT INTO leasehold.entry VALUES ('lease', 'guests/layout', '', '{"v":1,"fence":1799496634173,"predecessor":{"released":{"fence":1799496634173,"replica":"web-7"}},"spent":["94922104c47ca95af0524b04512805ff"]}', -5628614886824224307, DEFAULT, '2020-01-01 12:10:34.72012+00', NULL, NULL, 84);
INSERT INTO leasehold.entry VALUES ('lease', 'rolled-back', '', '{"v":1,"fence":1799496636483,"predecessor":{"released":{"fence":1799496636483,"replica":"web-8"}},"spent":["394fb199fdfc31d292adc6ccc3a4236b","c523be450f9cce665ed3a3a7988d03c2"]}', 177311836213482419, DEFAULT, '2020-01-01 12:10:36.518857+00', NULL, NULL, 92);
INSERT INTO leasehold.entry VALUES ('lease', 'guests/shard/0', '', '{"v":1,"fence":1799496636305,"predecessor":{"released":{"fence":1799496636305,"replica":"web-8"}},"spent":["ce8bc11e7c8e7f348ae1baca5c596413","cac18fffad393e9c8358386c34e356c4"]}', -4286027250155828356, DEFAULT, '2020-01-01 12:10:36.553974+00', NULL, NULL, 90);
INSERT INTO leasehold.entry VALUES ('lease', 'journals/shard/0', '', '{"v":1,"fence":1799496724285,"owner":{"holder":{"replica":"web-3","attempt":"2dcdc1ba3367747b5acd3cd3a9845c1b","since":1799496724285,"crash_witness":true}},"predecessor":{"released":{"fence":1799496719037,"replica":"web-3"}},"spent":["cee558918132ddae8b9d26f1141faa4f","1b9de14187fe0956debfbdcb2d7a319c"]}', -3717827973045999359, DEFAULT, '2020-01-01 12:13:04.434123+00', 4947919316529001329, NULL, 111);
INSERT INTO leasehold.entry VALUES ('lease', 'journals/layout/2-sha256', '', '{"v":1,"fence":1799496638450,"predecessor":{"released":{"fence":1799496638450,"replica":"web-3"}},"spent":["a4bd90d74da8a2a4c1698dbb7471828c"],"note":1799496638450}', 5107955561285124749, DEFAULT, '2020-01-01 12:10:38.532469+00', NULL, '\x6c61796f7574', 106);
INSERT INTO leasehold.entry VALUES ('lease', 'journals/layout', '', '{"v":1,"fence":1799496637914,"predecessor":{"released":{"fence":1799496637914,"replica":"web-3"}},"spent":["585d19957e2ae6cedd26964d7afc5b42"]}', 5135394090497633182, DEFAULT, '2020-01-01 12:10:38.538378+00', NULL, NULL, 105);
INSERT INTO leasehold.entry VALUES ('lease', 'journals/shard/1', '', '{"v":1,"fence":1799496724297,"owner":{"holder":{"replica":"web-3","attempt":"e0940501c422b625daa8acc3a6038e3b","since":1799496724297,"crash_witness":true}},"predecessor":{"released":{"fence":1799496719084,"replica":"web-3"}},"spent":["b329f160a9ff9a8447b7c06cacf46703","e753f815fff6fa4fcf2d316c7328e3c3"]}', -8163813269109467770, DEFAULT, '2020-01-01 12:13:04.448902+00', 4947919316529001329, NULL, 112);
INSERT INTO leasehold.entry VALUES ('candidate', 'quarantine~4766929c9b90665e8646254514d81ccd', '4b7614b989c0299608bd20eebe358553', '{"replica":"it has crashed several times in a row","priority":0}', 7068034407508570747, DEFAULT, '2020-01-01 12:12:03.275476+00', NULL, NULL, 158);
INSERT INTO leasehold.entry VALUES ('candidate', 'quarantine~3eb464ca22c7d239630791a02d98292b', '9cc7475f18a6b054e1b5c0c46969f1c8', '{"replica":"it has crashed several times in a row","priority":0}', 5366048718573243778, DEFAULT, '2020-01-01 12:12:07.336041+00', NULL, NULL, 168);
INSERT INTO leasehold.entry VALUES ('candidate', 'quarantine~3b3736ea9fa19f294327786dff88abe1', '411851c872007bfe1b99b9519fa632f6', '{"replica":"it has crashed several times in a row","priority":0}', -6250670692682313807, DEFAULT, '2020-01-01 12:12:24.138846+00', NULL, NULL, 204);
INSERT INTO leasehold.entry VALUES ('candidate', 'quarantine~f7d1025801a572f8b02570525c6712e9', '8080dad2886756ebf006ac346f634262', '{"replica":"it has crashed several times in a row","priority":0}', -1042354624669451305, DEFAULT, '2020-01-01 12:12:27.431215+00', NULL, NULL, 214);
INSERT INTO leasehold.entry VALUES ('candidate', 'quarantine~d84e828f26dfad7c2bb5c96319117ede', '314dbcc2ec534a9b881271f1a9e84113', '{"replica":"it has crashed several times in a row","priority":0}', -2730058001000456681, DEFAULT, '2020-01-01 12:12:32.06695+00', NULL, NULL, 224);
INSERT INTO leasehold.entry VALUES ('candidate', 'quarantine~d257ff84ac3ca3acddaf7a036944d860', '8b7471471a1c04e3f7aa3a257fffedaf', '{"replica":"it has crashed several times in a row","priority":0}', 7224187847551983341, DEFAULT, '2020-01-01 12:12:38.819557+00', NULL, NULL, 234);
INSERT INTO leasehold.entry VALUES ('candidate', 'quarantine~b1c06e3844250b76cba0ec5521c2dc42', '7149258eb50cdcb5e2e0cbf8ead280b4', '{"replica":"it has crashed several times in a row","priority":0}', -1500996982718882950, DEFAULT, '2020-01-01 12:12:42.620635+00', NULL, NULL, 244);
INSERT INTO leasehold.entry VALUES ('candidate', 'quarantine~400c3afb292d8f8fc874fe93d2fe114a', 'e9bab21b580ed226ba19381441ee5e4c', '{"replica":"it has crashed several times in a row","priority":0}', -8653127667370766931, DEFAULT, '2020-01-01 12:12:45.731946+00', NULL, NULL, 254);
INSERT INTO leasehold.entry VALUES ('candidate', 'quarantine~8875d10676f7a5aeda5c7218c4c0894e', '13a5177684ba8ca8e9d36e2f1d567e22', '{"replica":"it has crashed several times in a row","priority":0}', 2552137388218270410, DEFAULT, '2020-01-01 12:12:49.840304+00', NULL, NULL, 264);
INSERT INTO leasehold.entry VALUES ('candidate', 'quarantine~2a7b1ba4a1b8767f3fefb6f7e0109b68', '5cc11cbecaee3e3366101347c1b251a4', '{"replica":"it has crashed several times in a row","priority":0}', -133434897937373043, DEFAULT, '2020-01-01 12:12:54.018835+00', NULL, NULL, 274);
INSERT INTO leasehold.entry VALUES ('candidate', 'starts~e16838bdcfc2fcf2', '5d6e5c7dfb627885044b3eb4becf0216', '{"replica":"web-3","priority":0}', 4148858114198698317, DEFAULT, '2020-01-01 12:42:03.859886+00', NULL, NULL, 291);
INSERT INTO leasehold.layout VALUES (true, 2);
INSERT INTO leasehold_entity.alarm VALUES ('cart', 'due', 437, '2020-01-01 00:00:00+00', 0);
INSERT INTO leasehold_entity.alarm VALUES ('cart', 'later', 1050, '3000-01-01 00:00:00+00', 0);
INSERT INTO leasehold_entity.alarm VALUES ('journal', 'crashing-alarm', 2839, '2020-01-01 00:00:00+00', 0);
INSERT INTO leasehold_entity.alarm VALUES ('journal', 'failing', 3918, '3000-01-01 00:00:00+00', 2);
INSERT INTO leasehold_entity.assignment VALUES ('cart', 'carts', 2);
INSERT INTO leasehold_entity.assignment VALUES ('inbox', 'inboxes', 2);
INSERT INTO leasehold_entity.assignment VALUES ('tally', 'tallies-4', 4);
INSERT INTO leasehold_entity.assignment VALUES ('guest', 'guests', 1);
INSERT INTO leasehold_entity.assignment VALUES ('journal', 'journals', 2);
INSERT INTO leasehold_entity.history VALUES (1, '2020-01-01 12:10:39.78157+00', '2125-12-16 12:10:39.78157+00', 7, 'journal', 'packed', 'call', 'Add', NULL, NULL, NULL, '["n-1"]');
INSERT INTO leasehold_entity.history VALUES (2, '2020-01-01 12:10:39.78157+00', '2125-12-16 12:10:39.78157+00', 7, 'journal', 'packed', 'call', 'Add', NULL, NULL, NULL, '["n-2"]');
INSERT INTO leasehold_entity.history VALUES (3, '2020-01-01 12:10:39.78157+00', '2125-12-16 12:10:39.78157+00', 7, 'journal', 'packed', 'call', 'Add', NULL, NULL, NULL, '["n-3"]');
INSERT INTO leasehold_entity.history VALUES (4, '2020-01-01 12:10:39.78157+00', '2125-12-16 12:10:39.78157+00', 7, 'journal', 'packed', 'call', 'Add', NULL, NULL, NULL, '["n-4"]');
INSERT INTO leasehold_entity.history VALUES (5, '2020-01-01 12:10:39.78157+00', '2125-12-16 12:10:39.78157+00', 7, 'journal', 'packed', 'call', 'Add', NULL, NULL, NULL, '["n-5"]');
INSERT INTO leasehold_entity.history VALUES (6, '2020-01-01 12:10:39.78157+00', '2125-12-16 12:10:39.78157+00', 7, 'journal', 'packed', 'call', 'Add', NULL, NULL, NULL, '["n-6"]');
INSERT INTO leasehold_entity.history VALUES (7, '2020-01-01 12:10:39.78157+00', '2125-12-16 12:10:39.78157+00', 7, 'journal', 'packed', 'call', 'Add', NULL, NULL, NULL, '["n-7"]');
INSERT INTO leasehold_entity.history VALUES (8, '2020-01-01 12:10:39.78157+00', '2125-12-16 12:10:39.78157+00', 7, 'journal', 'packed', 'call', 'Add', NULL, NULL, NULL, '["n-8"]');
INSERT INTO leasehold_entity.history VALUES (1, '2020-01-01 12:10:39.940062+00', '2125-12-16 12:10:39.940062+00', 15, 'journal', 'ada', 'call', 'Add', NULL, NULL, NULL, '["\"mïlk\"\\"]');
INSERT INTO leasehold_entity.history VALUES (1, '2020-01-01 12:10:40.222699+00', '2125-12-16 12:10:40.222699+00', 0, 'journal', '{ö}''%', 'call', 'Send', NULL, NULL, NULL, NULL);
INSERT INTO leasehold_entity.history VALUES (2, '2020-01-01 12:10:40.362175+00', '2125-12-16 12:10:40.362175+00', 10, 'journal', 'ada', 'message', 'Add', 'journal', '{ö}''%', NULL, '["letter"]');
INSERT INTO leasehold_entity.history VALUES (3, '2020-01-01 12:10:40.500918+00', '2125-12-16 12:10:40.500918+00', 0, 'journal', 'ada', 'call', 'Timer', NULL, NULL, NULL, NULL);
INSERT INTO leasehold_entity.history VALUES (4, '2020-01-01 12:10:40.557791+00', '2125-12-16 12:10:40.557791+00', 9, 'journal', 'ada', 'timer', 'Add', 'journal', 'ada', NULL, '["rings"]');
INSERT INTO leasehold_entity.history VALUES (5, '2020-01-01 12:10:41.65132+00', '2125-12-16 12:10:41.65132+00', 0, 'journal', 'ada', 'call', 'Start', NULL, NULL, NULL, NULL);
INSERT INTO leasehold_entity.history VALUES (6, '2020-01-01 12:10:41.778049+00', '2125-12-16 12:10:41.778049+00', 8, 'journal', 'ada', 'result', 'Add', 'journal', 'ada', NULL, '["done"]');
INSERT INTO leasehold_entity.history VALUES (7, '2020-01-01 12:10:42.569415+00', '2125-12-16 12:10:42.569415+00', 0, 'journal', 'ada', 'call', 'Alarm', NULL, NULL, NULL, NULL);
INSERT INTO leasehold_entity.history VALUES (8, '2020-01-01 12:10:43.129718+00', '2125-12-16 12:10:43.129718+00', 15, 'journal', 'ada', 'alarm', NULL, NULL, NULL, NULL, '["ding","dong"]');
INSERT INTO leasehold_entity.history VALUES (1, '2020-01-01 12:10:43.651758+00', '2125-12-16 12:10:43.651758+00', 10, 'journal', 'erased', 'call', 'Add', NULL, NULL, NULL, '["secret"]');
INSERT INTO leasehold_entity.history VALUES (2, '2020-01-01 12:10:43.683344+00', '2125-12-16 12:10:43.683344+00', 10, 'journal', 'erased', 'call', 'Add', NULL, NULL, NULL, '["secret"]');
INSERT INTO leasehold_entity.history VALUES (3, '2020-01-01 12:10:43.743017+00', '1970-01-01 00:00:00+00', 0, 'journal', 'erased', 'erasure', NULL, NULL, NULL, NULL, NULL);
INSERT INTO leasehold_entity.history VALUES (4, '2020-01-01 12:10:43.841737+00', '2125-12-16 12:10:43.841737+00', 7, 'journal', 'erased', 'call', 'Add', NULL, NULL, NULL, '["new"]');
INSERT INTO leasehold_entity.history VALUES (1, '2020-01-01 12:10:52.86878+00', '2125-12-16 12:10:52.86878+00', 0, 'journal', 'crashing-dead', 'call', 'Alarm', NULL, NULL, NULL, NULL);
INSERT INTO leasehold_entity.history VALUES (1, '2020-01-01 12:11:18.997034+00', '2125-12-16 12:11:18.997034+00', 0, 'journal', 'crashing-alarm', 'call', 'Alarm', NULL, NULL, NULL, NULL);
INSERT INTO leasehold_entity.history VALUES (1, '2020-01-01 12:11:39.547754+00', '2125-12-16 12:11:39.547754+00', 0, 'journal', 'crashing-timer', 'call', 'Timer', NULL, NULL, NULL, NULL);
INSERT INTO leasehold_entity.history VALUES (4, '2020-01-01 12:12:04.855781+00', '2125-12-16 12:12:04.855781+00', 0, 'journal', 'hanging', 'call', 'Start', NULL, NULL, NULL, NULL);
INSERT INTO leasehold_entity.history VALUES (4, '2020-01-01 12:12:04.918118+00', '2125-12-16 12:12:04.918118+00', 0, 'journal', 'failing', 'call', 'Alarm', NULL, NULL, NULL, NULL);
INSERT INTO leasehold_entity.history_floor VALUES (1, 3);
INSERT INTO leasehold_entity.layout VALUES (1, '782b06a0-6c5e-422a-b6f8-c31a3bf6aa19');
INSERT INTO leasehold_entity.lease_store VALUES ('cart', '', '963e03d20c69045aade721ee3accfd47', 'postgres://127.0.0.1:25741/postgres', 'postgres/7728778709168052287', false, 0);
INSERT INTO leasehold_entity.lease_store VALUES ('checkpoint', 'consumer', '963e03d20c69045aade721ee3accfd47', 'postgres://127.0.0.1:25741/postgres', 'postgres/7728778709168052287', false, 0);
INSERT INTO leasehold_entity.lease_store VALUES ('inbox', '', '963e03d20c69045aade721ee3accfd47', 'postgres://127.0.0.1:25741/postgres', 'postgres/7728778709168052287', false, 0);
INSERT INTO leasehold_entity.lease_store VALUES ('checkpoint', 'feeder', '963e03d20c69045aade721ee3accfd47', 'postgres://127.0.0.1:25741/postgres', 'postgres/7728778709168052287', false, 0);
INSERT INTO leasehold_entity.lease_store VALUES ('tally', '', '963e03d20c69045aade721ee3accfd47', 'postgres://127.0.0.1:25741/postgres', 'postgres/7728778709168052287', false, 0);
INSERT INTO leasehold_entity.lease_store VALUES ('checkpoint', 'tallies-bonus', '963e03d20c69045aade721ee3accfd47', 'postgres://127.0.0.1:25741/postgres', 'postgres/7728778709168052287', false, 0);
INSERT INTO leasehold_entity.lease_store VALUES ('checkpoint', 'tallies-import', '963e03d20c69045aade721ee3accfd47', 'postgres://127.0.0.1:25741/postgres', 'postgres/7728778709168052287', false, 0);
INSERT INTO leasehold_entity.lease_store VALUES ('guest', '', '963e03d20c69045aade721ee3accfd47', 'postgres://127.0.0.1:25741/postgres', 'postgres/7728778709168052287', false, 0);
INSERT INTO leasehold_entity.lease_store VALUES ('checkpoint', 'rolled-back', '963e03d20c69045aade721ee3accfd47', 'postgres://127.0.0.1:25741/postgres', 'postgres/7728778709168052287', false, 0);
INSERT INTO leasehold_entity.lease_store VALUES ('journal', '', '963e03d20c69045aade721ee3accfd47', 'postgres://127.0.0.1:25741/postgres', 'postgres/7728778709168052287', false, 0);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (1, 'inbox', 'dead', 2544, NULL, NULL, NULL, 'inbox', 'ada', 1, '{"Note":{"text":"refused","by":"web-1"}}', NULL, 1, '2020-01-01 12:10:22.837253+00', NULL, 1, 'not "here" ä', '2020-01-01 12:10:22.999353+00');
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (5, 'inbox', 'blocked', 2922, NULL, NULL, NULL, 'inbox', 'ada', 1, '{"Note":{"text":"\"mïlk\"\\","by":"web-2"}}', NULL, 1, '2020-01-01 12:10:25.396016+00', '2020-01-01 00:00:00+00', 0, NULL, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (4, 'inbox', 'blocked', 2922, NULL, NULL, NULL, 'inbox', 'ada', 1, '{"Note":{"text":"refused","by":"web-2"}}', NULL, 1, '2020-01-01 12:10:25.315568+00', '2020-01-01 00:00:00+00', 1, 'not "here" ä', '2020-01-01 12:10:25.453515+00');
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (6, 'inbox', 'blocked', 2922, NULL, NULL, NULL, 'checkpoint', 'feeder	left', 1, '{"Note":{"text":"left-2","by":"web-2"}}', NULL, 0, '2020-01-01 12:10:25.515507+00', '2020-01-01 00:00:00+00', 0, NULL, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (7, 'inbox', 'blocked', 2922, NULL, NULL, NULL, 'inbox', '{ö}''%', 1, '{"Note":{"text":"second","by":"web-2"}}', NULL, 1, '2020-01-01 12:10:25.613994+00', '2020-01-01 00:00:00+00', 0, NULL, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (8, 'inbox', 'due', 437, 'rings', NULL, NULL, 'inbox', 'due', 1, '{"Note":{"text":"rings","by":"web-2"}}', NULL, 1, '2020-01-01 12:10:25.666724+00', '2020-01-01 00:00:00+00', 0, NULL, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (9, 'inbox', 'later', 1050, 'waits', NULL, NULL, 'inbox', 'later', 1, '{"Note":{"text":"waits","by":"web-2"}}', NULL, 1, '2020-01-01 12:10:25.717101+00', '3000-01-01 00:00:00+00', 0, NULL, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (10, 'inbox', 'hanging', 620, 'hanging', 'work', '79b487cd68c4162ae6e5d0c6fd8a83a9', 'inbox', 'hanging', 1, '{"text":"hanging","by":"web-2"}', NULL, 1, '2020-01-01 12:10:25.760035+00', '2020-01-01 00:00:00+00', 0, NULL, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (11, 'inbox', 'failing', 3918, 'failing', 'work', '642db610df50bf7fb413c95b4c9f2ddc', 'inbox', 'failing', 1, '{"text":"failing","by":"web-2"}', NULL, 1, '2020-01-01 12:10:25.806838+00', '2020-01-01 00:00:00+00', 1, 'not now', '2020-01-01 12:10:25.840608+00');
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (12, 'inbox', 'result', 2572, 'refused', NULL, '5232188722044badaf9ad0b701a26658', 'inbox', 'result', 1, '{"Note":{"text":"refused","by":"web-2"}}', NULL, 1, '2020-01-01 12:10:25.850344+00', '2020-01-01 00:00:00+00', 1, 'not "here" ä', '2020-01-01 12:10:25.926864+00');
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (13, 'inbox', 'blocked', 2922, NULL, NULL, NULL, NULL, NULL, NULL, '{"Note":{"text":"sql","by":"ops"}}', NULL, 0, '2020-01-01 12:10:27.547083+00', '2020-01-01 00:00:00+00', 0, NULL, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (14, 'inbox', '{ö}''%', 1117, NULL, NULL, NULL, NULL, NULL, NULL, '{"Note":{"text":"sql","by":"ops"}}', NULL, 0, '2020-01-01 12:10:27.854246+00', '2020-01-01 00:00:00+00', 0, NULL, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (15, 'tally', 'gone', 1668, NULL, NULL, NULL, 'checkpoint', 'tallies-bonus	leasehold.send_to_all', 1, '{"Add":[100,null]}', NULL, 0, '2020-01-01 12:10:33.058503+00', '2020-01-01 00:00:00+00', 0, NULL, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (16, 'tally', 'kept', 1874, NULL, NULL, NULL, 'checkpoint', 'tallies-bonus	leasehold.send_to_all', 1, '{"Add":[100,null]}', NULL, 0, '2020-01-01 12:10:33.058503+00', '2020-01-01 00:00:00+00', 0, NULL, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (17, 'tally', 'imported', 2679, NULL, NULL, NULL, 'checkpoint', 'tallies-import	leasehold.send_to_many', 1, '{"Add":[1,null]}', NULL, 0, '2020-01-01 12:10:33.223379+00', '2020-01-01 00:00:00+00', 0, NULL, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (18, 'tally', 'imported', 2679, NULL, NULL, NULL, 'checkpoint', 'tallies-import	leasehold.send_to_many', 1, '{"Add":[2,null]}', NULL, 0, '2020-01-01 12:10:33.246846+00', '2020-01-01 00:00:00+00', 0, NULL, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (22, 'journal', 'crashing-dead', 3525, '', NULL, NULL, 'journal', 'crashing-dead', 0, '"the alarm: its process has ended 4 times while its code ran, as by an abort, a stack overflow or a lack of memory"', NULL, 0, '2020-01-01 12:11:12.708614+00', NULL, 0, NULL, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (23, 'journal', 'crashing-timer', 3479, 'never', NULL, NULL, 'journal', 'crashing-timer', 1, '{"Add":["never",null]}', NULL, 1, '2020-01-01 12:11:39.517163+00', '2020-01-01 00:00:00+00', 0, NULL, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (24, 'journal', 'hanging', 620, 'late', 'announce', 'd783d9adca37af38feb9d8d2e61bf971', 'journal', 'hanging', 1, '"late"', NULL, 1, '2020-01-01 12:12:04.813669+00', '2020-01-01 00:00:00+00', 0, NULL, NULL);
INSERT INTO leasehold_entity.owner VALUES ('checkpoint', 'consumer', 1799496620031, 'dbcf6c01a6cea53ebfae91ec48304a56', 11, 0);
INSERT INTO leasehold_entity.owner VALUES ('cart', 'carts/shard/1', 1799496619583, 'dbcf6c01a6cea53ebfae91ec48304a56', 7, 0);
INSERT INTO leasehold_entity.owner VALUES ('cart', 'carts/shard/0', 1799496619566, 'dbcf6c01a6cea53ebfae91ec48304a56', 8, 1);
INSERT INTO leasehold_entity.owner VALUES ('inbox', 'inboxes/shard/1', 1799496625128, '190bb035085ae08f6b8a5b26a7a364b8', 12, 0);
INSERT INTO leasehold_entity.owner VALUES ('inbox', 'inboxes/shard/0', 1799496625113, '190bb035085ae08f6b8a5b26a7a364b8', 19, 1);
INSERT INTO leasehold_entity.owner VALUES ('checkpoint', 'feeder	rïght', 1799496623128, '32cd8415806a4e7dfff84633023abb58', 13, 0);
INSERT INTO leasehold_entity.owner VALUES ('checkpoint', 'feeder	left', 1799496625462, '190bb035085ae08f6b8a5b26a7a364b8', 10, 0);
INSERT INTO leasehold_entity.owner VALUES ('tally', 'tallies-4/shard/1', 1799496631962, 'df8ea6293935bf09763ddeee8011c0b0', 6, 0);
INSERT INTO leasehold_entity.owner VALUES ('tally', 'tallies-4/shard/2', 1799496631962, 'df8ea6293935bf09763ddeee8011c0b0', 7, 0);
INSERT INTO leasehold_entity.owner VALUES ('tally', 'tallies-4/shard/0', 1799496631960, 'df8ea6293935bf09763ddeee8011c0b0', 9, 0);
INSERT INTO leasehold_entity.owner VALUES ('tally', 'tallies-4/shard/3', 1799496631963, 'df8ea6293935bf09763ddeee8011c0b0', 8, 0);
INSERT INTO leasehold_entity.owner VALUES ('checkpoint', 'tallies-bonus	leasehold.send_to_all', 1799496632850, 'ad94b13512b9362e46670d6bcc209ca1', 4, 0);
INSERT INTO leasehold_entity.owner VALUES ('guest', 'guests/shard/0', 1799496636305, 'd5dee40a3da734ec8f44eabbb242da34', 3, 0);
INSERT INTO leasehold_entity.owner VALUES ('checkpoint', 'tallies-import	leasehold.send_to_many', 1799496633145, 'ad94b13512b9362e46670d6bcc209ca1', 8, 0);
INSERT INTO leasehold_entity.owner VALUES ('checkpoint', 'rolled-back', 1799496636483, 'd5dee40a3da734ec8f44eabbb242da34', 6, 0);
INSERT INTO leasehold_entity.owner VALUES ('journal', 'journals/shard/0', 1799496724285, '2707f9fb10b50542ca2842670aeb3fd0', 8, 4);
INSERT INTO leasehold_entity.owner VALUES ('journal', 'journals/shard/1', 1799496724297, '2707f9fb10b50542ca2842670aeb3fd0', 4, 3);
INSERT INTO leasehold_entity.receipt VALUES ('c18e604ef10b1d24-000000000000', 'journal', 'crashing-alarm', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('4d8820efbc6351a6-000000000000', 'journal', 'crashing-timer', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('84e878a2b598277e-000000000000', 'journal', 'expired', '1 ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('84e878a2b598277e-000000000001', 'journal', 'expired', '2 ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('84e878a2b598277e-000000000002', 'journal', 'expired', '3 ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('c8d389889e6800fb-000000000000', 'journal', 'hanging', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('c8d389889e6800fb-000000000001', 'journal', 'failing', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('alarm-da5d3e21b3171b0718d74cbcdfe12236', 'journal', 'failing', '"no \"ink\" ä"', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('failing-since', 'journal', 'failing', '1799496725307', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('alarm-f2e6a47700da6387da58637333bb1b81', 'journal', 'failing', '"no \"ink\" ä"', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('order-1', 'cart', 'ada', E'1\040\011\011\040\012\012\012\012\015\040\040\015\011\015\011\012', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('aac8dd2aad2f87e9-000000000000', 'cart', 'eve', '1 ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('807432100203e79d-000000000000', 'cart', 'ada', '2 ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('807432100203e79d-000000000001', 'cart', '{ö}''%', '1 ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('807432100203e79d-000000000003', 'cart', 'due', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('807432100203e79d-000000000004', 'cart', 'later', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('dbb242b18e35c8f8-000000000000', 'inbox', 'ada', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('0f4ea27d6fbdf9a8-000000000000', 'inbox', 'ada', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('0f4ea27d6fbdf9a8-000000000001', 'inbox', 'ada', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('0f4ea27d6fbdf9a8-000000000002', 'inbox', '{ö}''%', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('0f4ea27d6fbdf9a8-000000000003', 'inbox', 'due', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('0f4ea27d6fbdf9a8-000000000004', 'inbox', 'later', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('0f4ea27d6fbdf9a8-000000000005', 'inbox', 'hanging', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('0f4ea27d6fbdf9a8-000000000006', 'inbox', 'failing', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('0f4ea27d6fbdf9a8-000000000007', 'inbox', 'result', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('first', 'tally', 'kept', E'1\040\011\011\040\012\012\012\012\015\040\040\015\011\015\011\012', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('first', 'tally', 'gone', E'1\040\011\011\040\012\012\012\012\015\040\040\015\011\015\011\012', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('e6a651449b795e22-000000000000', 'guest', 'rolled-back', '"{\"credit\":0,\"consent\":null,\"visits\":[]}" ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('619367b586b84c16-000000000000', 'guest', 'rolled-back', '"{\"points\":0,\"visits\":[{\"id\":1}]}" ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('a09575e244681d09-000000000001', 'journal', 'packed', '1 ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('a09575e244681d09-000000000002', 'journal', 'packed', '2 ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('a09575e244681d09-000000000003', 'journal', 'packed', '3 ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('a09575e244681d09-000000000004', 'journal', 'packed', '4 ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('a09575e244681d09-000000000005', 'journal', 'packed', '5 ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('a09575e244681d09-000000000006', 'journal', 'packed', '6 ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('a09575e244681d09-000000000007', 'journal', 'packed', '7 ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('a09575e244681d09-000000000008', 'journal', 'packed', '8 ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('a09575e244681d09-000000000009', 'journal', 'ada', '1 ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('a09575e244681d09-00000000000a', 'journal', '{ö}''%', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('a09575e244681d09-00000000000b', 'journal', 'ada', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('a09575e244681d09-00000000000c', 'journal', 'ada', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('a09575e244681d09-00000000000d', 'journal', 'ada', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('a09575e244681d09-000000000011', 'journal', 'erased', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('a09575e244681d09-00000000000e', 'journal', 'erased', '', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('a09575e244681d09-00000000000f', 'journal', 'erased', '', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('a09575e244681d09-000000000010', 'journal', 'erased', '', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('a09575e244681d09-000000000012', 'journal', 'erased', '1 ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('7d68f430e2edf78f-000000000000', 'journal', 'crashing-dead', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.state VALUES ('cart', 'eve', 2, '{"items":["rice"]}');
INSERT INTO leasehold_entity.state VALUES ('cart', 'ada', 2, '{"items":["tea","\"mïlk\"\\"]}');
INSERT INTO leasehold_entity.state VALUES ('cart', '{ö}''%', 2, '{"items":["salt"]}');
INSERT INTO leasehold_entity.state VALUES ('checkpoint', 'consumer', 3, '2');
INSERT INTO leasehold_entity.state VALUES ('checkpoint', 'feeder	rïght', 3, '1');
INSERT INTO leasehold_entity.state VALUES ('inbox', 'fed', 1, '{"letters":[{"text":"left-1","from":"checkpoint feeder\tleft","by":"web-1","at":"web-1"},{"text":"rïght-1","from":"checkpoint feeder\trïght","by":"web-1","at":"web-1"}]}');
INSERT INTO leasehold_entity.state VALUES ('checkpoint', 'feeder	left', 3, '2');
INSERT INTO leasehold_entity.state VALUES ('tally', 'kept', 1, '{"sum":1}');
INSERT INTO leasehold_entity.state VALUES ('tally', 'gone', 1, '{"sum":1}');
INSERT INTO leasehold_entity.state VALUES ('checkpoint', 'tallies-bonus	leasehold.send_to_all', 1, '{"kind":"tally","sent":2,"after":null,"is_done":true}');
INSERT INTO leasehold_entity.state VALUES ('checkpoint', 'tallies-import	leasehold.send_to_many', 1, '{"kind":"tally","sent":2,"after":2,"is_done":false}');
INSERT INTO leasehold_entity.state VALUES ('guest', 'rolled-back', 1, '{"points":5,"visits":[{"id":1,	"floor":0},{"id":2}],	"consent":false,	"credit":0}');
INSERT INTO leasehold_entity.state VALUES ('checkpoint', 'rolled-back', 1, '{"points":5,"visits":[{"id":1,	"floor":0},{"id":2}],	"consent":false,	"credit":0}');
INSERT INTO leasehold_entity.state VALUES ('journal', 'packed', 1, '{"texts":["n-1","n-2","n-3","n-4","n-5","n-6","n-7","n-8"]}');
INSERT INTO leasehold_entity.state VALUES ('journal', 'ada', 1, '{"texts":["\"mïlk\"\\","letter","rings","done","ding","dong"]}');
INSERT INTO leasehold_entity.state VALUES ('journal', 'erased', 1, '{"texts":["new"]}');
INSERT INTO leasehold_entity.state VALUES ('journal', 'expired', 1, '{"texts":["a","b","c"]}');
INSERT INTO leasehold_entity.suspect VALUES ('journal', 'alarm c0768d8036301b17e0be1b63fbdc4309', 4, 4, '2020-01-01 12:11:33.411258+00');
INSERT INTO leasehold_entity.suspect VALUES ('journal', '23', 4, 4, '2020-01-01 12:11:55.263049+00');
INSERT INTO leasehold_entity.task_run VALUES ('inbox', 'web-2', '[[10,0,1086]]', '2020-01-01 12:10:26.890305+00');
INSERT INTO leasehold_entity.task_run VALUES ('journal', 'web-3', '[[24,0,1239]]', '2020-01-01 12:12:06.263359+00');
SELECT pg_catalog.setval('leasehold.entry_created_seq', 293, true);
SELECT pg_catalog.setval('leasehold.topic_pending_arrival_seq', 1, false);
SELECT pg_catalog.setval('leasehold_entity.message_id_seq', 24, true);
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
ALTER TABLE ONLY leasehold_entity.alarm
    ADD CONSTRAINT alarm_pkey PRIMARY KEY (kind, key);
ALTER TABLE ONLY leasehold_entity.assignment
    ADD CONSTRAINT assignment_pkey PRIMARY KEY (kind);
ALTER TABLE ONLY leasehold_entity.history_floor
    ADD CONSTRAINT history_floor_pkey PRIMARY KEY (id);
ALTER TABLE ONLY leasehold_entity.history
    ADD CONSTRAINT history_pkey PRIMARY KEY (kind, key, sequence);
ALTER TABLE ONLY leasehold_entity.lease_store
    ADD CONSTRAINT lease_store_pkey PRIMARY KEY (kind, lease);
ALTER TABLE ONLY leasehold_entity.message
    ADD CONSTRAINT message_pkey PRIMARY KEY (id);
ALTER TABLE ONLY leasehold_entity.owner
    ADD CONSTRAINT owner_pkey PRIMARY KEY (kind, lease, era);
ALTER TABLE ONLY leasehold_entity.receipt
    ADD CONSTRAINT receipt_pkey PRIMARY KEY (call_id, kind, key);
ALTER TABLE ONLY leasehold_entity.state
    ADD CONSTRAINT state_pkey PRIMARY KEY (kind, key) WITH (deduplicate_items=off);
ALTER TABLE ONLY leasehold_entity.suspect
    ADD CONSTRAINT suspect_pkey PRIMARY KEY (kind, work);
ALTER TABLE ONLY leasehold_entity.task_run
    ADD CONSTRAINT task_run_pkey PRIMARY KEY (kind, replica);
CREATE INDEX relay_delivery_due ON leasehold.relay_delivery USING btree (queue, LEAST(failures, 1), due, number) WHERE (due IS NOT NULL);
CREATE INDEX slot_mark_expires_at ON leasehold.slot_mark USING btree (expires_at);
CREATE INDEX alarm_failing ON leasehold_entity.alarm USING btree (kind, key) WHERE (failures > 0);
CREATE INDEX alarm_kind_due_at_idx ON leasehold_entity.alarm USING btree (kind, due_at);
CREATE INDEX history_expires_at_idx ON leasehold_entity.history USING btree (expires_at);
CREATE INDEX lease_store_id_idx ON leasehold_entity.lease_store USING btree (id) WHERE is_contested;
CREATE INDEX message_dead ON leasehold_entity.message USING btree (kind, key) WHERE (due_at IS NULL);
CREATE INDEX message_due ON leasehold_entity.message USING btree (kind, ((task IS NULL)), due_at) WHERE (name IS NOT NULL);
CREATE INDEX message_due_of_key ON leasehold_entity.message USING btree (kind, ((task IS NULL)), key, due_at) WHERE (name IS NOT NULL);
CREATE INDEX message_failing ON leasehold_entity.message USING btree (kind, key) WHERE ((failures > 0) AND (due_at IS NOT NULL));
CREATE INDEX message_mailbox ON leasehold_entity.message USING btree (kind, slot, key, id) WHERE ((name IS NULL) AND (due_at IS NOT NULL));
CREATE UNIQUE INDEX message_name ON leasehold_entity.message USING btree (kind, key, name) WHERE (name IS NOT NULL);
CREATE INDEX receipt_expires_at_idx ON leasehold_entity.receipt USING btree (expires_at);
CREATE INDEX receipt_key ON leasehold_entity.receipt USING btree (key);
CREATE TRIGGER advance_ids BEFORE INSERT ON leasehold_entity.message FOR EACH STATEMENT EXECUTE FUNCTION leasehold_entity.advance_ids();
GRANT USAGE ON SCHEMA leasehold TO app;
GRANT USAGE ON SCHEMA leasehold_entity TO app;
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
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE leasehold_entity.assignment TO app;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE leasehold.entry TO app;
GRANT SELECT ON TABLE leasehold.layout TO app;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE leasehold_entity.alarm TO app;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE leasehold_entity.history TO app;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE leasehold_entity.history_floor TO app;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE leasehold_entity.layout TO app;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE leasehold_entity.lease_store TO app;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE leasehold_entity.message TO app;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE leasehold_entity.owner TO app;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE leasehold_entity.receipt TO app;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE leasehold_entity.state TO app;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE leasehold_entity.suspect TO app;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE leasehold_entity.task_run TO app;
