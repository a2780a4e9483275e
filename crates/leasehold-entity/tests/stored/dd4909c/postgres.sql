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
CREATE FUNCTION leasehold.fenced_0_1_3(resource text, lease text, presented bigint) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
  highest bigint;
  place CONSTANT bigint := hashtextextended(resource, hashtextextended(lease, 1279349576));
BEGIN
  IF presented IS NULL OR presented NOT BETWEEN 1 AND 9007199254740991 THEN
    RAISE EXCEPTION USING ERRCODE = 'LH004', DETAIL = coalesce(presented::text, 'none'),
      MESSAGE = format('%s is not a fence token: tokens are whole numbers from 1 to 9007199254740991',
        coalesce(presented::text, 'nothing'));
  END IF;
  LOOP
    SELECT m.fence INTO highest FROM "leasehold".mark m WHERE m.resource = fenced.resource AND m.lease = fenced.lease;
    -- A queue before the mark. Shared row locks are granted ahead of transactions that wait to change the row, so
    -- overlapping writers under the old token could keep out the new one forever. Here they wait behind it.
    IF highest = presented THEN
      PERFORM pg_advisory_xact_lock_shared(place);
    ELSIF highest IS NULL OR highest < presented THEN
      PERFORM pg_advisory_xact_lock(place);
    END IF;
    SELECT m.fence INTO highest FROM "leasehold".mark m WHERE m.resource = fenced.resource AND m.lease = fenced.lease;
    IF highest = presented AND current_setting('transaction_isolation') = 'read committed' THEN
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
    ELSIF highest IS NULL THEN
      INSERT INTO "leasehold".mark VALUES (fenced.resource, fenced.lease, presented) ON CONFLICT DO NOTHING;
      EXIT WHEN FOUND;
    ELSE
      -- Without a shared lock first: two transactions that hold one would wait for each other.
      UPDATE "leasehold".mark m SET fence = presented
        WHERE m.resource = fenced.resource AND m.lease = fenced.lease AND m.fence < presented;
      EXIT WHEN FOUND;
    END IF;
    -- Another transaction has raised the mark: read it again.
  END LOOP;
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
CREATE FUNCTION leasehold.guard_0_1_3() RETURNS trigger
    LANGUAGE plpgsql
    AS $_$
DECLARE
  setting CONSTANT text := coalesce(TG_ARGV[2], 'leasehold.fence');
  presented CONSTANT text := coalesce(current_setting(setting, true), '');
  issued CONSTANT text := current_setting('leasehold.issued', true);
  place CONSTANT bigint := hashtextextended(TG_ARGV[0], hashtextextended(TG_ARGV[1], 1279349576));
  has_waited boolean := false;
BEGIN
  IF presented !~ '^[0-9]{1,16}$'
    OR TG_ARGV[2] IS NULL AND starts_with(issued, presented || ' ') AND issued <> presented || ' ' || TG_ARGV[1] THEN
    RAISE EXCEPTION USING ERRCODE = 'LH002', DETAIL = TG_ARGV[0],
      MESSAGE = format('%I.%I accepts writes only under a fence token of lease %s', TG_TABLE_SCHEMA, TG_TABLE_NAME, TG_ARGV[1]),
      HINT = format('First in the transaction: SELECT fenced(%L, %L, the fence), set_config(%L, the fence, true)',
        TG_ARGV[0], TG_ARGV[1], setting);
  END IF;
  -- The statement has its snapshot already. If it must wait for a former holder, it cannot see what that one commits.
  WHILE NOT EXISTS (SELECT FROM "leasehold".mark m
    WHERE m.resource = TG_ARGV[0] AND m.lease = TG_ARGV[1] AND m.fence >= presented::bigint)
  LOOP
    IF has_waited THEN
      RAISE EXCEPTION USING ERRCODE = 'serialization_failure',
        MESSAGE = format('a former holder of lease %s was writing when this statement began', TG_ARGV[1]),
        HINT = format('Repeat the transaction, and begin it with: SELECT fenced(%L, %L, %s)', TG_ARGV[0], TG_ARGV[1], presented);
    END IF;
    EXIT WHEN pg_try_advisory_xact_lock(place);
    PERFORM pg_advisory_xact_lock(place);
    has_waited := true;
  END LOOP;
  PERFORM "leasehold".fenced(TG_ARGV[0], TG_ARGV[1], presented::bigint);
  -- For the rows that this transaction writes under the same token: see guard_table.
  PERFORM set_config('leasehold.guarded', concat_ws(E'\n', TG_ARGV[0], TG_ARGV[1], presented), true);
  RETURN NULL;
END$_$;
CREATE FUNCTION leasehold.guard_table(guarded regclass, resource text, lease text) RETURNS void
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
    SET search_path TO 'pg_catalog', 'pg_temp'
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
    SET lock_timeout TO '500ms'
    AS $$
DECLARE
  moment timestamptz := clock_timestamp();
BEGIN
  INSERT INTO "leasehold_entity".history
    SELECT y.sequence, moment, greatest(moment + y.millis * interval '1 ms', timestamptz 'epoch' + y.earliest * interval '1 ms'),
      coalesce(octet_length(y.recorded), 0), y.kind, y.key, y.trigger, y.variant, y.sender_kind, y.sender_key, y.trace_id, y.recorded::json
    FROM (SELECT unnest(y_part), unnest(y_kind), unnest(y_key), unnest(y_sequence), unnest(y_trigger), unnest(y_variant),
      unnest(y_sender_kind), unnest(y_sender_key), unnest(y_trace_id), unnest(y_recorded), unnest(y_millis), unnest(y_earliest))
      y(part, kind, key, sequence, trigger, variant, sender_kind, sender_key, trace_id, recorded, millis, earliest)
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
    AS $$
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
CREATE FUNCTION leasehold_entity.commit_batch(sender text, kinds text[], leases text[], fences bigint[], previous_numbers bigint[], numbers bigint[], s_part bigint[], s_key text[], s_version bigint[], s_state text[], a_part bigint[], a_key text[], a_slot bigint[], a_millis bigint[], a_failures bigint[], r_part bigint[], r_key text[], r_id text[], r_reply text[], r_millis bigint[]) RETURNS TABLE(at_position bigint, its_fence bigint, its_process text, its_sequence bigint)
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_sort TO 'off'
    AS $_$
BEGIN
  RETURN QUERY SELECT * FROM "leasehold_entity".commit_batch(
    $1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17, $18, $19, $20, '{}', '{}');
