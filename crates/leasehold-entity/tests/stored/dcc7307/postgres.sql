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
    SET lock_timeout TO '5s'
    AS $$
DECLARE
  written bigint[] := '{}';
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
    IF 'checkpoint' = ANY (kinds) THEN
      INSERT INTO "leasehold_entity".owner (kind, lease)
        SELECT p.kind, p.lease FROM unnest(kinds, leases, previous_numbers) p(kind, lease, previous)
        WHERE p.kind = 'checkpoint' AND p.previous IS NULL ON CONFLICT DO NOTHING;
    END IF;
    -- The row lock orders a claim and a commit of the former owner: that commit is either refused, or seen by all later reads.
    WITH accepted AS (
      UPDATE "leasehold_entity".owner o SET fence = p.fence, process = sender, sequence = p.sequence
      FROM unnest(kinds, leases, fences, previous_numbers, numbers) WITH ORDINALITY p(kind, lease, fence, previous, sequence, n)
      WHERE o.kind = p.kind AND o.lease = p.lease AND p.sequence IS DISTINCT FROM p.previous AND CASE
        WHEN p.previous IS NULL THEN o.fence < p.fence OR o.fence = p.fence AND o.process = sender AND o.sequence < p.sequence
        ELSE o.fence = p.fence AND o.process = sender AND o.sequence = p.previous END
      RETURNING p.n)
    SELECT ARRAY(SELECT n FROM accepted) INTO written;
    LOCK "leasehold_entity".state, "leasehold_entity".alarm, "leasehold_entity".receipt IN ROW EXCLUSIVE MODE;
    -- A row that somebody else has locked must not hold up all other keys.
    ignored := set_config('lock_timeout', '50ms', true);
    BEGIN
      IF cardinality(s_part) > 0 THEN
        INSERT INTO "leasehold_entity".state
          SELECT kinds[s.part], s.key, s.version, s.state::json
          FROM unnest(s_part, s_key, s_version, s_state) s(part, key, version, state)
          WHERE s.part = ANY (written) AND s.state IS NOT NULL
          ON CONFLICT (kind, key) DO UPDATE SET version = excluded.version, state = excluded.state;
      END IF;
      IF array_position(s_version, NULL) IS NOT NULL THEN
        DELETE FROM "leasehold_entity".state t USING unnest(s_part, s_key, s_version) s(part, key, version)
          WHERE s.part = ANY (written) AND s.version IS NULL AND t.kind = kinds[s.part] AND t.key = s.key;
      END IF;
      IF cardinality(a_part) > 0 THEN
        INSERT INTO "leasehold_entity".alarm
          SELECT kinds[a.part], a.key, a.slot, moment + a.millis * interval '1 ms', a.failures
          FROM unnest(a_part, a_key, a_slot, a_millis, a_failures) a(part, key, slot, millis, failures)
          WHERE a.part = ANY (written) AND a.millis IS NOT NULL
          ON CONFLICT (kind, key) DO UPDATE SET due_at = excluded.due_at, failures = excluded.failures;
        DELETE FROM "leasehold_entity".alarm t USING unnest(a_part, a_key, a_millis) a(part, key, millis)
          WHERE a.part = ANY (written) AND a.millis IS NULL AND t.kind = kinds[a.part] AND t.key = a.key;
      END IF;
      IF cardinality(r_part) > 0 THEN
        INSERT INTO "leasehold_entity".receipt
          SELECT r.id, kinds[r.part], r.key, r.reply, moment + r.millis * interval '1 ms'
          FROM unnest(r_part, r_key, r_id, r_reply, r_millis) r(part, key, id, reply, millis)
          WHERE r.part = ANY (written);
      END IF;
    EXCEPTION WHEN lock_not_available THEN
      -- It may also have been the lock for extending a table.
      BEGIN
        PERFORM FROM unnest(s_part, s_key) s(part, key)
          JOIN "leasehold_entity".state t ON t.kind = kinds[s.part] AND t.key = s.key FOR UPDATE OF t NOWAIT;
        PERFORM FROM unnest(a_part, a_key) a(part, key)
          JOIN "leasehold_entity".alarm t ON t.kind = kinds[a.part] AND t.key = a.key FOR UPDATE OF t NOWAIT;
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
      WHERE p.n <> ALL (written) AND p.sequence IS DISTINCT FROM p.previous
        AND o.kind = p.kind AND o.lease = p.lease AND o.process = sender AND o.sequence = p.sequence;
  END IF;
  RETURN QUERY SELECT p.n, o.fence, o.process, o.sequence
    FROM unnest(kinds, leases) WITH ORDINALITY p(kind, lease, n)
    LEFT JOIN "leasehold_entity".owner o ON o.kind = p.kind AND o.lease = p.lease
    WHERE p.n <> ALL (written);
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
CREATE FUNCTION leasehold_entity.read_batch(tables text[], kinds text[], keys text[], ids text[]) RETURNS TABLE(at_position bigint, first_number bigint, its_json text, second_number bigint)
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    AS $$
BEGIN
  IF pg_is_in_recovery() THEN
    RAISE read_only_sql_transaction USING MESSAGE = 'this server is a standby, and may lag';
  END IF;
  RETURN QUERY SELECT w.n, t.fence, ''::text, t.sequence
    FROM unnest(tables, kinds, keys) WITH ORDINALITY w(source, kind, key, n)
    JOIN "leasehold_entity".owner t ON t.kind = w.kind AND t.lease = w.key WHERE w.source = 'o';
  IF 's' = ANY (tables) THEN
    RETURN QUERY SELECT w.n, t.version, t.state::text, 0::bigint
      FROM unnest(tables, kinds, keys) WITH ORDINALITY w(source, kind, key, n)
      JOIN "leasehold_entity".state t ON t.kind = w.kind AND t.key = w.key WHERE w.source = 's';
  END IF;
  IF 'r' = ANY (tables) THEN
    RETURN QUERY SELECT w.n, 0::bigint, t.reply, 0::bigint
      FROM unnest(tables, kinds, keys, ids) WITH ORDINALITY w(source, kind, key, id, n)
      JOIN "leasehold_entity".receipt t ON t.call_id = w.id AND t.kind = w.kind AND t.key = w.key WHERE w.source = 'r';
  END IF;
  IF 'a' = ANY (tables) THEN
    -- `OFFSET 0` keeps the planner from searching all due alarms for each key.
    RETURN QUERY SELECT w.n, t.failures, ''::text, (extract(epoch FROM now() - t.due_at) * 1000)::bigint
      FROM unnest(tables, kinds, keys) WITH ORDINALITY w(source, kind, key, n),
      LATERAL (SELECT * FROM "leasehold_entity".alarm a WHERE a.kind = w.kind AND a.key = w.key OFFSET 0) t
      WHERE w.source = 'a' AND t.due_at <= now();
  END IF;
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
  deleted bigint;
