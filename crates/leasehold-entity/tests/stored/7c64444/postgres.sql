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
    SET lock_timeout TO '500ms'
    AS $$
DECLARE
  written bigint[] := '{}';
  moment timestamptz := clock_timestamp();
  ignored text;
  places tid[];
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
      WHERE o.kind = ANY (ARRAY[p.kind]) AND o.lease = p.lease AND p.sequence IS DISTINCT FROM p.previous AND CASE
        WHEN p.previous IS NULL THEN o.fence < p.fence OR o.fence = p.fence AND o.process = sender AND o.sequence < p.sequence
        ELSE o.fence = p.fence AND o.process = sender AND o.sequence = p.previous END
      RETURNING p.n)
    SELECT ARRAY(SELECT n FROM accepted) INTO written;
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
        INSERT INTO "leasehold_entity".state
          SELECT kinds[s.part], s.key, s.version, s.state::json
          FROM (SELECT unnest(s_part), unnest(s_key), unnest(s_version), unnest(s_state)) s(part, key, version, state)
          WHERE s.part = ANY (written) AND s.state IS NOT NULL
          ON CONFLICT (kind, key) DO UPDATE SET version = excluded.version, state = excluded.state;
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
      WHERE p.n <> ALL (written) AND p.sequence IS DISTINCT FROM p.previous
        AND o.kind = ANY (ARRAY[p.kind]) AND o.lease = p.lease AND o.process = sender AND o.sequence = p.sequence;
  END IF;
  RETURN QUERY SELECT p.n, o.fence, o.process, o.sequence
    FROM unnest(kinds, leases) WITH ORDINALITY p(kind, lease, n)
    LEFT JOIN LATERAL (SELECT * FROM "leasehold_entity".owner WHERE kind = p.kind AND lease = p.lease OFFSET 0) o ON true
    WHERE p.n <> ALL (written);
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
    SET lock_timeout TO '500ms'
    AS $$
DECLARE
  unwritten bigint[] := '{}';
  moment timestamptz := clock_timestamp();
  deleted bigint;
  ignored text;
  e record;