END $_$;
CREATE FUNCTION leasehold_entity.commit_batch(sender text, kinds text[], leases text[], fences bigint[], previous_numbers bigint[], numbers bigint[], s_part bigint[], s_key text[], s_version bigint[], s_state text[], a_part bigint[], a_key text[], a_slot bigint[], a_millis bigint[], a_failures bigint[], r_part bigint[], r_key text[], r_id text[], r_reply text[], r_millis bigint[], p_id text[], p_replies text[]) RETURNS TABLE(at_position bigint, its_fence bigint, its_process text, its_sequence bigint)
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_sort TO 'off'
    SET lock_timeout TO '500ms'
    AS $$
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
      INSERT INTO "leasehold_entity".owner (kind, lease)
        SELECT p.kind, p.lease FROM unnest(kinds, leases, previous_numbers) p(kind, lease, previous)
        WHERE p.kind = 'checkpoint' AND p.previous IS NULL ON CONFLICT DO NOTHING;
    END IF;
    -- The row lock orders a claim and a commit of the former owner: that commit is either refused, or seen by all later reads.
    FOR pass IN 1..2 LOOP
      WITH accepted AS (
        UPDATE "leasehold_entity".owner o SET fence = p.fence, process = sender, sequence = p.sequence,
          era = o.era + (p.kind <> 'checkpoint' AND random() < 0.03)::int
        FROM (SELECT unnest(kinds), unnest(leases), unnest(fences), unnest(previous_numbers), unnest(numbers), generate_subscripts(kinds, 1))
          p(kind, lease, fence, previous, sequence, n)
        WHERE o.ctid = (SELECT ctid FROM "leasehold_entity".owner WHERE kind = p.kind AND lease BETWEEN p.lease AND p.lease ORDER BY lease DESC LIMIT 1)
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
    LOCK "leasehold_entity".state, "leasehold_entity".alarm, "leasehold_entity".receipt IN ROW EXCLUSIVE MODE;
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
          UPDATE "leasehold_entity".state t SET version = s.version, state = s.state::json
          FROM (SELECT unnest(s_part), unnest(s_key), unnest(s_version), unnest(s_state), generate_subscripts(s_part, 1))
            s(part, key, version, state, n)
          WHERE t.ctid = (SELECT ctid FROM "leasehold_entity".state WHERE kind = kinds[s.part] AND key BETWEEN s.key AND s.key ORDER BY key DESC LIMIT 1)
            AND t.kind IS NOT DISTINCT FROM kinds[s.part] AND t.key IS NOT DISTINCT FROM s.key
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
      IF cardinality(a_part) > 0 THEN
        INSERT INTO "leasehold_entity".alarm
          SELECT kinds[a.part], a.key, a.slot, moment + a.millis * interval '1 ms', a.failures
          FROM unnest(a_part, a_key, a_slot, a_millis, a_failures) a(part, key, slot, millis, failures)
          WHERE a.part = ANY (written) AND a.millis IS NOT NULL
          ON CONFLICT (kind, key) DO UPDATE SET due_at = excluded.due_at, failures = excluded.failures;
        places := ARRAY(SELECT t.ctid FROM unnest(a_part, a_key, a_millis) a(part, key, millis), LATERAL (
          SELECT ctid FROM "leasehold_entity".alarm WHERE kind = kinds[a.part] AND key BETWEEN a.key AND a.key
            AND a.part = ANY (written) AND a.millis IS NULL ORDER BY key FOR UPDATE) t);
        DELETE FROM "leasehold_entity".alarm WHERE ctid = ANY (places);
      END IF;
      IF cardinality(r_part) > 0 THEN
        INSERT INTO "leasehold_entity".receipt
          SELECT r.id, kinds[r.part], r.key, r.reply, moment + r.millis * interval '1 ms'
          FROM (SELECT unnest(r_part), unnest(r_key), unnest(r_id), unnest(r_reply), unnest(r_millis)) r(part, key, id, reply, millis)
          WHERE r.part = ANY (written);
      END IF;
      FOR n IN 1..cardinality(p_id) LOOP
        INSERT INTO "leasehold_entity".receipt VALUES (p_id[n], '', left(sender, 8) || numbers[written[1]], p_replies[n], moment + interval '5 min');
      END LOOP;
    EXCEPTION WHEN lock_not_available THEN
      -- It may also have been the lock for extending a table.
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
    ignored := set_config('lock_timeout', '5s', true);
    -- An earlier attempt may not have reached the standbys. This commit waits for them, and they get that one first.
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
    SET lock_timeout TO '50ms'
    AS $$
BEGIN
  UPDATE "leasehold_entity".owner o SET sequence = number, era = o.era + (random() < 0.03)::int
    WHERE o.ctid = (SELECT ctid FROM "leasehold_entity".owner WHERE kind = of_kind AND lease BETWEEN of_lease AND of_lease ORDER BY lease DESC LIMIT 1)
      AND o.fence = its_fence AND o.process = sender AND o.sequence = previous;
  IF NOT FOUND THEN
    RETURN NULL;
  ELSIF current_setting('synchronous_commit') = 'off' THEN
    PERFORM set_config('synchronous_commit', 'on', true);
  END IF;
  UPDATE "leasehold_entity".state SET version = new_version, state = new_state::json
    WHERE ctid = (SELECT ctid FROM "leasehold_entity".state WHERE kind = of_kind AND key BETWEEN of_key AND of_key ORDER BY key DESC LIMIT 1)
      AND kind IS NOT DISTINCT FROM of_kind AND key IS NOT DISTINCT FROM of_key;
  IF NOT FOUND THEN
    INSERT INTO "leasehold_entity".state VALUES (of_kind, of_key, new_version, new_state::json)
      ON CONFLICT (kind, key) DO UPDATE SET version = excluded.version, state = excluded.state;
  END IF;
  INSERT INTO "leasehold_entity".receipt VALUES (its_id, of_kind, of_key, its_reply, clock_timestamp() + millis * interval '1 ms');
  RETURN number;
END $$;
CREATE FUNCTION leasehold_entity.commit_messages(sender text, kinds text[], leases text[], fences bigint[], previous_numbers bigint[], numbers bigint[], s_part bigint[], s_key text[], s_version bigint[], s_state text[], a_part bigint[], a_key text[], a_slot bigint[], a_millis bigint[], a_failures bigint[], r_part bigint[], r_key text[], r_id text[], r_reply text[], r_millis bigint[], h_part bigint[], h_key text[], h_id bigint[], m_part bigint[], m_sender text[], m_trace text[], m_hops bigint[], m_kind text[], m_key text[], m_slot bigint[], m_name text[], m_task text[], m_task_id text[], m_version bigint[], m_body text[], m_is_time boolean[], m_millis bigint[], updates text, erasures text, cancellations text) RETURNS TABLE(at_position bigint, its_fence bigint, its_process text, its_sequence bigint)
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_sort TO 'off'
    AS $_$
BEGIN
  RETURN QUERY SELECT * FROM "leasehold_entity".commit_messages(
    $1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17, $18, $19, $20, $21, $22, $23, $24, $25, $26, $27,
    $28, $29, $30, $31, $32, $33, $34, $35, $36, $37, $38, $39, $40, '{}', '{}');
END $_$;
CREATE FUNCTION leasehold_entity.commit_messages(sender text, kinds text[], leases text[], fences bigint[], previous_numbers bigint[], numbers bigint[], s_part bigint[], s_key text[], s_version bigint[], s_state text[], a_part bigint[], a_key text[], a_slot bigint[], a_millis bigint[], a_failures bigint[], r_part bigint[], r_key text[], r_id text[], r_reply text[], r_millis bigint[], h_part bigint[], h_key text[], h_id bigint[], m_part bigint[], m_sender text[], m_trace text[], m_hops bigint[], m_kind text[], m_key text[], m_slot bigint[], m_name text[], m_task text[], m_task_id text[], m_version bigint[], m_body text[], m_is_time boolean[], m_millis bigint[], updates text, erasures text, cancellations text, p_id text[], p_replies text[]) RETURNS TABLE(at_position bigint, its_fence bigint, its_process text, its_sequence bigint)
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_sort TO 'off'
    SET lock_timeout TO '500ms'
    AS $$
DECLARE
  unwritten bigint[] := '{}';
  moment timestamptz := clock_timestamp();
  deleted bigint;
  ignored text;
  places tid[];
  latest bigint;
  e record;
BEGIN
  FOR at_position, its_fence, its_process, its_sequence IN SELECT * FROM "leasehold_entity".commit_batch(
    sender, kinds, leases, fences, previous_numbers, numbers, s_part, s_key, s_version, s_state,
    a_part, a_key, a_slot, a_millis, a_failures, r_part, r_key, r_id, r_reply, r_millis, p_id, p_replies)
  LOOP
    unwritten := unwritten || at_position;
    RETURN NEXT;
  END LOOP;
  LOCK "leasehold_entity".message IN ROW EXCLUSIVE MODE;
  -- Rows that somebody else has locked must not hold up all other keys.
  ignored := set_config('lock_timeout', '10ms', true);
  BEGIN
    -- The keys are compared because ids can return after a restore. An operator may have set a row aside since it was read.
    IF updates IS NOT NULL THEN
      PERFORM FROM json_to_recordset(updates::json) u(part bigint, id bigint), LATERAL (
        SELECT FROM "leasehold_entity".message WHERE id = ANY (ARRAY[u.id]) AND u.part <> ALL (unwritten) FOR NO KEY UPDATE) t;
      -- An update may wait for another commit that extends the table.
      ignored := set_config('lock_timeout', '500ms', true);
      UPDATE "leasehold_entity".message t SET due_at = moment + u.millis * interval '1 ms', failures = u.failures, error = u.error,
          body = coalesce(u.body, t.body), version = coalesce(u.version, t.version), trace = coalesce(u.trace, t.trace),
          task = CASE WHEN u.body IS NULL THEN t.task END
        FROM json_to_recordset(updates::json)
          u(part bigint, key text, id bigint, millis bigint, failures bigint, error text, body text, version bigint, trace text)
        WHERE u.part <> ALL (unwritten) AND t.id = ANY (ARRAY[u.id]) AND t.key IS NOT DISTINCT FROM u.key AND num_nulls(t.due_at) = 0;
      ignored := set_config('lock_timeout', '10ms', true);
    END IF;
    IF cardinality(h_part) > 0 THEN
      DELETE FROM "leasehold_entity".message t USING unnest(h_part, h_key, h_id) h(part, key, id)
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
        DELETE FROM "leasehold_entity".message WHERE id = ANY (ARRAY(
          SELECT id FROM "leasehold_entity".message WHERE kind = kinds[e.part] AND slot = e.slot AND key BETWEEN e.key AND e.key
            AND name IS NULL AND due_at IS NOT NULL ORDER BY key, id
        ) || ARRAY(SELECT id FROM "leasehold_entity".message WHERE kind = kinds[e.part] AND key = e.key AND due_at IS NULL));
        -- An expired receipt that is locked is being swept. Only the lock of another one is waited for.
        places := ARRAY(SELECT ctid FROM "leasehold_entity".receipt WHERE key BETWEEN e.key AND e.key
          AND kind IS NOT DISTINCT FROM kinds[e.part] AND call_id IS DISTINCT FROM e.id ORDER BY key FOR NO KEY UPDATE SKIP LOCKED);
        places := places || ARRAY(SELECT ctid FROM "leasehold_entity".receipt WHERE key BETWEEN e.key AND e.key
          AND kind IS NOT DISTINCT FROM kinds[e.part] AND call_id IS DISTINCT FROM e.id AND expires_at > clock_timestamp()
          ORDER BY key FOR NO KEY UPDATE);
        -- The same holds for the latest entry of the history, which becomes its tombstone.
        latest := (SELECT sequence FROM "leasehold_entity".history WHERE kind = kinds[e.part] AND key = e.key ORDER BY sequence DESC LIMIT 1);
        PERFORM FROM "leasehold_entity".history
          WHERE kind = kinds[e.part] AND key = e.key AND sequence = latest AND (expires_at > clock_timestamp()) IS TRUE FOR UPDATE;
        ignored := set_config('lock_timeout', '500ms', true);
        UPDATE "leasehold_entity".history SET committed_at = moment, expires_at = 'epoch', bytes = 0, trigger = 'erasure',
            variant = NULL, sender_kind = NULL, sender_key = NULL, trace_id = NULL, recorded = NULL
          WHERE kind = kinds[e.part] AND key = e.key AND sequence = latest AND (expires_at > clock_timestamp()) IS TRUE;
        UPDATE "leasehold_entity".receipt SET reply = '', expires_at = least(expires_at, moment + e.millis * interval '1 ms')
          WHERE ctid = ANY (places);
        ignored := set_config('lock_timeout', '10ms', true);
        PERFORM "leasehold_entity".sweep_history_of(kinds[e.part], e.key, latest, e.entries);
      END LOOP;
    END IF;
    -- Without a name, all timers and tasks of the key go.
    IF cancellations IS NOT NULL THEN
      DELETE FROM "leasehold_entity".message WHERE id = ANY (ARRAY(
        SELECT t.id FROM json_to_recordset(cancellations::json) c(part bigint, key text, name text), LATERAL (
          SELECT id, name FROM "leasehold_entity".message WHERE kind = kinds[c.part] AND key = c.key AND name >= coalesce(c.name, '')
          ORDER BY name LIMIT CASE WHEN c.name IS NOT NULL THEN 1 END) t
        WHERE c.part <> ALL (unwritten) AND t.name = coalesce(c.name, t.name)));
    END IF;
  EXCEPTION WHEN lock_not_available THEN
    RAISE SQLSTATE 'LH001' USING MESSAGE = 'another transaction has locked one of its messages, timers, tasks, receipts or entries';
  END;
  ignored := set_config('lock_timeout', '500ms', true);
  -- The owner row puts the commits of a sender in order, so the ids of its messages ascend.
  IF cardinality(m_part) > 0 THEN
    INSERT INTO "leasehold_entity".message (kind, key, slot, name, task, task_id, sender_kind, sender_key, version, body, trace, hops, sent_at, due_at)
      SELECT m.kind, m.key, m.slot, m.name, m.task, m.task_id, kinds[m.part], m.sender, m.version, m.body, m.trace, m.hops, moment,
        CASE WHEN m.is_time THEN 'epoch' ELSE moment END + m.millis * interval '1 ms'
      FROM unnest(m_part, m_sender, m_trace, m_hops, m_kind, m_key, m_slot, m_name, m_task, m_task_id, m_version, m_body, m_is_time, m_millis)
        WITH ORDINALITY m(part, sender, trace, hops, kind, key, slot, name, task, task_id, version, body, is_time, millis, n)
      WHERE m.part <> ALL (unwritten) ORDER BY m.n;
  END IF;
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
    SET enable_hashagg TO 'off'
    AS $$
DECLARE
  first_id bigint;
  is_timer boolean := true;
BEGIN
  SELECT coalesce(sum(n), 0), coalesce(sum(least(n, most_of_key)), 0), min(id), coalesce(array_agg(key) FILTER (WHERE n >= most_of_key), '{}')
    INTO waiting, admitted, first_id, full_keys FROM (
      SELECT key, count(*) AS n, min(id) AS id FROM (
        SELECT slot, key, id FROM "leasehold_entity".message WHERE kind = of_kind AND name IS NULL AND due_at IS NOT NULL
        ORDER BY slot, key LIMIT most) counted
      GROUP BY slot, key) mailboxes;
  dead := (SELECT count(*) FROM (SELECT FROM "leasehold_entity".message WHERE kind = of_kind AND due_at IS NULL LIMIT most) counted);
  oldest_millis := 1000 * date_part('epoch', now() - least(now(), (SELECT sent_at FROM "leasehold_entity".message WHERE id = first_id), (
    SELECT due_at FROM "leasehold_entity".message WHERE kind = of_kind AND (task IS NULL) = is_timer AND name IS NOT NULL
    ORDER BY due_at LIMIT 1)));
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
    AS $$
DECLARE
  visited bigint := 0;
  is_timer boolean;
BEGIN
  WHILE visited < most LOOP
    SELECT key, slot, failures = 0 OR due_at <= now() INTO its_key, its_slot, is_due FROM "leasehold_entity".message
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
    RETURN QUERY SELECT key, NULL::bigint, true FROM "leasehold_entity".message
      WHERE kind = of_kind AND (task IS NULL) = is_timer AND name IS NOT NULL AND due_at <= now() AND slot % shard_count = ANY (shards)
        AND key NOT IN (SELECT unnest(except_keys)) AND id NOT IN (SELECT unnest(running))
      ORDER BY due_at LIMIT most;
    EXIT WHEN running IS NULL;
    except_keys := except_keys || full_keys;
  END LOOP;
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
    AS $$
DECLARE
  -- A constant would be simplified, and no longer match the index.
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
CREATE FUNCTION leasehold_entity.read_batch(tables text[], kinds text[], keys text[], ids text[]) RETURNS TABLE(at_position bigint, first_number bigint, its_json text, second_number bigint)
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_sort TO 'off'
    AS $$
BEGIN
  RETURN QUERY SELECT * FROM "leasehold_entity".read_batch(tables, kinds, keys, ids, NULL);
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
      LATERAL (
        SELECT reply FROM "leasehold_entity".receipt WHERE call_id = w.id AND kind = w.kind AND key = w.key
        UNION ALL
        SELECT split_part(split_part(reply, ';' || right(w.id, 2), 2), ';', 1) FROM "leasehold_entity".receipt
          WHERE starts_with(w.id, chr(127)) AND call_id = left(w.id, -2) AND kind = '' AND strpos(reply, ';' || right(w.id, 2)) > 0
        LIMIT 1) t
      WHERE w.source = 'r';
  END IF;
  IF 'a' = ANY (tables) THEN
    RETURN QUERY SELECT w.n, t.failures, ''::text, (extract(epoch FROM now() - t.due_at) * 1000)::bigint
      FROM unnest(tables, kinds, keys) WITH ORDINALITY w(source, kind, key, n),
      LATERAL (SELECT * FROM "leasehold_entity".alarm WHERE kind = w.kind AND key BETWEEN w.key AND w.key ORDER BY key OFFSET 0) t
      WHERE w.source = 'a' AND t.due_at <= now();
  END IF;
  IF 'h' = ANY (tables) THEN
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
    AS $$
BEGIN
  RETURN QUERY SELECT *, NULL::text, NULL::text, NULL::text, NULL::text, NULL::text, NULL::bigint, NULL::text, NULL::bigint, NULL::bigint,
      NULL::timestamptz
    FROM "leasehold_entity".read_batch(tables, kinds, keys, ids, allowances);
  RETURN QUERY SELECT p.n, t.id, CASE WHEN t.bytes + 256 * t.place > allowances[p.n] THEN NULL ELSE t.body END,
      CASE WHEN t.bytes + 256 * t.place > allowances[p.n] THEN t.size ELSE (date_part('epoch', now() - t.due_at) * 1000)::bigint END,
      t.name, t.task, t.task_id, t.sender_kind, t.sender_key, t.version, t.trace, t.hops, t.failures, t.sent_at
    FROM unnest(p_position, p_slot) p(n, slot), LATERAL (
      SELECT *, sum(size) OVER earlier AS bytes, row_number() OVER earlier AS place,
        bool_and(failures = 0 OR due_at <= now()) OVER earlier AS is_due FROM (
        SELECT *, octet_length(body) AS size FROM "leasehold_entity".message WHERE kind = kinds[p.n] AND slot = p.slot
          AND key BETWEEN keys[p.n] AND keys[p.n] AND name IS NULL AND due_at IS NOT NULL ORDER BY key, id LIMIT most_rows) page
      WINDOW earlier AS (ROWS UNBOUNDED PRECEDING)) t
    WHERE t.is_due AND t.bytes - t.size < most_bytes AND (t.bytes - t.size + 256 * (t.place - 1) > allowances[p.n]) IS NOT TRUE;
  RETURN QUERY SELECT p.n, t.id, CASE WHEN t.bytes + 256 * t.place > allowances[p.n] THEN NULL ELSE t.body END,
      CASE WHEN t.bytes + 256 * t.place > allowances[p.n] THEN t.size ELSE (date_part('epoch', now() - t.due_at) * 1000)::bigint END,
      t.name, t.task, t.task_id, t.sender_kind, t.sender_key, t.version, t.trace, t.hops, t.failures, t.sent_at
    FROM (SELECT unnest(p_position), true, '', most_rows UNION ALL SELECT unnest(t_position), false, unnest(t_task), unnest(t_most) OFFSET 0)
      p(n, is_timer, of_task, most), LATERAL (
      SELECT *, sum(size) OVER earlier AS bytes, row_number() OVER earlier AS place FROM (
        SELECT *, octet_length(body) AS size FROM "leasehold_entity".message WHERE kind = kinds[p.n] AND (task IS NULL) = p.is_timer
          AND key BETWEEN keys[p.n] AND keys[p.n] AND name IS NOT NULL AND id <> ALL (running) AND p.of_task IN ('', task)
        ORDER BY key, due_at LIMIT p.most) page
      WINDOW earlier AS (ROWS UNBOUNDED PRECEDING)) t
    WHERE t.due_at <= now() AND t.bytes - t.size < most_bytes AND (t.bytes - t.size + 256 * (t.place - 1) > allowances[p.n]) IS NOT TRUE;
END $$;
CREATE FUNCTION leasehold_entity.read_messages(tables text[], kinds text[], keys text[], ids text[], p_position bigint[], p_slot bigint[], p_tasks bigint[], running bigint[], most_rows bigint, most_bytes bigint) RETURNS TABLE(at_position bigint, first_number bigint, its_json text, second_number bigint, its_name text, its_task text, its_task_id text, its_sender_kind text, its_sender_key text, its_version bigint, its_trace text, its_hops bigint, its_failures bigint)
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_sort TO 'off'
    AS $$
BEGIN
  RETURN QUERY SELECT * FROM "leasehold_entity".read_messages(tables, kinds, keys, ids, NULL, p_position, p_slot,
    p_position, array_fill(''::text, ARRAY[cardinality(p_position)]), p_tasks, running, most_rows, most_bytes);
END $$;
CREATE FUNCTION leasehold_entity.read_messages(tables text[], kinds text[], keys text[], ids text[], allowances bigint[], p_position bigint[], p_slot bigint[], t_position bigint[], t_task text[], t_most bigint[], running bigint[], most_rows bigint, most_bytes bigint) RETURNS TABLE(at_position bigint, first_number bigint, its_json text, second_number bigint, its_name text, its_task text, its_task_id text, its_sender_kind text, its_sender_key text, its_version bigint, its_trace text, its_hops bigint, its_failures bigint)
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_sort TO 'off'
    AS $_$
BEGIN
  RETURN QUERY SELECT a, b, c, d, e, f, g, h, i, j, k, l, m
    FROM "leasehold_entity".read_due_messages($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13) r(a, b, c, d, e, f, g, h, i, j, k, l, m);
END $_$;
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
    AS $$
DECLARE
  -- In seconds since 1970: the expiry from which to go on, and when to begin again.
  progress numeric[] := nullif(current_setting('leasehold.sweep_' || of_table::oid, true), '');
  began numeric := extract(epoch FROM clock_timestamp());
  starts_again boolean := (began < progress[2]) IS NOT TRUE;
  earliest timestamptz := CASE WHEN starts_again THEN '-infinity' ELSE to_timestamp(progress[1] - 0.001) END;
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
    -- A `ctid` is unique only within a partition.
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
  progress[1] := extract(epoch FROM CASE WHEN deleted < most THEN now() ELSE latest END);
  IF starts_again THEN
    progress[2] := began + 100 * (extract(epoch FROM clock_timestamp()) - began);
  END IF;
  PERFORM set_config('leasehold.sweep_' || of_table::oid, progress::text, false);
  RETURN deleted;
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
    AS $$
DECLARE
  deleted bigint;
BEGIN
  DELETE FROM "leasehold_entity".history WHERE kind IS NOT DISTINCT FROM of_kind AND key IS NOT DISTINCT FROM of_key AND ctid = ANY (ARRAY(
    SELECT ctid FROM "leasehold_entity".history WHERE kind = of_kind AND key = of_key AND (expires_at > 'epoch') IS TRUE AND sequence < (
      SELECT sequence FROM "leasehold_entity".history
      WHERE kind = of_kind AND key = of_key AND sequence = latest AND (expires_at <= clock_timestamp()) IS TRUE)
    ORDER BY sequence LIMIT most FOR UPDATE SKIP LOCKED));
  GET DIAGNOSTICS deleted = ROW_COUNT;
  DELETE FROM "leasehold_entity".history WHERE kind IS NOT DISTINCT FROM of_kind AND key IS NOT DISTINCT FROM of_key AND ctid = (
    SELECT ctid FROM "leasehold_entity".history
    WHERE kind = of_kind AND key = of_key AND sequence = latest AND (expires_at <= clock_timestamp()) IS TRUE AND (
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
    AS $$
DECLARE
  -- It only matters whether this reaches `most`, which tells that more is left.
  erased bigint := 0;
  deleted bigint;
  tombstone record;
BEGIN
  -- Up to a hundred take equal shares, so that a long history holds up no short one.
  FOR tombstone IN SELECT *, most / count(*) OVER () AS share, count(*) OVER () = least(most, 100) AS has_more FROM (
    SELECT kind, key, sequence FROM "leasehold_entity".history WHERE expires_at <= 'epoch' ORDER BY expires_at LIMIT least(most, 100)) tombstones
  LOOP
    deleted := "leasehold_entity".sweep_history_of(tombstone.kind, tombstone.key, tombstone.sequence, tombstone.share);
    IF deleted = tombstone.share OR tombstone.has_more THEN
      erased := most;
    END IF;
  END LOOP;
  RETURN greatest(erased, "leasehold_entity".sweep_expired('"leasehold_entity".receipt', most), "leasehold_entity".sweep_expired('"leasehold_entity".history', most));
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
CREATE TABLE leasehold.slot_mark (
    schedule text NOT NULL COLLATE pg_catalog."C",
    slot timestamp with time zone NOT NULL,
    marked_at timestamp with time zone DEFAULT now() NOT NULL,
    expires_at timestamp with time zone DEFAULT (now() + '90 days'::interval) NOT NULL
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
    error text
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
INSERT INTO leasehold.entry VALUES ('lease', 'carts/layout/2-sha256', '', '{"v":1,"fence":1798581875966,"predecessor":{"released":{"fence":1798581875966,"replica":"web-1"}},"spent":["39c77985a5b85e2bb32c60451dd92666"],"note":1798581875966}', 2890422946494788434, DEFAULT, '2020-01-01 22:04:35.974847+00', NULL, '\x6c61796f7574', 5);
INSERT INTO leasehold.entry VALUES ('lease', 'carts/layout', '', '{"v":1,"fence":1798581875454,"predecessor":{"released":{"fence":1798581875454,"replica":"web-1"}},"spent":["94734abbfee03c8a8f3cd2e9f3754122"]}', 5146651705972117160, DEFAULT, '2020-01-01 22:04:35.97676+00', NULL, NULL, 4);
INSERT INTO leasehold.entry VALUES ('lease', 'consumer', '', '{"v":1,"fence":1798581877185,"predecessor":{"released":{"fence":1798581877185,"replica":"web-2"}},"spent":["d1c010ea4e89a07d98a5c967f1a1550f","69a4ea058d6824af6dc221fdaae70735"]}', 4219942664934585879, DEFAULT, '2020-01-01 22:04:37.210591+00', NULL, NULL, 14);
INSERT INTO leasehold.entry VALUES ('lease', 'carts/shard/0', '', '{"v":1,"fence":1798581877038,"predecessor":{"released":{"fence":1798581877038,"replica":"web-2"}},"spent":["c92f48ad8cdffab58ba775242162ed28","6041ee37a16cc7695fecf641dc5eb321"]}', 813120728546431978, DEFAULT, '2020-01-01 22:04:37.232255+00', NULL, NULL, 11);
INSERT INTO leasehold.entry VALUES ('candidate', 'leasehold/store-id', 'd39febdcc787a6dcc232e603c58d96e1', '{"replica":"store","priority":0}', 235119283148638934, DEFAULT, '2020-01-01 22:05:18.406437+00', NULL, NULL, 9);
INSERT INTO leasehold.entry VALUES ('lease', 'carts/shard/1', '', '{"v":1,"fence":1798581877039,"predecessor":{"released":{"fence":1798581877039,"replica":"web-2"}},"spent":["6d253e57ec386f4645d6066ada40bd5d","7a46f43eb90c520c639f35b17a33c875"]}', 6677982770299278093, DEFAULT, '2020-01-01 22:04:37.258284+00', NULL, NULL, 10);
INSERT INTO leasehold.entry VALUES ('lease', 'inboxes/layout/2-sha256', '', '{"v":1,"fence":1798581878155,"predecessor":{"released":{"fence":1798581878155,"replica":"web-1"}},"spent":["bf93d8b2af50fc3e932a2962712496cc"],"note":1798581878155}', -6212365718128599420, DEFAULT, '2020-01-01 22:04:38.159705+00', NULL, '\x6c61796f7574', 28);
INSERT INTO leasehold.entry VALUES ('lease', 'inboxes/layout', '', '{"v":1,"fence":1798581877634,"predecessor":{"released":{"fence":1798581877634,"replica":"web-1"}},"spent":["f16c0c58c5f68df0d39e403fbbfbfbb8"]}', 4924020068122428637, DEFAULT, '2020-01-01 22:04:38.170454+00', NULL, NULL, 27);
INSERT INTO leasehold.entry VALUES ('lease', 'feeder', '', '{"v":1,"fence":1798581879813,"predecessor":{"released":{"fence":1798581879813,"replica":"web-2"}},"spent":["237d7839cae26ad2f411fd9bb1d9c3ea","b7609a5a5b44d762eb0460dff60a754e"]}', -6168242282940278939, DEFAULT, '2020-01-01 22:04:39.833101+00', NULL, NULL, 37);
INSERT INTO leasehold.entry VALUES ('candidate', 'quarantine~bc0991c8b5ba657d597f4564b71afd4a', '30ef411cc849843ee509dc5aa1d38fa0', '{"replica":"it has crashed several times in a row","priority":0}', 4723315393539416434, DEFAULT, '2020-01-01 22:06:09.831559+00', NULL, NULL, 199);
INSERT INTO leasehold.entry VALUES ('lease', 'inboxes/shard/1', '', '{"v":1,"fence":1798581879640,"predecessor":{"released":{"fence":1798581879640,"replica":"web-2"}},"spent":["f6ba30a33fa08d0b1bd8f016147b4954","7e26113d8665e10adeae0d8692f6c2c2"]}', -6539650318267047426, DEFAULT, '2020-01-01 22:04:40.030932+00', NULL, NULL, 33);
INSERT INTO leasehold.entry VALUES ('lease', 'inboxes/shard/0', '', '{"v":1,"fence":1798581879641,"predecessor":{"released":{"fence":1798581879641,"replica":"web-2"}},"spent":["1ac5361ba8b32692b249662b58cd28c2","e4e8c8d60523177e52138d0baf41c5b8"]}', 4964723337344516464, DEFAULT, '2020-01-01 22:04:41.033805+00', NULL, NULL, 34);
INSERT INTO leasehold.entry VALUES ('candidate', 'quarantine~a249047ffa25620eb201e22f466d1615', '3a7d35365012e7a53c8e62a641b5e0e4', '{"replica":"it has crashed several times in a row","priority":0}', 5735718640638942018, DEFAULT, '2020-01-01 22:06:11.87827+00', NULL, NULL, 209);
INSERT INTO leasehold.entry VALUES ('lease', 'journals/layout/2-sha256', '', '{"v":1,"fence":1798581882422,"predecessor":{"released":{"fence":1798581882422,"replica":"web-3"}},"spent":["b8bd67258fe40c5408a35257f5086b8d"],"note":1798581882422}', 8699168549105451311, DEFAULT, '2020-01-01 22:04:42.429153+00', NULL, '\x6c61796f7574', 51);
INSERT INTO leasehold.entry VALUES ('lease', 'journals/layout', '', '{"v":1,"fence":1798581881910,"predecessor":{"released":{"fence":1798581881910,"replica":"web-3"}},"spent":["40eb4e197a9745f0f1bb6632a6925c4c"]}', -7983547332388505898, DEFAULT, '2020-01-01 22:04:42.431628+00', NULL, NULL, 50);
INSERT INTO leasehold.entry VALUES ('lease', 'journals/shard/0', '', '{"v":1,"fence":1798581918739,"owner":{"holder":{"replica":"web-3","attempt":"63228a226a44ddbd60b44c8d2d4b278c","since":1798581918739,"crash_witness":true}},"predecessor":{"released":{"fence":1798581916146,"replica":"web-3"}},"spent":["d7f9799b02965808e05b27067df9bcd4","4df19ffe7555881999340631890d12e1"]}', -8867062444459932254, DEFAULT, '2020-01-01 22:06:18.768672+00', 5185349341843170149, NULL, 56);
INSERT INTO leasehold.entry VALUES ('lease', 'journals/shard/1', '', '{"v":1,"fence":1798581918744,"owner":{"holder":{"replica":"web-3","attempt":"023555de6237b5ef11f300064476bf9e","since":1798581918744,"crash_witness":true}},"predecessor":{"released":{"fence":1798581916148,"replica":"web-3"}},"spent":["a9fa5601a448db18ea68ee055e3eb492","1934c20957d6e8c99c3d79ee6e0ce1ff"]}', 4476843115855972698, DEFAULT, '2020-01-01 22:06:18.769706+00', 5185349341843170149, NULL, 57);
INSERT INTO leasehold.entry VALUES ('candidate', 'quarantine~39197e6e7f64c36d571f5f6e5b3eab3f', 'f6e4173e24c0f154eb5d99a244bd832c', '{"replica":"it has crashed several times in a row","priority":0}', 329687796530311624, DEFAULT, '2020-01-01 22:05:50.332001+00', NULL, NULL, 92);
INSERT INTO leasehold.entry VALUES ('candidate', 'quarantine~bc2691aa8f4f6d46fdf3a6c5ee9b575c', 'a2fe762c67725704bcaa158c37080bbc', '{"replica":"it has crashed several times in a row","priority":0}', -663250260767335693, DEFAULT, '2020-01-01 22:05:52.685496+00', NULL, NULL, 102);
INSERT INTO leasehold.entry VALUES ('candidate', 'quarantine~db058964f552f16d088067d4bd8813be', '0af4df08642641342407398995463ee1', '{"replica":"it has crashed several times in a row","priority":0}', 2403285293461112884, DEFAULT, '2020-01-01 22:05:54.151183+00', NULL, NULL, 112);
INSERT INTO leasehold.entry VALUES ('candidate', 'quarantine~51dec3df096e8f2a4871bdfbfb194ac0', 'e9560d53dd1d41f4deca10bc59e3bd26', '{"replica":"it has crashed several times in a row","priority":0}', 2225890969791702393, DEFAULT, '2020-01-01 22:06:01.130531+00', NULL, NULL, 149);
INSERT INTO leasehold.entry VALUES ('candidate', 'quarantine~a3e6963915ff39861435dbbcc99ca97a', '591ae14f9b5f06d015f9cc236d4ec4d3', '{"replica":"it has crashed several times in a row","priority":0}', 3291559367328661713, DEFAULT, '2020-01-01 22:06:02.804822+00', NULL, NULL, 159);
INSERT INTO leasehold.entry VALUES ('candidate', 'quarantine~ad4253e55a4c685c8c487f7bfe43cc1b', 'c37f92175e355f2e9ee8d1b895eb6865', '{"replica":"it has crashed several times in a row","priority":0}', 3858062376024206513, DEFAULT, '2020-01-01 22:06:04.660227+00', NULL, NULL, 169);
INSERT INTO leasehold.entry VALUES ('candidate', 'quarantine~7a4cb556548d93483d0f8d914652f8bd', '97ca29920c0a0ebc1290320c247092dc', '{"replica":"it has crashed several times in a row","priority":0}', -2826442739105643365, DEFAULT, '2020-01-01 22:06:06.701051+00', NULL, NULL, 179);
INSERT INTO leasehold.entry VALUES ('candidate', 'quarantine~99f9b40ca23b9d90f3410559f218927d', '51b6105de9d3d78320387700ce9b6f50', '{"replica":"it has crashed several times in a row","priority":0}', 6912589758158590423, DEFAULT, '2020-01-01 22:06:08.280323+00', NULL, NULL, 189);
INSERT INTO leasehold.entry VALUES ('candidate', 'quarantine~99000ca66bd31747ee4e7a1fe5f4b97a', 'a7c9f238433ae84d61d9eab5974693f5', '{"replica":"it has crashed several times in a row","priority":0}', 6353852042650165919, DEFAULT, '2020-01-01 22:06:14.048202+00', NULL, NULL, 219);
INSERT INTO leasehold.entry VALUES ('candidate', 'starts~e16838bdcfc2fcf2', 'cf74c72b5f240a841c0b6409c6825c8a', '{"replica":"web-3","priority":0}', -9071273082873063729, DEFAULT, '2020-01-01 22:35:18.430679+00', NULL, NULL, 237);
INSERT INTO leasehold.layout VALUES (true, 2);
INSERT INTO leasehold_entity.alarm VALUES ('cart', 'due', 437, '2020-01-01 00:00:00+00', 0);
INSERT INTO leasehold_entity.alarm VALUES ('cart', 'later', 1050, '3000-01-01 00:00:00+00', 0);
INSERT INTO leasehold_entity.alarm VALUES ('journal', 'crashing-alarm', 2839, '2020-01-01 00:00:00+00', 0);
INSERT INTO leasehold_entity.alarm VALUES ('journal', 'failing', 3918, '3000-01-01 00:00:00+00', 1);
INSERT INTO leasehold_entity.assignment VALUES ('cart', 'carts', 2);
INSERT INTO leasehold_entity.assignment VALUES ('inbox', 'inboxes', 2);
INSERT INTO leasehold_entity.assignment VALUES ('journal', 'journals', 2);
INSERT INTO leasehold_entity.history VALUES (1, '2020-01-01 22:04:42.876109+00', '2125-12-05 22:04:42.876109+00', 7, 'journal', 'packed', 'call', 'Add', NULL, NULL, NULL, '["n-1"]');
INSERT INTO leasehold_entity.history VALUES (2, '2020-01-01 22:04:42.876109+00', '2125-12-05 22:04:42.876109+00', 7, 'journal', 'packed', 'call', 'Add', NULL, NULL, NULL, '["n-2"]');
INSERT INTO leasehold_entity.history VALUES (3, '2020-01-01 22:04:42.876109+00', '2125-12-05 22:04:42.876109+00', 7, 'journal', 'packed', 'call', 'Add', NULL, NULL, NULL, '["n-3"]');
INSERT INTO leasehold_entity.history VALUES (4, '2020-01-01 22:04:42.876109+00', '2125-12-05 22:04:42.876109+00', 7, 'journal', 'packed', 'call', 'Add', NULL, NULL, NULL, '["n-4"]');
INSERT INTO leasehold_entity.history VALUES (5, '2020-01-01 22:04:42.876109+00', '2125-12-05 22:04:42.876109+00', 7, 'journal', 'packed', 'call', 'Add', NULL, NULL, NULL, '["n-5"]');
INSERT INTO leasehold_entity.history VALUES (6, '2020-01-01 22:04:42.876109+00', '2125-12-05 22:04:42.876109+00', 7, 'journal', 'packed', 'call', 'Add', NULL, NULL, NULL, '["n-6"]');
INSERT INTO leasehold_entity.history VALUES (7, '2020-01-01 22:04:42.884301+00', '2125-12-05 22:04:42.884301+00', 7, 'journal', 'packed', 'call', 'Add', NULL, NULL, NULL, '["n-7"]');
INSERT INTO leasehold_entity.history VALUES (8, '2020-01-01 22:04:42.884301+00', '2125-12-05 22:04:42.884301+00', 7, 'journal', 'packed', 'call', 'Add', NULL, NULL, NULL, '["n-8"]');
INSERT INTO leasehold_entity.history VALUES (1, '2020-01-01 22:04:42.899743+00', '2125-12-05 22:04:42.899743+00', 15, 'journal', 'ada', 'call', 'Add', NULL, NULL, NULL, '["\"mïlk\"\\"]');
INSERT INTO leasehold_entity.history VALUES (1, '2020-01-01 22:04:42.928677+00', '2125-12-05 22:04:42.928677+00', 0, 'journal', '{ö}''%', 'call', 'Send', NULL, NULL, NULL, NULL);
INSERT INTO leasehold_entity.history VALUES (2, '2020-01-01 22:04:42.946965+00', '2125-12-05 22:04:42.946965+00', 10, 'journal', 'ada', 'message', 'Add', 'journal', '{ö}''%', NULL, '["letter"]');
INSERT INTO leasehold_entity.history VALUES (3, '2020-01-01 22:04:43.117266+00', '2125-12-05 22:04:43.117266+00', 0, 'journal', 'ada', 'call', 'Timer', NULL, NULL, NULL, NULL);
INSERT INTO leasehold_entity.history VALUES (4, '2020-01-01 22:04:43.124838+00', '2125-12-05 22:04:43.124838+00', 9, 'journal', 'ada', 'timer', 'Add', 'journal', 'ada', NULL, '["rings"]');
INSERT INTO leasehold_entity.history VALUES (5, '2020-01-01 22:04:43.19913+00', '2125-12-05 22:04:43.19913+00', 0, 'journal', 'ada', 'call', 'Start', NULL, NULL, NULL, NULL);
INSERT INTO leasehold_entity.history VALUES (6, '2020-01-01 22:04:43.223661+00', '2125-12-05 22:04:43.223661+00', 8, 'journal', 'ada', 'result', 'Add', 'journal', 'ada', NULL, '["done"]');
INSERT INTO leasehold_entity.history VALUES (7, '2020-01-01 22:04:43.279578+00', '2125-12-05 22:04:43.279578+00', 0, 'journal', 'ada', 'call', 'Alarm', NULL, NULL, NULL, NULL);
INSERT INTO leasehold_entity.history VALUES (8, '2020-01-01 22:04:43.509297+00', '2125-12-05 22:04:43.509297+00', 15, 'journal', 'ada', 'alarm', NULL, NULL, NULL, NULL, '["ding","dong"]');
INSERT INTO leasehold_entity.history VALUES (1, '2020-01-01 22:04:43.611195+00', '2125-12-05 22:04:43.611195+00', 10, 'journal', 'erased', 'call', 'Add', NULL, NULL, NULL, '["secret"]');
INSERT INTO leasehold_entity.history VALUES (2, '2020-01-01 22:04:43.613405+00', '2125-12-05 22:04:43.613405+00', 10, 'journal', 'erased', 'call', 'Add', NULL, NULL, NULL, '["secret"]');
INSERT INTO leasehold_entity.history VALUES (3, '2020-01-01 22:04:43.618841+00', '1970-01-01 00:00:00+00', 0, 'journal', 'erased', 'erasure', NULL, NULL, NULL, NULL, NULL);
INSERT INTO leasehold_entity.history VALUES (4, '2020-01-01 22:04:43.638621+00', '2125-12-05 22:04:43.638621+00', 7, 'journal', 'erased', 'call', 'Add', NULL, NULL, NULL, '["new"]');
INSERT INTO leasehold_entity.history VALUES (1, '2020-01-01 22:04:47.874238+00', '2125-12-05 22:04:47.874238+00', 0, 'journal', 'crashing-dead', 'call', 'Alarm', NULL, NULL, NULL, NULL);
INSERT INTO leasehold_entity.history VALUES (1, '2020-01-01 22:04:58.537895+00', '2125-12-05 22:04:58.537895+00', 0, 'journal', 'crashing-alarm', 'call', 'Alarm', NULL, NULL, NULL, NULL);
INSERT INTO leasehold_entity.history VALUES (1, '2020-01-01 22:05:07.219864+00', '2125-12-05 22:05:07.219864+00', 0, 'journal', 'crashing-timer', 'call', 'Timer', NULL, NULL, NULL, NULL);
INSERT INTO leasehold_entity.history VALUES (4, '2020-01-01 22:05:18.933786+00', '2125-12-05 22:05:18.933786+00', 0, 'journal', 'hanging', 'call', 'Start', NULL, NULL, NULL, NULL);
INSERT INTO leasehold_entity.history VALUES (4, '2020-01-01 22:05:18.950588+00', '2125-12-05 22:05:18.950588+00', 0, 'journal', 'failing', 'call', 'Alarm', NULL, NULL, NULL, NULL);
INSERT INTO leasehold_entity.history_floor VALUES (1, 3);
INSERT INTO leasehold_entity.layout VALUES (1, 'd77ee669-8826-4392-bd47-ce1b4ebc9f20');
INSERT INTO leasehold_entity.lease_store VALUES ('cart', '', 'd39febdcc787a6dcc232e603c58d96e1', 'postgres://127.0.0.1:54871/postgres', 'postgres/7724850163094467936', false, 0);
INSERT INTO leasehold_entity.lease_store VALUES ('checkpoint', 'consumer', 'd39febdcc787a6dcc232e603c58d96e1', 'postgres://127.0.0.1:54871/postgres', 'postgres/7724850163094467936', false, 0);
INSERT INTO leasehold_entity.lease_store VALUES ('inbox', '', 'd39febdcc787a6dcc232e603c58d96e1', 'postgres://127.0.0.1:54871/postgres', 'postgres/7724850163094467936', false, 0);
INSERT INTO leasehold_entity.lease_store VALUES ('checkpoint', 'feeder', 'd39febdcc787a6dcc232e603c58d96e1', 'postgres://127.0.0.1:54871/postgres', 'postgres/7724850163094467936', false, 0);
INSERT INTO leasehold_entity.lease_store VALUES ('journal', '', 'd39febdcc787a6dcc232e603c58d96e1', 'postgres://127.0.0.1:54871/postgres', 'postgres/7724850163094467936', false, 0);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (1, 'inbox', 'dead', 2544, NULL, NULL, NULL, 'inbox', 'ada', 1, '{"Note":{"text":"refused","by":"web-1"}}', NULL, 1, '2020-01-01 22:04:38.59914+00', NULL, 1, 'not "here" ä');
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (5, 'inbox', 'blocked', 2922, NULL, NULL, NULL, 'inbox', 'ada', 1, '{"Note":{"text":"\"mïlk\"\\","by":"web-2"}}', NULL, 1, '2020-01-01 22:04:39.786664+00', '2020-01-01 00:00:00+00', 0, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (4, 'inbox', 'blocked', 2922, NULL, NULL, NULL, 'inbox', 'ada', 1, '{"Note":{"text":"refused","by":"web-2"}}', NULL, 1, '2020-01-01 22:04:39.757873+00', '2020-01-01 00:00:00+00', 1, 'not "here" ä');
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (6, 'inbox', 'blocked', 2922, NULL, NULL, NULL, 'checkpoint', 'feeder	left', 1, '{"Note":{"text":"left-2","by":"web-2"}}', NULL, 0, '2020-01-01 22:04:39.827108+00', '2020-01-01 00:00:00+00', 0, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (7, 'inbox', 'blocked', 2922, NULL, NULL, NULL, 'inbox', '{ö}''%', 1, '{"Note":{"text":"second","by":"web-2"}}', NULL, 1, '2020-01-01 22:04:39.842392+00', '2020-01-01 00:00:00+00', 0, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (8, 'inbox', 'due', 437, 'rings', NULL, NULL, 'inbox', 'due', 1, '{"Note":{"text":"rings","by":"web-2"}}', NULL, 1, '2020-01-01 22:04:39.853431+00', '2020-01-01 00:00:00+00', 0, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (9, 'inbox', 'later', 1050, 'waits', NULL, NULL, 'inbox', 'later', 1, '{"Note":{"text":"waits","by":"web-2"}}', NULL, 1, '2020-01-01 22:04:39.863065+00', '3000-01-01 00:00:00+00', 0, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (10, 'inbox', 'hanging', 620, 'hanging', 'work', 'f1833076d27c4739810f3b112b443800', 'inbox', 'hanging', 1, '{"text":"hanging","by":"web-2"}', NULL, 1, '2020-01-01 22:04:39.871032+00', '2020-01-01 00:00:00+00', 0, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (11, 'inbox', 'failing', 3918, 'failing', 'work', '74960da1f439545e252c810b7c8a5a80', 'inbox', 'failing', 1, '{"text":"failing","by":"web-2"}', NULL, 1, '2020-01-01 22:04:39.87789+00', '2020-01-01 00:00:00+00', 1, 'not now');
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (12, 'inbox', 'result', 2572, 'refused', NULL, 'b1445c5e5679476f6a9ade302f4fcb8d', 'inbox', 'result', 1, '{"Note":{"text":"refused","by":"web-2"}}', NULL, 1, '2020-01-01 22:04:39.892075+00', '2020-01-01 00:00:00+00', 1, 'not "here" ä');
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (13, 'inbox', 'blocked', 2922, NULL, NULL, NULL, NULL, NULL, NULL, '{"Note":{"text":"sql","by":"ops"}}', NULL, 0, '2020-01-01 22:04:41.197458+00', '2020-01-01 00:00:00+00', 0, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (14, 'inbox', '{ö}''%', 1117, NULL, NULL, NULL, NULL, NULL, NULL, '{"Note":{"text":"sql","by":"ops"}}', NULL, 0, '2020-01-01 22:04:41.283064+00', '2020-01-01 00:00:00+00', 0, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (18, 'journal', 'crashing-dead', 3525, '', NULL, NULL, 'journal', 'crashing-dead', 0, '"the alarm: its process has ended 4 times while its code ran, as by an abort, a stack overflow or a lack of memory"', NULL, 0, '2020-01-01 22:04:57.345158+00', NULL, 0, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (19, 'journal', 'crashing-timer', 3479, 'never', NULL, NULL, 'journal', 'crashing-timer', 1, '{"Add":["never",null]}', NULL, 1, '2020-01-01 22:05:07.205383+00', '2020-01-01 00:00:00+00', 0, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (20, 'journal', 'hanging', 620, 'late', 'announce', '2313a38a29fd1f14fe883f1544864ff4', 'journal', 'hanging', 1, '"late"', NULL, 1, '2020-01-01 22:05:18.927331+00', '2020-01-01 00:00:00+00', 0, NULL);
INSERT INTO leasehold_entity.owner VALUES ('checkpoint', 'consumer', 1798581877185, '28f0d96bfb30efa6f5eae995b5e1bc6a', 11, 0);
INSERT INTO leasehold_entity.owner VALUES ('cart', 'carts/shard/1', 1798581877039, '28f0d96bfb30efa6f5eae995b5e1bc6a', 7, 0);
INSERT INTO leasehold_entity.owner VALUES ('cart', 'carts/shard/0', 1798581877038, '28f0d96bfb30efa6f5eae995b5e1bc6a', 8, 0);
INSERT INTO leasehold_entity.owner VALUES ('inbox', 'inboxes/shard/0', 1798581879641, '8358c4b0391aafa8b8bc75b7ec394e12', 19, 0);
INSERT INTO leasehold_entity.owner VALUES ('inbox', 'inboxes/shard/1', 1798581879640, '8358c4b0391aafa8b8bc75b7ec394e12', 12, 0);
INSERT INTO leasehold_entity.owner VALUES ('checkpoint', 'feeder	rïght', 1798581878676, '0074c2d0c776fd1fc5c3009544f08b52', 13, 0);
INSERT INTO leasehold_entity.owner VALUES ('checkpoint', 'feeder	left', 1798581879813, '8358c4b0391aafa8b8bc75b7ec394e12', 10, 0);
INSERT INTO leasehold_entity.owner VALUES ('journal', 'journals/shard/0', 1798581918739, '5bea4d862c758a1c98821edefc68e1fa', 7, 4);
INSERT INTO leasehold_entity.owner VALUES ('journal', 'journals/shard/1', 1798581918744, '5bea4d862c758a1c98821edefc68e1fa', 2, 3);
INSERT INTO leasehold_entity.receipt VALUES ('1346c46fc365490e-000000000000', 'journal', 'crashing-alarm', 'null', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('order-1', 'cart', 'ada', E'1\040\011\011\040\012\012\012\012\015\040\040\015\011\015\011\012', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('a9b3ed99c71cacab-000000000000', 'cart', 'eve', '1', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('9cb1522994bf40c8-000000000000', 'cart', 'ada', '2', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('9cb1522994bf40c8-000000000001', 'cart', '{ö}''%', '1', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('9cb1522994bf40c8-000000000003', 'cart', 'due', 'null', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('9cb1522994bf40c8-000000000004', 'cart', 'later', 'null', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('bc4fe9cb022a69f5-000000000000', 'inbox', 'ada', 'null', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('1fde963d2c46750b-000000000000', 'inbox', 'ada', 'null', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('1fde963d2c46750b-000000000001', 'inbox', 'ada', 'null', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('1fde963d2c46750b-000000000002', 'inbox', '{ö}''%', 'null', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('1fde963d2c46750b-000000000003', 'inbox', 'due', 'null', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('1fde963d2c46750b-000000000004', 'inbox', 'later', 'null', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('1fde963d2c46750b-000000000005', 'inbox', 'hanging', 'null', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('1fde963d2c46750b-000000000006', 'inbox', 'failing', 'null', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('1fde963d2c46750b-000000000007', 'inbox', 'result', 'null', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('bfd82496432f5e50-0000000000', '', 'd9f6222b5', ';011;022;033;044;055;066', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('bfd82496432f5e50-0000000000', '', 'd9f6222b6', ';077;088', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('bfd82496432f5e50-000000000009', 'journal', 'ada', '1', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('bfd82496432f5e50-00000000000a', 'journal', '{ö}''%', 'null', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('bfd82496432f5e50-00000000000b', 'journal', 'ada', 'null', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('bfd82496432f5e50-00000000000c', 'journal', 'ada', 'null', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('bfd82496432f5e50-00000000000d', 'journal', 'ada', 'null', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('bfd82496432f5e50-000000000011', 'journal', 'erased', 'null', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('bfd82496432f5e50-00000000000e', 'journal', 'erased', '', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('bfd82496432f5e50-00000000000f', 'journal', 'erased', '', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('bfd82496432f5e50-000000000010', 'journal', 'erased', '', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('bfd82496432f5e50-000000000012', 'journal', 'erased', '1', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('b778015542081c34-000000000000', 'journal', 'crashing-timer', 'null', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('d0316871ad3db975-000000000000', 'journal', 'expired', '1', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('d0316871ad3db975-000000000001', 'journal', 'expired', '2', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('d0316871ad3db975-000000000002', 'journal', 'expired', '3', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('9524ba71652ab3ee-000000000000', 'journal', 'hanging', 'null', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('9524ba71652ab3ee-000000000001', 'journal', 'failing', 'null', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('alarm-621ca2f109567bc13c9a7cc86a39b44b', 'journal', 'failing', '"no \"ink\" ä"', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('eb51420ecc0dffed-000000000000', 'journal', 'crashing-dead', 'null', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.state VALUES ('cart', 'eve', 2, '{"items":["rice"]}');
INSERT INTO leasehold_entity.state VALUES ('cart', 'ada', 2, '{"items":["tea","\"mïlk\"\\"]}');
INSERT INTO leasehold_entity.state VALUES ('cart', '{ö}''%', 2, '{"items":["salt"]}');
INSERT INTO leasehold_entity.state VALUES ('checkpoint', 'consumer', 3, '2');
INSERT INTO leasehold_entity.state VALUES ('checkpoint', 'feeder	rïght', 3, '1');
INSERT INTO leasehold_entity.state VALUES ('inbox', 'fed', 1, '{"letters":[{"text":"left-1","from":"checkpoint feeder\tleft","by":"web-1","at":"web-1"},{"text":"rïght-1","from":"checkpoint feeder\trïght","by":"web-1","at":"web-1"}]}');
INSERT INTO leasehold_entity.state VALUES ('checkpoint', 'feeder	left', 3, '2');
INSERT INTO leasehold_entity.state VALUES ('journal', 'packed', 1, '{"texts":["n-1","n-2","n-3","n-4","n-5","n-6","n-7","n-8"]}');
INSERT INTO leasehold_entity.state VALUES ('journal', 'ada', 1, '{"texts":["\"mïlk\"\\","letter","rings","done","ding","dong"]}');
INSERT INTO leasehold_entity.state VALUES ('journal', 'erased', 1, '{"texts":["new"]}');
INSERT INTO leasehold_entity.state VALUES ('journal', 'expired', 1, '{"texts":["a","b","c"]}');
INSERT INTO leasehold_entity.suspect VALUES ('journal', 'alarm c0768d8036301b17e0be1b63fbdc4309', 4, 4, '2020-01-01 22:05:05.802529+00');
INSERT INTO leasehold_entity.suspect VALUES ('journal', '19', 4, 4, '2020-01-01 22:05:14.755901+00');
INSERT INTO leasehold_entity.task_run VALUES ('journal', 'web-3', '[[20,0,1498]]', '2020-01-01 22:05:20.469879+00');
SELECT pg_catalog.setval('leasehold.entry_created_seq', 239, true);
SELECT pg_catalog.setval('leasehold_entity.message_id_seq', 20, true);
ALTER TABLE ONLY leasehold.entry
    ADD CONSTRAINT entry_pkey PRIMARY KEY (collection, name, item);
ALTER TABLE ONLY leasehold.layout
    ADD CONSTRAINT layout_pkey PRIMARY KEY (one);
ALTER TABLE ONLY leasehold.mark
    ADD CONSTRAINT mark_pkey PRIMARY KEY (resource, lease);
ALTER TABLE ONLY leasehold.slot_mark
    ADD CONSTRAINT slot_mark_pkey PRIMARY KEY (schedule, slot);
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
REVOKE ALL ON FUNCTION leasehold.check_floor() FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.fenced(resource text, lease text, presented bigint) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.fenced_0_1_3(resource text, lease text, presented bigint) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.guard() FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.guard_0_1_3() FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.guard_table(guarded regclass, resource text, lease text) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.retire_marks(prefix text, lowest bigint, highest bigint) FROM PUBLIC;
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