BEGIN
  DELETE FROM "leasehold_entity".receipt WHERE ctid = ANY (ARRAY(
    SELECT ctid FROM "leasehold_entity".receipt WHERE expires_at < now() ORDER BY expires_at LIMIT most FOR UPDATE SKIP LOCKED));
  GET DIAGNOSTICS deleted = ROW_COUNT;
  RETURN deleted;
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
CREATE TABLE leasehold_entity.layout (
    version bigint NOT NULL,
    id text NOT NULL
);
CREATE TABLE leasehold_entity.owner (
    kind text NOT NULL COLLATE pg_catalog."C",
    lease text NOT NULL COLLATE pg_catalog."C",
    fence bigint DEFAULT 0 NOT NULL,
    process text DEFAULT ''::text NOT NULL COLLATE pg_catalog."C",
    sequence bigint DEFAULT 0 NOT NULL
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
INSERT INTO leasehold.entry VALUES ('lease', 'carts/layout/2-sha256', '', '{"v":1,"fence":1798315911133,"predecessor":{"released":{"fence":1798315911133,"replica":"web-1"}},"spent":["2cb39c0a9c2b408a82f5561c481f23d8"],"note":1798315911133}', 5340013975238823935, DEFAULT, '2020-01-01 20:11:51.135546+00', NULL, '\x6c61796f7574', 4);
INSERT INTO leasehold.entry VALUES ('lease', 'carts/layout', '', '{"v":1,"fence":1798315910622,"predecessor":{"released":{"fence":1798315910622,"replica":"web-1"}},"spent":["5cdac941b508dab588e90317147d0b54"]}', 3196253896282386074, DEFAULT, '2020-01-01 20:11:51.136703+00', NULL, NULL, 3);
INSERT INTO leasehold.entry VALUES ('lease', 'consumer', '', '{"v":1,"fence":1798315912446,"predecessor":{"released":{"fence":1798315912446,"replica":"web-2"}},"spent":["1324d6e647822ccf5f622024e4af04f7","23bf9dda5810faca3cc660bc8f73fe87"]}', 6780475505988838189, DEFAULT, '2020-01-01 20:11:52.453461+00', NULL, NULL, 12);
INSERT INTO leasehold.entry VALUES ('lease', 'carts/shard/0', '', '{"v":1,"fence":1798315912376,"predecessor":{"released":{"fence":1798315912376,"replica":"web-2"}},"spent":["50745b59630f36faaef630a9dccb9f5e","a52da8d50028ebbb912571dd683b7621"]}', 7996931794988332591, DEFAULT, '2020-01-01 20:11:52.464178+00', NULL, NULL, 9);
INSERT INTO leasehold.entry VALUES ('lease', 'carts/shard/1', '', '{"v":1,"fence":1798315912378,"predecessor":{"released":{"fence":1798315912378,"replica":"web-2"}},"spent":["40b287b6b21b2808911445d3fb6cc96b","beda7989644ccccc06c8941071f3a9e6"]}', 2663319091240315540, DEFAULT, '2020-01-01 20:11:52.475716+00', NULL, NULL, 8);
INSERT INTO leasehold.entry VALUES ('candidate', 'carts/members', '327ebb77db78e17b87426eb7aef04dae', '{"replica":"web-2","priority":-2147483648}', 2723279101188052363, DEFAULT, '2020-01-01 20:11:52.121568+00', NULL, NULL, 17);
INSERT INTO leasehold.layout VALUES (true, 2);
INSERT INTO leasehold_entity.alarm VALUES ('cart', 'due', 437, '2020-01-01 00:00:00+00', 0);
INSERT INTO leasehold_entity.alarm VALUES ('cart', 'later', 1050, '3000-01-01 00:00:00+00', 0);
INSERT INTO leasehold_entity.assignment VALUES ('cart', 'carts', 2);
INSERT INTO leasehold_entity.layout VALUES (1, 'f3017dae-e050-4594-b2b3-427823c8286a');
INSERT INTO leasehold_entity.owner VALUES ('cart', 'carts/shard/0', 1798315912376, 'cc6358c035aa4adb1fd6213f8bce62e2', 8);
INSERT INTO leasehold_entity.owner VALUES ('checkpoint', 'consumer', 1798315912446, 'cc6358c035aa4adb1fd6213f8bce62e2', 11);
INSERT INTO leasehold_entity.owner VALUES ('cart', 'carts/shard/1', 1798315912378, 'cc6358c035aa4adb1fd6213f8bce62e2', 7);
INSERT INTO leasehold_entity.receipt VALUES ('order-1', 'cart', 'ada', '1', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('3d5a7fe946f2d187-000000000000', 'cart', 'eve', '1', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('f88264fea4cd9451-000000000000', 'cart', 'ada', '2', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('f88264fea4cd9451-000000000001', 'cart', '{ö}''%', '1', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('f88264fea4cd9451-000000000003', 'cart', 'due', 'null', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('f88264fea4cd9451-000000000004', 'cart', 'later', 'null', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.state VALUES ('cart', 'eve', 2, '{"items":["rice"]}');
INSERT INTO leasehold_entity.state VALUES ('cart', 'ada', 2, '{"items":["tea","\"mïlk\"\\"]}');
INSERT INTO leasehold_entity.state VALUES ('cart', '{ö}''%', 2, '{"items":["salt"]}');
INSERT INTO leasehold_entity.state VALUES ('checkpoint', 'consumer', 3, '2');
SELECT pg_catalog.setval('leasehold.entry_created_seq', 19, true);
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
ALTER TABLE ONLY leasehold_entity.owner
    ADD CONSTRAINT owner_pkey PRIMARY KEY (kind, lease);
ALTER TABLE ONLY leasehold_entity.receipt
    ADD CONSTRAINT receipt_pkey PRIMARY KEY (call_id, kind, key);
ALTER TABLE ONLY leasehold_entity.state
    ADD CONSTRAINT state_pkey PRIMARY KEY (kind, key);
CREATE INDEX slot_mark_expires_at ON leasehold.slot_mark USING btree (expires_at);
CREATE INDEX alarm_kind_due_at_idx ON leasehold_entity.alarm USING btree (kind, due_at);
CREATE INDEX receipt_expires_at_idx ON leasehold_entity.receipt USING btree (expires_at);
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
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE leasehold_entity.layout TO app;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE leasehold_entity.owner TO app;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE leasehold_entity.receipt TO app;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE leasehold_entity.state TO app;