BEGIN
  FOR at_position, its_fence, its_process, its_sequence IN SELECT * FROM "leasehold_entity".commit_batch(
    sender, kinds, leases, fences, previous_numbers, numbers, s_part, s_key, s_version, s_state,
    a_part, a_key, a_slot, a_millis, a_failures, r_part, r_key, r_id, r_reply, r_millis)
  LOOP
    unwritten := unwritten || at_position;
    RETURN NEXT;
  END LOOP;
  LOCK "leasehold_entity".message IN ROW EXCLUSIVE MODE;
  -- Rows that somebody else has locked must not hold up all other keys.
  ignored := set_config('lock_timeout', '10ms', true);
  BEGIN
    -- The keys are compared because ids can return after a restore.
    IF updates IS NOT NULL THEN
      UPDATE "leasehold_entity".message t SET due_at = moment + u.millis * interval '1 ms', failures = u.failures, error = u.error,
          body = coalesce(u.body, t.body), version = coalesce(u.version, t.version), trace = coalesce(u.trace, t.trace),
          task = CASE WHEN u.body IS NULL THEN t.task END
        FROM json_to_recordset(updates::json)
          u(part bigint, key text, id bigint, millis bigint, failures bigint, error text, body text, version bigint, trace text)
        WHERE u.part <> ALL (unwritten) AND t.id = ANY (ARRAY[u.id]) AND t.key IS NOT DISTINCT FROM u.key;
    END IF;
    IF cardinality(h_part) > 0 THEN
      DELETE FROM "leasehold_entity".message t USING unnest(h_part, h_key, h_id) h(part, key, id)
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
        DELETE FROM "leasehold_entity".message WHERE id = ANY (ARRAY(
          SELECT id FROM "leasehold_entity".message WHERE kind = kinds[e.part] AND slot = e.slot AND key BETWEEN e.key AND e.key
            AND name IS NULL AND due_at IS NOT NULL ORDER BY key, id
        ) || ARRAY(SELECT id FROM "leasehold_entity".message WHERE kind = kinds[e.part] AND key = e.key AND due_at IS NULL));
        UPDATE "leasehold_entity".receipt SET reply = '', expires_at = least(expires_at, moment + e.millis * interval '1 ms')
          WHERE ctid = ANY (ARRAY(SELECT ctid FROM "leasehold_entity".receipt WHERE key BETWEEN e.key AND e.key ORDER BY key))
            AND kind IS NOT DISTINCT FROM kinds[e.part] AND call_id IS DISTINCT FROM e.id;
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
    RAISE SQLSTATE 'LH001' USING MESSAGE = 'another transaction has locked one of its messages, timers, tasks or receipts';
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
  IF pg_is_in_recovery() THEN
    RAISE read_only_sql_transaction USING MESSAGE = 'this server is a standby, and may lag';
  END IF;
  RETURN QUERY SELECT w.n, t.fence, ''::text, t.sequence
    FROM unnest(tables, kinds, keys) WITH ORDINALITY w(source, kind, key, n),
    LATERAL (SELECT * FROM "leasehold_entity".owner WHERE kind = w.kind AND lease = w.key OFFSET 0) t WHERE w.source = 'o';
  IF 's' = ANY (tables) THEN
    RETURN QUERY SELECT w.n, t.version, t.state::text, 0::bigint
      FROM unnest(tables, kinds, keys) WITH ORDINALITY w(source, kind, key, n),
      LATERAL (SELECT * FROM "leasehold_entity".state WHERE kind = w.kind AND key = w.key OFFSET 0) t WHERE w.source = 's';
  END IF;
  IF 'r' = ANY (tables) THEN
    RETURN QUERY SELECT w.n, 0::bigint, t.reply, 0::bigint
      FROM unnest(tables, kinds, keys, ids) WITH ORDINALITY w(source, kind, key, id, n),
      LATERAL (SELECT * FROM "leasehold_entity".receipt WHERE call_id = w.id AND kind = w.kind AND key = w.key OFFSET 0) t WHERE w.source = 'r';
  END IF;
  IF 'a' = ANY (tables) THEN
    RETURN QUERY SELECT w.n, t.failures, ''::text, (extract(epoch FROM now() - t.due_at) * 1000)::bigint
      FROM unnest(tables, kinds, keys) WITH ORDINALITY w(source, kind, key, n),
      LATERAL (SELECT * FROM "leasehold_entity".alarm WHERE kind = w.kind AND key BETWEEN w.key AND w.key ORDER BY key OFFSET 0) t
      WHERE w.source = 'a' AND t.due_at <= now();
  END IF;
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
  RETURN QUERY SELECT *, NULL::text, NULL::text, NULL::text, NULL::text, NULL::text, NULL::bigint, NULL::text, NULL::bigint, NULL::bigint
    FROM "leasehold_entity".read_batch(tables, kinds, keys, ids);
  RETURN QUERY SELECT p.n, t.id, t.body, (date_part('epoch', now() - t.due_at) * 1000)::bigint, t.name, t.task, t.task_id,
      t.sender_kind, t.sender_key, t.version, t.trace, t.hops, t.failures
    FROM unnest(p_position, p_slot) p(n, slot), LATERAL (
      SELECT *, sum(octet_length(body)) OVER earlier AS bytes, bool_and(failures = 0 OR due_at <= now()) OVER earlier AS is_due FROM (
        SELECT * FROM "leasehold_entity".message WHERE kind = kinds[p.n] AND slot = p.slot AND key BETWEEN keys[p.n] AND keys[p.n]
          AND name IS NULL AND due_at IS NOT NULL ORDER BY key, id LIMIT most_rows) page
      WINDOW earlier AS (ROWS UNBOUNDED PRECEDING)) t
    WHERE t.is_due AND t.bytes - octet_length(t.body) < most_bytes;
  RETURN QUERY SELECT p.n, t.id, t.body, (date_part('epoch', now() - t.due_at) * 1000)::bigint, t.name, t.task, t.task_id,
      t.sender_kind, t.sender_key, t.version, t.trace, t.hops, t.failures
    FROM unnest(p_position, p_tasks) p(n, tasks), LATERAL (VALUES (true, most_rows), (false, p.tasks)) sort(is_timer, most), LATERAL (
      SELECT *, sum(octet_length(body)) OVER (ROWS UNBOUNDED PRECEDING) AS bytes FROM (
        SELECT * FROM "leasehold_entity".message WHERE kind = kinds[p.n] AND (task IS NULL) = sort.is_timer AND key BETWEEN keys[p.n] AND keys[p.n]
          AND name IS NOT NULL AND id <> ALL (running) ORDER BY key, due_at LIMIT sort.most) page) t
    WHERE t.due_at <= now() AND t.bytes - octet_length(t.body) < most_bytes;
