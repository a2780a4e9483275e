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
INSERT INTO leasehold.entry VALUES ('lease', 'noted {ä}%', '', '{"v":1,"fence":1799170959482,"predecessor":{"released":{"fence":1799170959482,"replica":"web-2"}},"spent":["ba4abb184cd9b6dedac6ef7223ab6209","cd63656d1be9c5d3602bc93a93cc4e9e"],"note":1799170959482}', 3767489109657127905, DEFAULT, '2020-01-01 17:42:39.502312+00', NULL, '\x610d0a00c3a40a', 1);
INSERT INTO leasehold.entry VALUES ('fence', 'noted {ä}%', 'disk:{ö}', '1799170959482', -8080665790540339854, DEFAULT, NULL, NULL, NULL, 2);
INSERT INTO leasehold.entry VALUES ('lease', 'forced', '', '{"v":1,"fence":1799170959597,"predecessor":{"forced":{"ended":{"fence":1799170959597,"replica":"web-1","work":"unknown"},"by":"ops","reason":"is \"stuck\" = 100%"}},"spent":["ce04e5d69fdba8b455b949713c342889"]}', -6064952294856071941, DEFAULT, '2020-01-01 17:42:39.656395+00', NULL, NULL, 3);
INSERT INTO leasehold.entry VALUES ('lease', 'expired', '', '{"v":1,"fence":1799170959862,"owner":{"holder":{"replica":"web-2","attempt":"57245cc036bbe331b2976406f1297eba","since":1799170959862,"inherited":1799170959742}},"predecessor":{"released":{"fence":1799170959742,"replica":"web-1"}},"spent":["ee25bc1c52df2e4bc6c1af106e1b142a"]}', -4074787340130237327, DEFAULT, '2020-01-01 17:42:42.861515+00', NULL, '\x610d0a00c3a40a', 4);
INSERT INTO leasehold.entry VALUES ('schedule', 'nightly', '', '{"v":1,"definition":{"timetable":"external","promise":{"at-least-once":{"attempts":5}},"missed":"run-latest","overlap":"skip"},"through":"2020-03-01T02:00:00Z","last_run":"2020-03-01T02:00:00Z","busy":["2027-01-05T17:42:39Z","2027-01-05T17:42:40Z"],"past":[{"slot":"2020-03-01T02:00:00Z","outcome":"done","attempts":1,"replica":"web-1","fence":1799170959986,"ended":"2027-01-05T17:42:40Z"}]}', 2244195196379818508, DEFAULT, NULL, NULL, NULL, 6);
INSERT INTO leasehold.entry VALUES ('lease', 'nightly', '', '{"v":1,"fence":1799170959986,"predecessor":{"released":{"fence":1799170959986,"replica":"web-1"}},"spent":["78a30d727d42a35b5b450072040b8df2"]}', 6460999183699236215, DEFAULT, '2020-01-01 17:42:40.038577+00', NULL, NULL, 5);
INSERT INTO leasehold.entry VALUES ('lease', 'feeds/layout/2-sha256', '', '{"v":1,"fence":1799170960652,"predecessor":{"released":{"fence":1799170960652,"replica":"web-1"}},"spent":["ef712efb80bcbee4188010e49b0578d3"],"note":1799170960652}', -6363278568607275895, DEFAULT, '2020-01-01 17:42:40.653161+00', NULL, '\x6c61796f7574', 8);
INSERT INTO leasehold.entry VALUES ('lease', 'feeds/layout', '', '{"v":1,"fence":1799170960146,"predecessor":{"released":{"fence":1799170960146,"replica":"web-1"}},"spent":["2b3203949c8d48e4aa19a14ae40c2af9"]}', 7019843010932883344, DEFAULT, '2020-01-01 17:42:40.657271+00', NULL, NULL, 7);
INSERT INTO leasehold.entry VALUES ('candidate', 'feeds/members', 'dfdb904f08e3cec2abaa156ffd555f04', '{"replica":"web-1","priority":-2147483648}', -7310945762572465141, DEFAULT, '2020-01-01 17:43:10.665097+00', NULL, NULL, 10);
INSERT INTO leasehold.entry VALUES ('lease', 'feeds/shard/1', '', '{"v":1,"fence":1799170960970,"predecessor":{"released":{"fence":1799170960970,"replica":"web-1","work":"killed"}},"spent":["cd3a33b0fe8d69a297211e87233af6bc"],"note":1799170960970}', -3869802146887257385, DEFAULT, '2020-01-01 17:42:41.061162+00', NULL, '\x66656564732f73686172642f310a', 13);
INSERT INTO leasehold.entry VALUES ('lease', 'feeds/shard/0', '', '{"v":1,"fence":1799170960969,"predecessor":{"released":{"fence":1799170960969,"replica":"web-1","work":"killed"}},"spent":["59c204de547096d9c75c3e5be6eb4535"],"note":1799170960969}', 4191197144001135357, DEFAULT, '2020-01-01 17:42:41.063441+00', NULL, '\x66656564732f73686172642f300a', 12);
INSERT INTO leasehold.entry VALUES ('lease', 'exports/place/1', '', '{"v":1,"fence":1799170961182,"predecessor":{"released":{"fence":1799170961182,"replica":"web-2"}},"spent":["5a0b273738f21e8544003a8a7e6df4a6"],"note":1799170961182}', 3664587077738330263, DEFAULT, '2020-01-01 17:42:41.194194+00', NULL, '\x6578706f7274732f706c6163652f310a', 16);
INSERT INTO leasehold.entry VALUES ('lease', 'exports/place/0', '', '{"v":1,"fence":1799170961131,"predecessor":{"released":{"fence":1799170961131,"replica":"web-1"}},"spent":["5baf849bad34847032d75b93ef6984d1"],"note":1799170961131}', -5625334904505615641, DEFAULT, '2020-01-01 17:42:41.205392+00', NULL, '\x6578706f7274732f706c6163652f300a', 15);
INSERT INTO leasehold.entry VALUES ('lease', 'shared-released', '', '{"v":1,"fence":1799170961274,"predecessor":{"released":{"fence":1799170961274,"replica":"(shared)"}},"spent":["92b9c2ca0487f7a13459827a3473688d"]}', 1467210270765611286, DEFAULT, '2020-01-01 17:42:41.280093+00', NULL, NULL, 17);
INSERT INTO leasehold.entry VALUES ('lease', 'shared-expired', '', '{"v":1,"fence":1799170961323,"owner":{"holder":{"replica":"(shared)","attempt":"57fd1e78b3e16d8b38bf9c852673688d","since":1799170961323,"shared":{"ttl_ms":3000,"writes":1,"seats":{"57fd1e78b3e16d8b38bf9c8526736872":"web-1"},"own":{"57fd1e78b3e16d8b38bf9c8526736872":{"ttl":3000,"at":1799170961323}},"visits":1}}}}', -4695978617553403875, DEFAULT, '2020-01-01 17:42:44.32305+00', NULL, NULL, 18);
INSERT INTO leasehold.entry VALUES ('schedule', 'failing', '', '{"v":1,"definition":{"timetable":"external","promise":{"at-least-once":{"attempts":2}},"missed":"run-latest","overlap":"skip"},"through":"2020-03-01T02:00:00Z","last_run":"2020-03-01T01:59:59Z","busy":["2027-01-05T17:42:41Z","2027-01-05T17:42:43Z"],"failures":1,"past":[{"slot":"2020-03-01T02:00:00Z","outcome":{"failed":"the command ended with status 3\n--- output ---\nno \"disk\" ä"},"attempts":2,"replica":"web-1","fence":1799170963011,"ended":"2027-01-05T17:42:43Z"},{"slot":"2020-03-01T02:00:00Z","outcome":{"failed":"the command ended with status 3\n--- output ---\nno \"disk\" ä"},"attempts":1,"replica":"web-1","fence":1799170961401,"ended":"2027-01-05T17:42:41Z"}]}', -542100251443843952, DEFAULT, NULL, NULL, NULL, 20);
INSERT INTO leasehold.entry VALUES ('lease', 'failing', '', '{"v":1,"fence":1799170963011,"predecessor":{"released":{"fence":1799170963011,"replica":"web-1","work":"failed","trace":";failures=2;error=the command ended with status 3"}},"spent":["6582e5ddc8835595389bc4c4fc0b2327","6582e5dd4a38e2e0de0c0c86496799ba"]}', -7285633677700139285, DEFAULT, '2020-01-01 17:42:43.032259+00', NULL, NULL, 19);
INSERT INTO leasehold.entry VALUES ('lease', 'failed', '', '{"v":1,"fence":1799170965314,"predecessor":{"released":{"fence":1799170965314,"replica":"web-1","work":"failed","trace":";failures=3;error=the command ended with status 3"}},"spent":["4f87312a1bc77eff5e6238bafa5c7198","8f759af956cc0141c8083bda7a44e152"]}', 3025553300758335923, DEFAULT, '2020-01-01 17:42:45.330222+00', NULL, NULL, 21);
INSERT INTO leasehold.layout VALUES (true, 2);
SELECT pg_catalog.setval('leasehold.entry_created_seq', 21, true);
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
CREATE INDEX slot_mark_expires_at ON leasehold.slot_mark USING btree (expires_at);
REVOKE ALL ON FUNCTION leasehold.check_floor() FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.fenced(resource text, lease text, presented bigint) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.fenced_0_1_3(resource text, lease text, presented bigint) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.guard() FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.guard_0_1_3() FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.guard_group() FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.guard_table(guarded regclass, resource text, lease text) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.guard_table_for_group(guarded regclass, resource text, group_name text) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.retire_marks(prefix text, lowest bigint, highest bigint) FROM PUBLIC;
