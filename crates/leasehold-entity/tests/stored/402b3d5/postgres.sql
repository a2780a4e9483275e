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
  revision CONSTANT int := 2;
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
    SET enable_incremental_sort TO 'off'
    AS $$
BEGIN
  RETURN QUERY SELECT * FROM "leasehold_entity".commit_batch(
    sender => sender, kinds => kinds, leases => leases, fences => fences, previous_numbers => previous_numbers, numbers => numbers,
    s_part => s_part, s_key => s_key, s_version => s_version, s_state => s_state,
    a_part => a_part, a_key => a_key, a_slot => a_slot, a_millis => a_millis, a_failures => a_failures,
    r_part => r_part, r_key => r_key, r_id => r_id, r_reply => r_reply, r_millis => r_millis,
    p_id => '{}', p_replies => '{}');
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
      IF pass = 2 AND cardinality(p_id) > 0 THEN
        RAISE SQLSTATE 'LH002' USING MESSAGE = 'a shard has changed its owner, so the batch is to be sent again without packs';
      END IF;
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
      -- Several commits can have packs with one id, so each gets a key of its own.
      FOR n IN 1..cardinality(p_id) LOOP
        INSERT INTO "leasehold_entity".receipt VALUES (p_id[n], '', left(sender, 8) || numbers[written[1]], p_replies[n], moment + interval '5 min');
      END LOOP;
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
CREATE FUNCTION leasehold_entity.commit_messages(sender text, kinds text[], leases text[], fences bigint[], previous_numbers bigint[], numbers bigint[], s_part bigint[], s_key text[], s_version bigint[], s_state text[], a_part bigint[], a_key text[], a_slot bigint[], a_millis bigint[], a_failures bigint[], r_part bigint[], r_key text[], r_id text[], r_reply text[], r_millis bigint[], h_part bigint[], h_key text[], h_id bigint[], m_part bigint[], m_sender text[], m_trace text[], m_hops bigint[], m_kind text[], m_key text[], m_slot bigint[], m_name text[], m_task text[], m_task_id text[], m_version bigint[], m_body text[], m_is_time boolean[], m_millis bigint[], updates text, erasures text, cancellations text) RETURNS TABLE(at_position bigint, its_fence bigint, its_process text, its_sequence bigint)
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
  RETURN QUERY SELECT * FROM "leasehold_entity".commit_messages(
    sender => sender, kinds => kinds, leases => leases, fences => fences, previous_numbers => previous_numbers, numbers => numbers,
    s_part => s_part, s_key => s_key, s_version => s_version, s_state => s_state,
    a_part => a_part, a_key => a_key, a_slot => a_slot, a_millis => a_millis, a_failures => a_failures,
    r_part => r_part, r_key => r_key, r_id => r_id, r_reply => r_reply, r_millis => r_millis,
    h_part => h_part, h_key => h_key, h_id => h_id,
    m_part => m_part, m_sender => m_sender, m_trace => m_trace, m_hops => m_hops, m_kind => m_kind, m_key => m_key,
    m_slot => m_slot,
    m_name => m_name, m_task => m_task, m_task_id => m_task_id, m_version => m_version, m_body => m_body,
    m_is_time => m_is_time, m_millis => m_millis,
    updates => updates, erasures => erasures, cancellations => cancellations,
    p_id => '{}', p_replies => '{}');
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
  is_timer boolean;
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
CREATE FUNCTION leasehold_entity.read_batch(tables text[], kinds text[], keys text[], ids text[]) RETURNS TABLE(at_position bigint, first_number bigint, its_json text, second_number bigint)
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
  RETURN QUERY SELECT * FROM "leasehold_entity".read_batch(tables, kinds, keys, ids, allowances => NULL);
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
      LATERAL (
        (SELECT reply FROM "leasehold_entity".receipt WHERE call_id = ANY (ARRAY[w.id]) AND kind = w.kind AND key = w.key ORDER BY call_id)
        UNION ALL
        -- The reply in a pack, whose format `tables.sql` describes. Only an id that begins with a DEL can be in one.
        SELECT split_part(split_part(reply, ';' || right(w.id, 2), 2), ';', 1) FROM "leasehold_entity".receipt
          WHERE starts_with(w.id, chr(127)) AND call_id = left(w.id, -2) AND kind = '' AND strpos(reply, ';' || right(w.id, 2)) > 0
        LIMIT 1) t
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
CREATE FUNCTION leasehold_entity.read_messages(tables text[], kinds text[], keys text[], ids text[], p_position bigint[], p_slot bigint[], p_tasks bigint[], running bigint[], most_rows bigint, most_bytes bigint) RETURNS TABLE(at_position bigint, first_number bigint, its_json text, second_number bigint, its_name text, its_task text, its_task_id text, its_sender_kind text, its_sender_key text, its_version bigint, its_trace text, its_hops bigint, its_failures bigint)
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
  -- Each page gets one limit, for tasks of any type.
  RETURN QUERY SELECT r.at_position, r.first_number, r.its_json, r.second_number, r.its_name, r.its_task,
    r.its_task_id, r.its_sender_kind, r.its_sender_key, r.its_version, r.its_trace, r.its_hops, r.its_failures
  FROM "leasehold_entity".read_due_messages(
    tables => tables, kinds => kinds, keys => keys, ids => ids, allowances => NULL, p_position => p_position, p_slot => p_slot,
    t_position => p_position, t_task => array_fill(''::text, ARRAY[cardinality(p_position)]), t_most => p_tasks,
    running => running, most_rows => most_rows, most_bytes => most_bytes) r;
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
INSERT INTO leasehold.entry VALUES ('lease', 'carts/layout/2-sha256', '', '{"v":1,"fence":1799170894722,"predecessor":{"released":{"fence":1799170894722,"replica":"web-1"}},"spent":["58adf209a6255c523a076436216bcca0"],"note":1799170894722}', 2864504907094316601, DEFAULT, '2020-01-01 17:41:34.723495+00', NULL, '\x6c61796f7574', 5);
INSERT INTO leasehold.entry VALUES ('lease', 'carts/layout', '', '{"v":1,"fence":1799170894217,"predecessor":{"released":{"fence":1799170894217,"replica":"web-1"}},"spent":["dfe085b06b1def7bb5e5dc85c973a528"]}', -3209230226759618904, DEFAULT, '2020-01-01 17:41:34.72432+00', NULL, NULL, 4);
INSERT INTO leasehold.entry VALUES ('lease', 'consumer', '', '{"v":1,"fence":1799170895592,"predecessor":{"released":{"fence":1799170895592,"replica":"web-2"}},"spent":["0fbb2857f48ba7839bd72cfe64e4f70e","ee9f1fe0c6814179f7612081c891c452"]}', 2907245645331118736, DEFAULT, '2020-01-01 17:41:35.601988+00', NULL, NULL, 14);
INSERT INTO leasehold.entry VALUES ('lease', 'carts/shard/0', '', '{"v":1,"fence":1799170895542,"predecessor":{"released":{"fence":1799170895542,"replica":"web-2"}},"spent":["c9c688634528ca066d321b0455f91a66","95a52ca6f4d21bdc1d4054b6981fbce7"]}', -7787373480846501744, DEFAULT, '2020-01-01 17:41:35.638324+00', NULL, NULL, 11);
INSERT INTO leasehold.entry VALUES ('lease', 'carts/shard/1', '', '{"v":1,"fence":1799170895544,"predecessor":{"released":{"fence":1799170895544,"replica":"web-2"}},"spent":["60e565a613fd6e153aafb65a30ce716b","a69b2b28c91a8b419ff0bb823afb488a"]}', -7127447310229716030, DEFAULT, '2020-01-01 17:41:35.648048+00', NULL, NULL, 10);
INSERT INTO leasehold.entry VALUES ('lease', 'inboxes/layout/2-sha256', '', '{"v":1,"fence":1799170896347,"predecessor":{"released":{"fence":1799170896347,"replica":"web-1"}},"spent":["73d3b77d3005bfab86996f3acba1a1db"],"note":1799170896347}', -3569042934094831655, DEFAULT, '2020-01-01 17:41:36.348647+00', NULL, '\x6c61796f7574', 28);
INSERT INTO leasehold.entry VALUES ('lease', 'inboxes/layout', '', '{"v":1,"fence":1799170895842,"predecessor":{"released":{"fence":1799170895842,"replica":"web-1"}},"spent":["8abb15f08c7b03bf993915496a8983a7"]}', -7472928513231644301, DEFAULT, '2020-01-01 17:41:36.349627+00', NULL, NULL, 27);
INSERT INTO leasehold.entry VALUES ('candidate', 'leasehold/store-id', '0ce8d8642368ae840a7d44bf7d369034', '{"replica":"store","priority":0}', -8485159700908767472, DEFAULT, '2020-01-01 17:42:11.54959+00', NULL, NULL, 9);
INSERT INTO leasehold.entry VALUES ('lease', 'feeder', '', '{"v":1,"fence":1799170897246,"predecessor":{"released":{"fence":1799170897246,"replica":"web-2"}},"spent":["0ea2c13660faa3792c53e3b524b33af4","844113f79041f5897bf4810b880d1f05"]}', -4644264856029026051, DEFAULT, '2020-01-01 17:41:37.253787+00', NULL, NULL, 36);
INSERT INTO leasehold.entry VALUES ('candidate', 'quarantine~d4204b2a14d06ada332b2fb9cf795bdb', '69ef57518098ac06e72cf91e262f82a6', '{"replica":"it has crashed several times in a row","priority":0}', -3836960780052857642, DEFAULT, '2020-01-01 17:43:08.443967+00', NULL, NULL, 269);
INSERT INTO leasehold.entry VALUES ('lease', 'inboxes/shard/1', '', '{"v":1,"fence":1799170897211,"predecessor":{"released":{"fence":1799170897211,"replica":"web-2"}},"spent":["68bc98e5ca13af2c4c7ed4f9646af1e8","376ad8ffc7bb13dfdad30b1d36cef218"]}', -2917342706588863880, DEFAULT, '2020-01-01 17:41:37.330838+00', NULL, NULL, 33);
INSERT INTO leasehold.entry VALUES ('lease', 'inboxes/shard/0', '', '{"v":1,"fence":1799170897210,"predecessor":{"released":{"fence":1799170897210,"replica":"web-2"}},"spent":["fb7c33648af6e43b455cd24dc1423eba","acaa1f5e3ee6a7dc2482d05ab2d25e70"]}', -264733030219849227, DEFAULT, '2020-01-01 17:41:38.331726+00', NULL, NULL, 34);
INSERT INTO leasehold.entry VALUES ('lease', 'tallies-2/layout/2-sha256', '', '{"v":1,"fence":1799170898963,"predecessor":{"released":{"fence":1799170898963,"replica":"web-4"}},"spent":["f2206c21e15fef443f98208e86d8ac24"],"note":1799170898963}', -7799312999145735284, DEFAULT, '2020-01-01 17:41:38.965168+00', NULL, '\x6c61796f7574', 50);
INSERT INTO leasehold.entry VALUES ('lease', 'tallies-2/layout', '', '{"v":1,"fence":1799170898460,"predecessor":{"released":{"fence":1799170898460,"replica":"web-4"}},"spent":["fd1846cc281b51d3a491b0b307a5c3e2"]}', 1353805367979544922, DEFAULT, '2020-01-01 17:41:38.9662+00', NULL, NULL, 49);
INSERT INTO leasehold.entry VALUES ('lease', 'tallies-2/shard/0', '', '{"v":1,"fence":1799170899275,"predecessor":{"released":{"fence":1799170899275,"replica":"web-4"}},"spent":["10bf9aad854991ae809c17f848ec04f9"]}', 3896955148820923803, DEFAULT, '2020-01-01 17:41:39.311313+00', NULL, NULL, 56);
INSERT INTO leasehold.entry VALUES ('lease', 'tallies-2/shard/1', '', '{"v":1,"fence":1799170899275,"predecessor":{"released":{"fence":1799170899275,"replica":"web-4"}},"spent":["865aa4fd304cfd181b2e897c3ab03607"]}', 9171724464987919500, DEFAULT, '2020-01-01 17:41:39.312212+00', NULL, NULL, 55);
INSERT INTO leasehold.entry VALUES ('lease', 'tallies-4/layout', '', '{"v":1,"fence":1799170899392,"predecessor":{"released":{"fence":1799170899392,"replica":"web-5"}},"spent":["5aefa8899e604c28650bf469a401e7bd"]}', -6545959269558441675, DEFAULT, '2020-01-01 17:41:39.900107+00', NULL, NULL, 64);
INSERT INTO leasehold.entry VALUES ('lease', 'tallies-4/layout/4-sha256', '', '{"v":1,"fence":1799170899898,"predecessor":{"released":{"fence":1799170899898,"replica":"web-5"}},"spent":["89f6723910c9bd8a8d6d9a8565c99787"],"note":1799170899898}', -6565988285188582427, DEFAULT, '2020-01-01 17:41:39.899171+00', NULL, '\x6c61796f7574', 65);
INSERT INTO leasehold.entry VALUES ('lease', 'tallies-4/shard/0', '', '{"v":1,"fence":1799170900208,"predecessor":{"released":{"fence":1799170900208,"replica":"web-5"}},"spent":["2383e39e6682955a57198fe0b7744cbc"]}', 9181702795384128170, DEFAULT, '2020-01-01 17:41:40.282192+00', NULL, NULL, 71);
INSERT INTO leasehold.entry VALUES ('lease', 'tallies-4/shard/3', '', '{"v":1,"fence":1799170900210,"predecessor":{"released":{"fence":1799170900210,"replica":"web-5"}},"spent":["8d9dec8a7b67c9c13e3d287ebf039cde"]}', 148661427986082866, DEFAULT, '2020-01-01 17:41:40.285115+00', NULL, NULL, 72);
INSERT INTO leasehold.entry VALUES ('lease', 'tallies-4/shard/1', '', '{"v":1,"fence":1799170900210,"predecessor":{"released":{"fence":1799170900210,"replica":"web-5"}},"spent":["db2898246824859bcf333abcd2ee4dda"]}', 2650400859797854352, DEFAULT, '2020-01-01 17:41:40.287236+00', NULL, NULL, 70);
INSERT INTO leasehold.entry VALUES ('lease', 'tallies-4/shard/2', '', '{"v":1,"fence":1799170900210,"predecessor":{"released":{"fence":1799170900210,"replica":"web-5"}},"spent":["8def3e93e21a211cefa2bd0dffc09f22"]}', 4616574614782971624, DEFAULT, '2020-01-01 17:41:40.288596+00', NULL, NULL, 69);
INSERT INTO leasehold.entry VALUES ('lease', 'tallies-bonus', '', '{"v":1,"fence":1799170900361,"predecessor":{"released":{"fence":1799170900361,"replica":"web-6"}},"spent":["e1c87b3e944e79fb733750e83961bae7"]}', 4472896661668639289, DEFAULT, '2020-01-01 17:41:40.396961+00', NULL, NULL, 77);
INSERT INTO leasehold.entry VALUES ('lease', 'tallies-import', '', '{"v":1,"fence":1799170900399,"predecessor":{"released":{"fence":1799170900399,"replica":"web-6","work":"failed","trace":";failures=1;error=the source is broken"}},"spent":["1a4171cede237d330800d3fd2eacfe05"]}', 7486877400431938978, DEFAULT, '2020-01-01 17:41:40.410373+00', NULL, NULL, 79);
INSERT INTO leasehold.entry VALUES ('lease', 'guests/layout/1-sha256', '', '{"v":1,"fence":1799170901014,"predecessor":{"released":{"fence":1799170901014,"replica":"web-7"}},"spent":["7bf0cb00c55cb8249f3a4820b6bab235"],"note":1799170901014}', -2346723912944124674, DEFAULT, '2020-01-01 17:41:41.015214+00', NULL, '\x6c61796f7574', 85);
INSERT INTO leasehold.entry VALUES ('lease', 'guests/layout', '', '{"v":1,"fence":1799170900509,"predecessor":{"released":{"fence":1799170900509,"replica":"web-7"}},"spent":["1351ae07ce7159c958a15110567b4e70"]}', -1287371815483454160, DEFAULT, '2020-01-01 17:41:41.016403+00', NULL, NULL, 84);
INSERT INTO leasehold.entry VALUES ('lease', 'rolled-back', '', '{"v":1,"fence":1799170901872,"predecessor":{"released":{"fence":1799170901872,"replica":"web-8"}},"spent":["34e6577180ebacc2f9c4bfd15fd0d6c3","559d24493b0b67f249cc97574ac5744e"]}', -8075133082899150692, DEFAULT, '2020-01-01 17:41:41.880484+00', NULL, NULL, 92);
INSERT INTO leasehold.entry VALUES ('lease', 'guests/shard/0', '', '{"v":1,"fence":1799170901820,"predecessor":{"released":{"fence":1799170901820,"replica":"web-8"}},"spent":["cf0e157b526e087563fe5c282660218b","f88cccfcfaf64cdd05397aef0e603324"]}', 532451494561001474, DEFAULT, '2020-01-01 17:41:41.895661+00', NULL, NULL, 90);
INSERT INTO leasehold.entry VALUES ('candidate', 'quarantine~76a8ddadf2f8fae1cb292dc3f70c6408', 'f4aa7ed2b32a59e3e076f019080caa87', '{"replica":"it has crashed several times in a row","priority":0}', -4737232547327294820, DEFAULT, '2020-01-01 17:42:52.600388+00', NULL, NULL, 165);
INSERT INTO leasehold.entry VALUES ('lease', 'journals/layout/2-sha256', '', '{"v":1,"fence":1799170902533,"predecessor":{"released":{"fence":1799170902533,"replica":"web-3"}},"spent":["e6171b173d35e7ddacbc21c7a83caf26"],"note":1799170902533}', 1857725062105042246, DEFAULT, '2020-01-01 17:41:42.533689+00', NULL, '\x6c61796f7574', 106);
INSERT INTO leasehold.entry VALUES ('lease', 'journals/layout', '', '{"v":1,"fence":1799170902025,"predecessor":{"released":{"fence":1799170902025,"replica":"web-3"}},"spent":["c0d51a09356dd93374df991ee5ebb466"]}', 7956864389319762816, DEFAULT, '2020-01-01 17:41:42.538255+00', NULL, NULL, 105);
INSERT INTO leasehold.entry VALUES ('lease', 'journals/shard/1', '', '{"v":1,"fence":1799170931932,"owner":{"holder":{"replica":"web-3","attempt":"5d340f8d9e466b8d49f7689aa66c6b6f","since":1799170931932,"crash_witness":true}},"predecessor":{"released":{"fence":1799170929617,"replica":"web-3"}},"spent":["82da6b41124064ee0cca58b56da5fbd3","f8cebf5e5e07758c21d8303319f39d0a"]}', -2653693056787921910, DEFAULT, '2020-01-01 17:43:11.936057+00', 4093189377981897620, NULL, 112);
INSERT INTO leasehold.entry VALUES ('lease', 'journals/shard/0', '', '{"v":1,"fence":1799170931930,"owner":{"holder":{"replica":"web-3","attempt":"d56b86646cedebfdf78fd4adcb581634","since":1799170931930,"crash_witness":true}},"predecessor":{"released":{"fence":1799170929616,"replica":"web-3"}},"spent":["bc7ddeef48b29285d9bcf334978c164c","95f3fad586c9743b8ae0330c368bb7dd"]}', -7208430131685994667, DEFAULT, '2020-01-01 17:43:11.936268+00', 4093189377981897620, NULL, 111);
INSERT INTO leasehold.entry VALUES ('candidate', 'quarantine~125ac5b3b34e5d5c31992116500b4ffc', '373333d8185f0fa3893d3b6d5f436709', '{"replica":"it has crashed several times in a row","priority":0}', 978044760253887174, DEFAULT, '2020-01-01 17:42:49.161616+00', NULL, NULL, 146);
INSERT INTO leasehold.entry VALUES ('candidate', 'quarantine~6620d2905a46c39dbb3247dc7f574783', 'c8aa502d785822d1583c63c5cabb838d', '{"replica":"it has crashed several times in a row","priority":0}', 7428605451299026272, DEFAULT, '2020-01-01 17:42:51.004225+00', NULL, NULL, 156);
INSERT INTO leasehold.entry VALUES ('candidate', 'quarantine~0959ace8884adee39fb1923b768529ee', 'b316702af8ef3909da2ed428897fb891', '{"replica":"it has crashed several times in a row","priority":0}', -5313916860985817648, DEFAULT, '2020-01-01 17:42:58.285813+00', NULL, NULL, 202);
INSERT INTO leasehold.entry VALUES ('candidate', 'quarantine~347d0def81714da80b480f71b12a91c3', '2e1e94d1d57a80a6e8408b42610c7af6', '{"replica":"it has crashed several times in a row","priority":0}', -624809971274236474, DEFAULT, '2020-01-01 17:43:00.171955+00', NULL, NULL, 212);
INSERT INTO leasehold.entry VALUES ('candidate', 'quarantine~10e32dea57f7e13f5c44f5f00f71a226', '6317e9e9db8fb8043c4c8f15cbaaab1a', '{"replica":"it has crashed several times in a row","priority":0}', 6348487721967574753, DEFAULT, '2020-01-01 17:43:02.402081+00', NULL, NULL, 221);
INSERT INTO leasehold.entry VALUES ('candidate', 'quarantine~31e947250fc990db798c5fb60c0ffcba', '84dbcb90962a59aef565890243325295', '{"replica":"it has crashed several times in a row","priority":0}', 2001961441091898214, DEFAULT, '2020-01-01 17:43:04.673139+00', NULL, NULL, 231);
INSERT INTO leasehold.entry VALUES ('candidate', 'quarantine~9503d39d920d30356bad5c0a1cc470de', '6239bd2d95c25e1a1b58c1eb04b0117a', '{"replica":"it has crashed several times in a row","priority":0}', -7073546069175617366, DEFAULT, '2020-01-01 17:43:05.262718+00', NULL, NULL, 240);
INSERT INTO leasehold.entry VALUES ('candidate', 'quarantine~8744371a44b13319b8fd0e638778cba5', 'fab6608ce144b39536e5ed44e92baec4', '{"replica":"it has crashed several times in a row","priority":0}', 7842680676257458024, DEFAULT, '2020-01-01 17:43:05.904676+00', NULL, NULL, 250);
INSERT INTO leasehold.entry VALUES ('candidate', 'quarantine~0d8adbaa6e73360f31ad2f23ec10dfca', '633f41e2b073583df854c606fd7bee26', '{"replica":"it has crashed several times in a row","priority":0}', -6837821211238237251, DEFAULT, '2020-01-01 17:43:06.898124+00', NULL, NULL, 260);
INSERT INTO leasehold.entry VALUES ('candidate', 'starts~e16838bdcfc2fcf2', '550738211a488bac4cc3cb517d3f3495', '{"replica":"web-3","priority":0}', 4906504575690025162, DEFAULT, '2020-01-01 18:12:11.612365+00', NULL, NULL, 287);
INSERT INTO leasehold.layout VALUES (true, 2);
INSERT INTO leasehold_entity.alarm VALUES ('cart', 'due', 437, '2020-01-01 00:00:00+00', 0);
INSERT INTO leasehold_entity.alarm VALUES ('cart', 'later', 1050, '3000-01-01 00:00:00+00', 0);
INSERT INTO leasehold_entity.alarm VALUES ('journal', 'crashing-alarm', 2839, '2020-01-01 00:00:00+00', 0);
INSERT INTO leasehold_entity.alarm VALUES ('journal', 'failing', 3918, '3000-01-01 00:00:00+00', 1);
INSERT INTO leasehold_entity.assignment VALUES ('cart', 'carts', 2);
INSERT INTO leasehold_entity.assignment VALUES ('inbox', 'inboxes', 2);
INSERT INTO leasehold_entity.assignment VALUES ('tally', 'tallies-4', 4);
INSERT INTO leasehold_entity.assignment VALUES ('guest', 'guests', 1);
INSERT INTO leasehold_entity.assignment VALUES ('journal', 'journals', 2);
INSERT INTO leasehold_entity.history VALUES (1, '2020-01-01 17:41:42.927163+00', '2125-12-12 17:41:42.927163+00', 7, 'journal', 'packed', 'call', 'Add', NULL, NULL, NULL, '["n-1"]');
INSERT INTO leasehold_entity.history VALUES (2, '2020-01-01 17:41:42.927163+00', '2125-12-12 17:41:42.927163+00', 7, 'journal', 'packed', 'call', 'Add', NULL, NULL, NULL, '["n-2"]');
INSERT INTO leasehold_entity.history VALUES (3, '2020-01-01 17:41:42.927163+00', '2125-12-12 17:41:42.927163+00', 7, 'journal', 'packed', 'call', 'Add', NULL, NULL, NULL, '["n-3"]');
INSERT INTO leasehold_entity.history VALUES (4, '2020-01-01 17:41:42.927163+00', '2125-12-12 17:41:42.927163+00', 7, 'journal', 'packed', 'call', 'Add', NULL, NULL, NULL, '["n-4"]');
INSERT INTO leasehold_entity.history VALUES (5, '2020-01-01 17:41:42.927163+00', '2125-12-12 17:41:42.927163+00', 7, 'journal', 'packed', 'call', 'Add', NULL, NULL, NULL, '["n-5"]');
INSERT INTO leasehold_entity.history VALUES (6, '2020-01-01 17:41:42.927163+00', '2125-12-12 17:41:42.927163+00', 7, 'journal', 'packed', 'call', 'Add', NULL, NULL, NULL, '["n-6"]');
INSERT INTO leasehold_entity.history VALUES (7, '2020-01-01 17:41:42.927163+00', '2125-12-12 17:41:42.927163+00', 7, 'journal', 'packed', 'call', 'Add', NULL, NULL, NULL, '["n-7"]');
INSERT INTO leasehold_entity.history VALUES (8, '2020-01-01 17:41:42.927163+00', '2125-12-12 17:41:42.927163+00', 7, 'journal', 'packed', 'call', 'Add', NULL, NULL, NULL, '["n-8"]');
INSERT INTO leasehold_entity.history VALUES (1, '2020-01-01 17:41:42.942012+00', '2125-12-12 17:41:42.942012+00', 15, 'journal', 'ada', 'call', 'Add', NULL, NULL, NULL, '["\"mïlk\"\\"]');
INSERT INTO leasehold_entity.history VALUES (1, '2020-01-01 17:41:42.967545+00', '2125-12-12 17:41:42.967545+00', 0, 'journal', '{ö}''%', 'call', 'Send', NULL, NULL, NULL, NULL);
INSERT INTO leasehold_entity.history VALUES (2, '2020-01-01 17:41:42.979162+00', '2125-12-12 17:41:42.979162+00', 10, 'journal', 'ada', 'message', 'Add', 'journal', '{ö}''%', NULL, '["letter"]');
INSERT INTO leasehold_entity.history VALUES (3, '2020-01-01 17:41:43.027523+00', '2125-12-12 17:41:43.027523+00', 0, 'journal', 'ada', 'call', 'Timer', NULL, NULL, NULL, NULL);
INSERT INTO leasehold_entity.history VALUES (4, '2020-01-01 17:41:43.042047+00', '2125-12-12 17:41:43.042047+00', 9, 'journal', 'ada', 'timer', 'Add', 'journal', 'ada', NULL, '["rings"]');
INSERT INTO leasehold_entity.history VALUES (5, '2020-01-01 17:41:43.171462+00', '2125-12-12 17:41:43.171462+00', 0, 'journal', 'ada', 'call', 'Start', NULL, NULL, NULL, NULL);
INSERT INTO leasehold_entity.history VALUES (6, '2020-01-01 17:41:43.189341+00', '2125-12-12 17:41:43.189341+00', 8, 'journal', 'ada', 'result', 'Add', 'journal', 'ada', NULL, '["done"]');
INSERT INTO leasehold_entity.history VALUES (7, '2020-01-01 17:41:43.305298+00', '2125-12-12 17:41:43.305298+00', 0, 'journal', 'ada', 'call', 'Alarm', NULL, NULL, NULL, NULL);
INSERT INTO leasehold_entity.history VALUES (8, '2020-01-01 17:41:43.577992+00', '2125-12-12 17:41:43.577992+00', 15, 'journal', 'ada', 'alarm', NULL, NULL, NULL, NULL, '["ding","dong"]');
INSERT INTO leasehold_entity.history VALUES (1, '2020-01-01 17:41:43.589946+00', '2125-12-12 17:41:43.589946+00', 10, 'journal', 'erased', 'call', 'Add', NULL, NULL, NULL, '["secret"]');
INSERT INTO leasehold_entity.history VALUES (2, '2020-01-01 17:41:43.595147+00', '2125-12-12 17:41:43.595147+00', 10, 'journal', 'erased', 'call', 'Add', NULL, NULL, NULL, '["secret"]');
INSERT INTO leasehold_entity.history VALUES (3, '2020-01-01 17:41:43.597179+00', '1970-01-01 00:00:00+00', 0, 'journal', 'erased', 'erasure', NULL, NULL, NULL, NULL, NULL);
INSERT INTO leasehold_entity.history VALUES (4, '2020-01-01 17:41:43.608586+00', '2125-12-12 17:41:43.608586+00', 7, 'journal', 'erased', 'call', 'Add', NULL, NULL, NULL, '["new"]');
INSERT INTO leasehold_entity.history VALUES (1, '2020-01-01 17:41:47.044856+00', '2125-12-12 17:41:47.044856+00', 0, 'journal', 'crashing-dead', 'call', 'Alarm', NULL, NULL, NULL, NULL);
INSERT INTO leasehold_entity.history VALUES (1, '2020-01-01 17:41:56.076518+00', '2125-12-12 17:41:56.076518+00', 0, 'journal', 'crashing-alarm', 'call', 'Alarm', NULL, NULL, NULL, NULL);
INSERT INTO leasehold_entity.history VALUES (1, '2020-01-01 17:42:05.043635+00', '2125-12-12 17:42:05.043635+00', 0, 'journal', 'crashing-timer', 'call', 'Timer', NULL, NULL, NULL, NULL);
INSERT INTO leasehold_entity.history VALUES (4, '2020-01-01 17:42:11.989186+00', '2125-12-12 17:42:11.989186+00', 0, 'journal', 'hanging', 'call', 'Start', NULL, NULL, NULL, NULL);
INSERT INTO leasehold_entity.history VALUES (4, '2020-01-01 17:42:12.013381+00', '2125-12-12 17:42:12.013381+00', 0, 'journal', 'failing', 'call', 'Alarm', NULL, NULL, NULL, NULL);
INSERT INTO leasehold_entity.history_floor VALUES (1, 3);
INSERT INTO leasehold_entity.layout VALUES (1, 'f7c5ee73-23e5-42b7-bd44-5b998f0e090a');
INSERT INTO leasehold_entity.lease_store VALUES ('cart', '', '0ce8d8642368ae840a7d44bf7d369034', 'postgres://127.0.0.1:45003/postgres', 'postgres/7727379849919826274', false, 0);
INSERT INTO leasehold_entity.lease_store VALUES ('checkpoint', 'consumer', '0ce8d8642368ae840a7d44bf7d369034', 'postgres://127.0.0.1:45003/postgres', 'postgres/7727379849919826274', false, 0);
INSERT INTO leasehold_entity.lease_store VALUES ('inbox', '', '0ce8d8642368ae840a7d44bf7d369034', 'postgres://127.0.0.1:45003/postgres', 'postgres/7727379849919826274', false, 0);
INSERT INTO leasehold_entity.lease_store VALUES ('checkpoint', 'feeder', '0ce8d8642368ae840a7d44bf7d369034', 'postgres://127.0.0.1:45003/postgres', 'postgres/7727379849919826274', false, 0);
INSERT INTO leasehold_entity.lease_store VALUES ('tally', '', '0ce8d8642368ae840a7d44bf7d369034', 'postgres://127.0.0.1:45003/postgres', 'postgres/7727379849919826274', false, 0);
INSERT INTO leasehold_entity.lease_store VALUES ('checkpoint', 'tallies-bonus', '0ce8d8642368ae840a7d44bf7d369034', 'postgres://127.0.0.1:45003/postgres', 'postgres/7727379849919826274', false, 0);
INSERT INTO leasehold_entity.lease_store VALUES ('checkpoint', 'tallies-import', '0ce8d8642368ae840a7d44bf7d369034', 'postgres://127.0.0.1:45003/postgres', 'postgres/7727379849919826274', false, 0);
INSERT INTO leasehold_entity.lease_store VALUES ('guest', '', '0ce8d8642368ae840a7d44bf7d369034', 'postgres://127.0.0.1:45003/postgres', 'postgres/7727379849919826274', false, 0);
INSERT INTO leasehold_entity.lease_store VALUES ('checkpoint', 'rolled-back', '0ce8d8642368ae840a7d44bf7d369034', 'postgres://127.0.0.1:45003/postgres', 'postgres/7727379849919826274', false, 0);
INSERT INTO leasehold_entity.lease_store VALUES ('journal', '', '0ce8d8642368ae840a7d44bf7d369034', 'postgres://127.0.0.1:45003/postgres', 'postgres/7727379849919826274', false, 0);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (1, 'inbox', 'dead', 2544, NULL, NULL, NULL, 'inbox', 'ada', 1, '{"Note":{"text":"refused","by":"web-1"}}', NULL, 1, '2020-01-01 17:41:36.688588+00', NULL, 1, 'not "here" ä', '2020-01-01 17:41:36.699351+00');
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (5, 'inbox', 'blocked', 2922, NULL, NULL, NULL, 'inbox', 'ada', 1, '{"Note":{"text":"\"mïlk\"\\","by":"web-2"}}', NULL, 1, '2020-01-01 17:41:37.238955+00', '2020-01-01 00:00:00+00', 0, NULL, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (4, 'inbox', 'blocked', 2922, NULL, NULL, NULL, 'inbox', 'ada', 1, '{"Note":{"text":"refused","by":"web-2"}}', NULL, 1, '2020-01-01 17:41:37.234919+00', '2020-01-01 00:00:00+00', 1, 'not "here" ä', '2020-01-01 17:41:37.246206+00');
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (6, 'inbox', 'blocked', 2922, NULL, NULL, NULL, 'checkpoint', 'feeder	left', 1, '{"Note":{"text":"left-2","by":"web-2"}}', NULL, 0, '2020-01-01 17:41:37.251413+00', '2020-01-01 00:00:00+00', 0, NULL, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (7, 'inbox', 'blocked', 2922, NULL, NULL, NULL, 'inbox', '{ö}''%', 1, '{"Note":{"text":"second","by":"web-2"}}', NULL, 1, '2020-01-01 17:41:37.256107+00', '2020-01-01 00:00:00+00', 0, NULL, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (8, 'inbox', 'due', 437, 'rings', NULL, NULL, 'inbox', 'due', 1, '{"Note":{"text":"rings","by":"web-2"}}', NULL, 1, '2020-01-01 17:41:37.258512+00', '2020-01-01 00:00:00+00', 0, NULL, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (9, 'inbox', 'later', 1050, 'waits', NULL, NULL, 'inbox', 'later', 1, '{"Note":{"text":"waits","by":"web-2"}}', NULL, 1, '2020-01-01 17:41:37.260961+00', '3000-01-01 00:00:00+00', 0, NULL, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (10, 'inbox', 'hanging', 620, 'hanging', 'work', 'e7f1d4588dc350660cebf655740e45e8', 'inbox', 'hanging', 1, '{"text":"hanging","by":"web-2"}', NULL, 1, '2020-01-01 17:41:37.262637+00', '2020-01-01 00:00:00+00', 0, NULL, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (11, 'inbox', 'failing', 3918, 'failing', 'work', '6fc86e4139c228fd97427d66ec5bb0c4', 'inbox', 'failing', 1, '{"text":"failing","by":"web-2"}', NULL, 1, '2020-01-01 17:41:37.265281+00', '2020-01-01 00:00:00+00', 1, 'not now', '2020-01-01 17:41:37.267321+00');
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (12, 'inbox', 'result', 2572, 'refused', NULL, '21b61093a8f7d78f900a50702875da20', 'inbox', 'result', 1, '{"Note":{"text":"refused","by":"web-2"}}', NULL, 1, '2020-01-01 17:41:37.268276+00', '2020-01-01 00:00:00+00', 1, 'not "here" ä', '2020-01-01 17:41:37.272318+00');
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (13, 'inbox', 'blocked', 2922, NULL, NULL, NULL, NULL, NULL, NULL, '{"Note":{"text":"sql","by":"ops"}}', NULL, 0, '2020-01-01 17:41:38.360476+00', '2020-01-01 00:00:00+00', 0, NULL, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (14, 'inbox', '{ö}''%', 1117, NULL, NULL, NULL, NULL, NULL, NULL, '{"Note":{"text":"sql","by":"ops"}}', NULL, 0, '2020-01-01 17:41:38.373886+00', '2020-01-01 00:00:00+00', 0, NULL, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (15, 'tally', 'gone', 1668, NULL, NULL, NULL, 'checkpoint', 'tallies-bonus	leasehold.send_to_all', 1, '{"Add":[100,null]}', NULL, 0, '2020-01-01 17:41:40.389673+00', '2020-01-01 00:00:00+00', 0, NULL, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (16, 'tally', 'kept', 1874, NULL, NULL, NULL, 'checkpoint', 'tallies-bonus	leasehold.send_to_all', 1, '{"Add":[100,null]}', NULL, 0, '2020-01-01 17:41:40.389673+00', '2020-01-01 00:00:00+00', 0, NULL, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (17, 'tally', 'imported', 2679, NULL, NULL, NULL, 'checkpoint', 'tallies-import	leasehold.send_to_many', 1, '{"Add":[1,null]}', NULL, 0, '2020-01-01 17:41:40.406013+00', '2020-01-01 00:00:00+00', 0, NULL, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (18, 'tally', 'imported', 2679, NULL, NULL, NULL, 'checkpoint', 'tallies-import	leasehold.send_to_many', 1, '{"Add":[2,null]}', NULL, 0, '2020-01-01 17:41:40.40873+00', '2020-01-01 00:00:00+00', 0, NULL, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (22, 'journal', 'crashing-dead', 3525, '', NULL, NULL, 'journal', 'crashing-dead', 0, '"the alarm: its process has ended 4 times while its code ran, as by an abort, a stack overflow or a lack of memory"', NULL, 0, '2020-01-01 17:41:55.178209+00', NULL, 0, NULL, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (23, 'journal', 'crashing-timer', 3479, 'never', NULL, NULL, 'journal', 'crashing-timer', 1, '{"Add":["never",null]}', NULL, 1, '2020-01-01 17:42:05.03579+00', '2020-01-01 00:00:00+00', 0, NULL, NULL);
INSERT INTO leasehold_entity.message OVERRIDING SYSTEM VALUE VALUES (24, 'journal', 'hanging', 620, 'late', 'announce', 'aacdd187a418154370950a5f3f4c9c4d', 'journal', 'hanging', 1, '"late"', NULL, 1, '2020-01-01 17:42:11.980921+00', '2020-01-01 00:00:00+00', 0, NULL, NULL);
INSERT INTO leasehold_entity.owner VALUES ('checkpoint', 'consumer', 1799170895592, '6cbfdb47b65e732b0b2ce9591ed65d73', 11, 0);
INSERT INTO leasehold_entity.owner VALUES ('cart', 'carts/shard/1', 1799170895544, '6cbfdb47b65e732b0b2ce9591ed65d73', 7, 0);
INSERT INTO leasehold_entity.owner VALUES ('cart', 'carts/shard/0', 1799170895542, '6cbfdb47b65e732b0b2ce9591ed65d73', 8, 1);
INSERT INTO leasehold_entity.owner VALUES ('inbox', 'inboxes/shard/1', 1799170897211, '7d8393ac88afe8ee0905163d75fed72d', 12, 1);
INSERT INTO leasehold_entity.owner VALUES ('inbox', 'inboxes/shard/0', 1799170897210, '7d8393ac88afe8ee0905163d75fed72d', 19, 0);
INSERT INTO leasehold_entity.owner VALUES ('checkpoint', 'feeder	rïght', 1799170896708, '3f93129304dd6165a7ac7b235ba11dce', 13, 0);
INSERT INTO leasehold_entity.owner VALUES ('checkpoint', 'feeder	left', 1799170897246, '7d8393ac88afe8ee0905163d75fed72d', 10, 0);
INSERT INTO leasehold_entity.owner VALUES ('tally', 'tallies-4/shard/0', 1799170900208, 'ab56ad98f1c00118b5f59f14a2ba967c', 9, 0);
INSERT INTO leasehold_entity.owner VALUES ('tally', 'tallies-4/shard/1', 1799170900210, 'ab56ad98f1c00118b5f59f14a2ba967c', 6, 0);
INSERT INTO leasehold_entity.owner VALUES ('tally', 'tallies-4/shard/2', 1799170900210, 'ab56ad98f1c00118b5f59f14a2ba967c', 7, 0);
INSERT INTO leasehold_entity.owner VALUES ('tally', 'tallies-4/shard/3', 1799170900210, 'ab56ad98f1c00118b5f59f14a2ba967c', 8, 0);
INSERT INTO leasehold_entity.owner VALUES ('checkpoint', 'tallies-bonus	leasehold.send_to_all', 1799170900361, '0dfae915aabb38484889b8a993ed377c', 4, 0);
INSERT INTO leasehold_entity.owner VALUES ('guest', 'guests/shard/0', 1799170901820, '455e7ece6672ec74c4ee40e34f9445d9', 3, 0);
INSERT INTO leasehold_entity.owner VALUES ('checkpoint', 'tallies-import	leasehold.send_to_many', 1799170900399, '0dfae915aabb38484889b8a993ed377c', 8, 0);
INSERT INTO leasehold_entity.owner VALUES ('checkpoint', 'rolled-back', 1799170901872, '455e7ece6672ec74c4ee40e34f9445d9', 6, 0);
INSERT INTO leasehold_entity.owner VALUES ('journal', 'journals/shard/1', 1799170931932, 'b59551c465ef4334f27f744ffd4464ef', 4, 10);
INSERT INTO leasehold_entity.owner VALUES ('journal', 'journals/shard/0', 1799170931930, 'b59551c465ef4334f27f744ffd4464ef', 7, 2);
INSERT INTO leasehold_entity.receipt VALUES ('order-1', 'cart', 'ada', E'1\040\011\011\040\012\012\012\012\015\040\040\015\011\015\011\012', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('48517501df1e77e9-000000000000', 'cart', 'eve', '1 ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('0b8956c18a90721d-000000000000', 'cart', 'ada', '2 ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('0b8956c18a90721d-000000000001', 'cart', '{ö}''%', '1 ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('0b8956c18a90721d-000000000003', 'cart', 'due', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('0b8956c18a90721d-000000000004', 'cart', 'later', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('6f1a666127821d00-000000000000', 'inbox', 'ada', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('1b75dfc6d87aa3e9-000000000000', 'inbox', 'ada', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('1b75dfc6d87aa3e9-000000000001', 'inbox', 'ada', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('1b75dfc6d87aa3e9-000000000002', 'inbox', '{ö}''%', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('1b75dfc6d87aa3e9-000000000003', 'inbox', 'due', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('1b75dfc6d87aa3e9-000000000004', 'inbox', 'later', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('1b75dfc6d87aa3e9-000000000005', 'inbox', 'hanging', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('1b75dfc6d87aa3e9-000000000006', 'inbox', 'failing', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('1b75dfc6d87aa3e9-000000000007', 'inbox', 'result', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('first', 'tally', 'kept', E'1\040\011\011\040\012\012\012\012\015\040\040\015\011\015\011\012', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('first', 'tally', 'gone', E'1\040\011\011\040\012\012\012\012\015\040\040\015\011\015\011\012', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('ac2cf26dd51852d0-000000000000', 'guest', 'rolled-back', '"{\"credit\":0,\"consent\":null,\"visits\":[]}" ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('2c93a6e94b648722-000000000000', 'guest', 'rolled-back', '"{\"points\":0,\"visits\":[{\"id\":1}]}" ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('96bbfd740a455fe6-000000000001', 'journal', 'packed', '1 ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('96bbfd740a455fe6-000000000002', 'journal', 'packed', '2 ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('96bbfd740a455fe6-000000000003', 'journal', 'packed', '3 ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('96bbfd740a455fe6-000000000004', 'journal', 'packed', '4 ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('96bbfd740a455fe6-000000000005', 'journal', 'packed', '5 ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('96bbfd740a455fe6-000000000006', 'journal', 'packed', '6 ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('96bbfd740a455fe6-000000000007', 'journal', 'packed', '7 ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('96bbfd740a455fe6-000000000008', 'journal', 'packed', '8 ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('96bbfd740a455fe6-000000000009', 'journal', 'ada', '1 ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('96bbfd740a455fe6-00000000000a', 'journal', '{ö}''%', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('96bbfd740a455fe6-00000000000b', 'journal', 'ada', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('96bbfd740a455fe6-00000000000c', 'journal', 'ada', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('96bbfd740a455fe6-00000000000d', 'journal', 'ada', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('96bbfd740a455fe6-000000000011', 'journal', 'erased', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('96bbfd740a455fe6-00000000000e', 'journal', 'erased', '', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('96bbfd740a455fe6-00000000000f', 'journal', 'erased', '', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('96bbfd740a455fe6-000000000010', 'journal', 'erased', '', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('96bbfd740a455fe6-000000000012', 'journal', 'erased', '1 ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('afce5688608411c5-000000000000', 'journal', 'crashing-dead', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('798f495202f05101-000000000000', 'journal', 'crashing-alarm', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('9b4c24e2008af835-000000000000', 'journal', 'crashing-timer', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('409795523a2ba201-000000000000', 'journal', 'expired', '1 ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('409795523a2ba201-000000000001', 'journal', 'expired', '2 ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('409795523a2ba201-000000000002', 'journal', 'expired', '3 ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('14dbb79ecb6097db-000000000000', 'journal', 'hanging', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('14dbb79ecb6097db-000000000001', 'journal', 'failing', 'null ', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('failing-since', 'journal', 'failing', '1799170932654', '3000-01-01 00:00:00+00');
INSERT INTO leasehold_entity.receipt VALUES ('alarm-9880133e6f0c6d4580f9e52b417af042', 'journal', 'failing', '"no \"ink\" ä"', '3000-01-01 00:00:00+00');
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
INSERT INTO leasehold_entity.suspect VALUES ('journal', 'alarm c0768d8036301b17e0be1b63fbdc4309', 4, 4, '2020-01-01 17:42:04.419188+00');
INSERT INTO leasehold_entity.suspect VALUES ('journal', '23', 4, 4, '2020-01-01 17:42:09.02902+00');
INSERT INTO leasehold_entity.task_run VALUES ('journal', 'web-3', '[[24,0,1642]]', '2020-01-01 17:42:13.657631+00');
SELECT pg_catalog.setval('leasehold.entry_created_seq', 289, true);
SELECT pg_catalog.setval('leasehold_entity.message_id_seq', 24, true);
ALTER TABLE ONLY leasehold.entry
    ADD CONSTRAINT entry_pkey PRIMARY KEY (collection, name, item);
ALTER TABLE ONLY leasehold.layout
    ADD CONSTRAINT layout_pkey PRIMARY KEY (one);
ALTER TABLE ONLY leasehold.mark
    ADD CONSTRAINT mark_pkey PRIMARY KEY (resource, lease);
ALTER TABLE ONLY leasehold.progress
    ADD CONSTRAINT progress_pkey PRIMARY KEY (consumer, source);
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
REVOKE ALL ON FUNCTION leasehold.guard_group() FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.guard_table(guarded regclass, resource text, lease text) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.guard_table_for_group(guarded regclass, resource text, group_name text) FROM PUBLIC;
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