END $$;
CREATE FUNCTION leasehold_entity.send(kind text, key text, message json) RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE
  hash bytea := sha256(convert_to(key, 'UTF8'));
BEGIN
  IF NOT EXISTS (SELECT FROM "leasehold_entity".assignment a WHERE a.kind = send.kind) THEN
    RAISE invalid_parameter_value USING MESSAGE = format('this database has never had entities of the kind %L', kind);
  ELSIF coalesce(octet_length(key), 0) NOT BETWEEN 1 AND 200 THEN
    RAISE invalid_parameter_value USING MESSAGE = 'the key of an entity must have 1 to 200 bytes';
  ELSIF message IS NULL OR octet_length(message::text) > 262144 THEN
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
INSERT INTO leasehold.entry VALUES ('lease', 'carts/layout/2-sha256', '', '{"v":1,"fence":1798507651995,"predecessor":{"released":{"fence":1798507651995,"replica":"web-1"}},"spent":["e5848729b229e82f6f058dbc1a7fc814"],"note":1798507651995}', 4609100551303568232, DEFAULT, '2020-01-01 01:27:32.004945+00', NULL, '\x6c61796f7574', 5);
INSERT INTO leasehold.entry VALUES ('lease', 'carts/layout', '', '{"v":1,"fence":1798507651479,"predecessor":{"released":{"fence":1798507651479,"replica":"web-1"}},"spent":["c68aafd56714888fa374ac2262647fda"]}', 7815413310045786160, DEFAULT, '2020-01-01 01:27:32.011309+00', NULL, NULL, 4);
INSERT INTO leasehold.entry VALUES ('lease', 'consumer', '', '{"v":1,"fence":1798507653868,"predecessor":{"released":{"fence":1798507653868,"replica":"web-2"}},"spent":["e9e529522e4cac91425d9f84723a9330","990fe40e1b404e0716d5520ce7eabc24"]}', -620995480056153244, DEFAULT, '2020-01-01 01:27:33.897186+00', NULL, NULL, 14);
INSERT INTO leasehold.entry VALUES ('lease', 'carts/shard/0', '', '{"v":1,"fence":1798507653732,"predecessor":{"released":{"fence":1798507653732,"replica":"web-2"}},"spent":["c78220744b76e85938450c27431fd3d5","a056866514ebb7101c8a6afa412a60fb"]}', -1725170789050216090, DEFAULT, '2020-01-01 01:27:33.942924+00', NULL, NULL, 10);
INSERT INTO leasehold.entry VALUES ('lease', 'carts/shard/1', '', '{"v":1,"fence":1798507653733,"predecessor":{"released":{"fence":1798507653733,"replica":"web-2"}},"spent":["739cce5b60ef99b8487f316a14a34da4","b28047e3fed76999df73246fc5df1a05"]}', 6172243316065538488, DEFAULT, '2020-01-01 01:27:33.962065+00', NULL, NULL, 11);
INSERT INTO leasehold.entry VALUES ('lease', 'inboxes/layout/2-sha256', '', '{"v":1,"fence":1798507654711,"predecessor":{"released":{"fence":1798507654711,"replica":"web-1"}},"spent":["0449e531f7cd1a9ed4a07b52433f26a2"],"note":1798507654711}', 1507281433679242851, DEFAULT, '2020-01-01 01:27:34.722592+00', NULL, '\x6c61796f7574', 28);
INSERT INTO leasehold.entry VALUES ('lease', 'inboxes/layout', '', '{"v":1,"fence":1798507654199,"predecessor":{"released":{"fence":1798507654199,"replica":"web-1"}},"spent":["0fad56540f5c539eac20b8de49d094cc"]}', -1879161090131462095, DEFAULT, '2020-01-01 01:27:34.733348+00', NULL, NULL, 27);
INSERT INTO leasehold.entry VALUES ('candidate', 'leasehold/store-id', '18e479cb4fd14770591bf6d0cac0c9fa', '{"replica":"store","priority":0}', 2343242233220416420, DEFAULT, '2020-01-01 01:27:35.847384+00', NULL, NULL, 9);
INSERT INTO leasehold.entry VALUES ('lease', 'feeder', '', '{"v":1,"fence":1798507656389,"predecessor":{"released":{"fence":1798507656389,"replica":"web-2"}},"spent":["9a50dd9d76970224fb710802399ecaa6","0677ac835358b639bb36b50e9d838797"]}', 6914101808542936811, DEFAULT, '2020-01-01 01:27:36.42702+00', NULL, NULL, 37);
INSERT INTO leasehold.entry VALUES ('candidate', 'inboxes/members', '1dfcc04a7c50a2d50b8e9a731bffe444', '{"replica":"web-2","priority":-2147483648}', 115593434427715101, DEFAULT, '2020-01-01 01:27:35.96508+00', NULL, NULL, 44);
INSERT INTO leasehold.entry VALUES ('lease', 'inboxes/shard/1', '', '{"v":1,"fence":1798507656227,"predecessor":{"released":{"fence":1798507656227,"replica":"web-2"}},"spent":["8d07718c393ef98ceda480ad5b2f4c7f","5186c5e7c30d950e319b0e1cf2be22f8"]}', -678162694120733271, DEFAULT, '2020-01-01 01:27:36.652892+00', NULL, NULL, 33);
INSERT INTO leasehold.entry VALUES ('lease', 'inboxes/shard/0', '', '{"v":1,"fence":1798507656226,"predecessor":{"released":{"fence":1798507656226,"replica":"web-2"}},"spent":["dd745a2731f38da6bd076c009c57b539","f619738d55a4960de8e00a4005012c49"]}', -7348930684572347241, DEFAULT, '2020-01-01 01:27:37.652722+00', NULL, NULL, 34);
INSERT INTO leasehold.layout VALUES (true, 2);
INSERT INTO leasehold_entity.alarm VALUES ('cart', 'due', 437, '2020-01-01 00:00:00+00', 0);
INSERT INTO leasehold_entity.alarm VALUES ('cart', 'later', 1050, '3000-01-01 00:00:00+00', 0);
INSERT INTO leasehold_entity.assignment VALUES ('cart', 'carts', 2);
INSERT INTO leasehold_entity.assignment VALUES ('inbox', 'inboxes', 2);
INSERT INTO leasehold_entity.layout VALUES (1, 'da252386-18ba-49f9-a5dc-0a9cd21219ea');
INSERT INTO leasehold_entity.lease_store VALUES ('cart', '', '18e479cb4fd14770591bf6d0cac0c9fa', 'postgres://127.0.0.1:42539/postgres', 'postgres/7724530463865275747', false, 0);
INSERT INTO leasehold_entity.lease_store VALUES ('checkpoint', 'consumer', '18e479cb4fd14770591bf6d0cac0c9fa', 'postgres://127.0.0.1:42539/postgres', 'postgres/7724530463865275747', false, 0);
INSERT INTO leasehold_entity.lease_store VALUES ('inbox', '', '18e479cb4fd14770591bf6d0cac0c9fa', 'postgres://127.0.0.1:42539/postgres', 'postgres/7724530463865275747', false, 0);
INSERT INTO leasehold_entity.lease_store VALUES ('checkpoint', 'feeder', '18e479cb4fd14770591bf6d0cac0c9fa', 'postgres://127.0.0.1:42539/postgres', 'postgres/7724530463865275747', false, 0);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (1, 'inbox', 'dead', 2544, NULL, NULL, NULL, 'inbox', 'ada', 1, '{"Note":{"text":"refused","by":"web-1"}}', NULL, 1, '2020-01-01 01:27:35.221168+00', NULL, 1, 'not "here" ä');
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (5, 'inbox', 'blocked', 2922, NULL, NULL, NULL, 'inbox', 'ada', 1, '{"Note":{"text":"\"mïlk\"\\","by":"web-2"}}', NULL, 1, '2020-01-01 01:27:36.353491+00', '2020-01-01 00:00:00+00', 0, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (6, 'inbox', 'blocked', 2922, NULL, NULL, NULL, 'checkpoint', 'feeder	left', 1, '{"Note":{"text":"left-2","by":"web-2"}}', NULL, 0, '2020-01-01 01:27:36.4112+00', '2020-01-01 00:00:00+00', 0, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (7, 'inbox', 'blocked', 2922, NULL, NULL, NULL, 'inbox', '{ö}''%', 1, '{"Note":{"text":"second","by":"web-2"}}', NULL, 1, '2020-01-01 01:27:36.437386+00', '2020-01-01 00:00:00+00', 0, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (8, 'inbox', 'due', 437, 'rings', NULL, NULL, 'inbox', 'due', 1, '{"Note":{"text":"rings","by":"web-2"}}', NULL, 1, '2020-01-01 01:27:36.449651+00', '2020-01-01 00:00:00+00', 0, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (9, 'inbox', 'later', 1050, 'waits', NULL, NULL, 'inbox', 'later', 1, '{"Note":{"text":"waits","by":"web-2"}}', NULL, 1, '2020-01-01 01:27:36.473827+00', '3000-01-01 00:00:00+00', 0, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (10, 'inbox', 'hanging', 620, 'hanging', 'work', '8fe53f607b7cd023f49137f602c9563b', 'inbox', 'hanging', 1, '{"text":"hanging","by":"web-2"}', NULL, 1, '2020-01-01 01:27:36.488565+00', '2020-01-01 00:00:00+00', 0, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (11, 'inbox', 'failing', 3918, 'failing', 'work', '38dfacc604ed35b09a581cfd4a8c026e', 'inbox', 'failing', 1, '{"text":"failing","by":"web-2"}', NULL, 1, '2020-01-01 01:27:36.50892+00', '2020-01-01 00:00:00+00', 1, 'not now');
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (4, 'inbox', 'blocked', 2922, NULL, NULL, NULL, 'inbox', 'ada', 1, '{"Note":{"text":"refused","by":"web-2"}}', NULL, 1, '2020-01-01 01:27:36.326479+00', '2020-01-01 00:00:00+00', 2, 'not "here" ä');
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (12, 'inbox', 'result', 2572, 'refused', NULL, '327770b51579589a745919cce1c46f4f', 'inbox', 'result', 1, '{"Note":{"text":"refused","by":"web-2"}}', NULL, 1, '2020-01-01 01:27:36.524062+00', '2020-01-01 00:00:00+00', 2, 'not "here" ä');
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (13, 'inbox', 'blocked', 2922, NULL, NULL, NULL, NULL, NULL, NULL, '{"Note":{"text":"sql","by":"ops"}}', NULL, 0, '2020-01-01 01:27:37.740805+00', '2020-01-01 00:00:00+00', 0, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (14, 'inbox', '{ö}''%', 1117, NULL, NULL, NULL, NULL, NULL, NULL, '{"Note":{"text":"sql","by":"ops"}}', NULL, 0, '2020-01-01 01:27:37.77224+00', '2020-01-01 00:00:00+00', 0, NULL);
INSERT INTO leasehold_entity.owner VALUES ('cart', 'carts/shard/0', 1798507653732, '836e957f4cf38a23fee0023e0bde88e5', 8);
INSERT INTO leasehold_entity.owner VALUES ('inbox', 'inboxes/shard/0', 1798507656226, '0bb999428c2753407a6ab587e81f5c4b', 21);
INSERT INTO leasehold_entity.owner VALUES ('checkpoint', 'consumer', 1798507653868, '836e957f4cf38a23fee0023e0bde88e5', 11);
INSERT INTO leasehold_entity.owner VALUES ('cart', 'carts/shard/1', 1798507653733, '836e957f4cf38a23fee0023e0bde88e5', 7);
INSERT INTO leasehold_entity.owner VALUES ('checkpoint', 'feeder	left', 1798507656389, '0bb999428c2753407a6ab587e81f5c4b', 10);
INSERT INTO leasehold_entity.owner VALUES ('checkpoint', 'feeder	rïght', 1798507655337, 'e8ac8e131aa1a4f134fdb661560dec88', 13);
INSERT INTO leasehold_entity.owner VALUES ('inbox', 'inboxes/shard/1', 1798507656227, '0bb999428c2753407a6ab587e81f5c4b', 12);
INSERT INTO leasehold_entity.receipt VALUES ('order-1', 'cart', 'ada', E'1\040\011\011\040\012\012\012\012\015\040\040\015\011\015\011\012', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('35e15a4c6ad9f137-000000000000', 'cart', 'eve', '1', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('aa6e4887e3d80aa7-000000000000', 'cart', 'ada', '2', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('aa6e4887e3d80aa7-000000000001', 'cart', '{ö}''%', '1', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('aa6e4887e3d80aa7-000000000003', 'cart', 'due', 'null', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('aa6e4887e3d80aa7-000000000004', 'cart', 'later', 'null', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('00d1cbf8751822cf-000000000000', 'inbox', 'ada', 'null', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('cb00b9c56b66f110-000000000000', 'inbox', 'ada', 'null', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('cb00b9c56b66f110-000000000001', 'inbox', 'ada', 'null', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('cb00b9c56b66f110-000000000002', 'inbox', '{ö}''%', 'null', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('cb00b9c56b66f110-000000000003', 'inbox', 'due', 'null', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('cb00b9c56b66f110-000000000004', 'inbox', 'later', 'null', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('cb00b9c56b66f110-000000000005', 'inbox', 'hanging', 'null', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('cb00b9c56b66f110-000000000006', 'inbox', 'failing', 'null', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('cb00b9c56b66f110-000000000007', 'inbox', 'result', 'null', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.state VALUES ('cart', 'eve', 2, '{"items":["rice"]}');
INSERT INTO leasehold_entity.state VALUES ('cart', 'ada', 2, '{"items":["tea","\"mïlk\"\\"]}');
INSERT INTO leasehold_entity.state VALUES ('cart', '{ö}''%', 2, '{"items":["salt"]}');
INSERT INTO leasehold_entity.state VALUES ('checkpoint', 'consumer', 3, '2');
INSERT INTO leasehold_entity.state VALUES ('checkpoint', 'feeder	rïght', 3, '1');
INSERT INTO leasehold_entity.state VALUES ('inbox', 'fed', 1, '{"letters":[{"text":"left-1","from":"checkpoint feeder\tleft","by":"web-1","at":"web-1"},{"text":"rïght-1","from":"checkpoint feeder\trïght","by":"web-1","at":"web-1"}]}');
INSERT INTO leasehold_entity.state VALUES ('checkpoint', 'feeder	left', 3, '2');
SELECT pg_catalog.setval('leasehold.entry_created_seq', 46, true);
SELECT pg_catalog.setval('leasehold_entity.message_id_seq', 14, true);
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
ALTER TABLE ONLY leasehold_entity.lease_store
    ADD CONSTRAINT lease_store_pkey PRIMARY KEY (kind, lease);
ALTER TABLE ONLY leasehold_entity.message
    ADD CONSTRAINT message_pkey PRIMARY KEY (id);
ALTER TABLE ONLY leasehold_entity.owner
    ADD CONSTRAINT owner_pkey PRIMARY KEY (kind, lease);
ALTER TABLE ONLY leasehold_entity.receipt
    ADD CONSTRAINT receipt_pkey PRIMARY KEY (call_id, kind, key);
ALTER TABLE ONLY leasehold_entity.state
    ADD CONSTRAINT state_pkey PRIMARY KEY (kind, key);
CREATE INDEX slot_mark_expires_at ON leasehold.slot_mark USING btree (expires_at);
CREATE INDEX alarm_kind_due_at_idx ON leasehold_entity.alarm USING btree (kind, due_at);
CREATE INDEX lease_store_id_idx ON leasehold_entity.lease_store USING btree (id) WHERE is_contested;
CREATE INDEX message_dead ON leasehold_entity.message USING btree (kind, key) WHERE (due_at IS NULL);
CREATE INDEX message_due ON leasehold_entity.message USING btree (kind, ((task IS NULL)), due_at) WHERE (name IS NOT NULL);
CREATE INDEX message_due_of_key ON leasehold_entity.message USING btree (kind, ((task IS NULL)), key, due_at) WHERE (name IS NOT NULL);
CREATE INDEX message_mailbox ON leasehold_entity.message USING btree (kind, slot, key, id) WHERE ((name IS NULL) AND (due_at IS NOT NULL));
CREATE UNIQUE INDEX message_name ON leasehold_entity.message USING btree (kind, key, name) WHERE (name IS NOT NULL);
CREATE INDEX receipt_expires_at_idx ON leasehold_entity.receipt USING btree (expires_at);
CREATE INDEX receipt_key ON leasehold_entity.receipt USING btree (key);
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
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE leasehold_entity.lease_store TO app;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE leasehold_entity.message TO app;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE leasehold_entity.owner TO app;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE leasehold_entity.receipt TO app;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE leasehold_entity.state TO app;
