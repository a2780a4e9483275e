
-- The queue before a mark. Shared row locks are granted ahead of transactions that wait to change the row, so
-- overlapping writers under the old token could keep out the new one forever. So each mark has these advisory locks:
--
--   place           shared by the writers under the mark's token; exclusive for the transaction that raises the mark
--   ~place          the turn of the transaction that raises the mark, or waits to; all others wait here
--   tokens # token  shared by each writer, so that others can read its token in pg_locks
--
-- Unlike place, which is that of earlier releases, tokens depends on the schema.

CREATE OR REPLACE FUNCTION @schema@.highest(resource pg_catalog.text, lease pg_catalog.text)
RETURNS bigint LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET row_security = off
AS $$
BEGIN
  RETURN (SELECT m.fence FROM @schema@.mark m WHERE m.resource = highest.resource AND m.lease = highest.lease);
END$$;

-- How long a writer waits for a mark. It gives up before its statement_timeout, whose error would name nobody.
-- It has the search path of its callers. With a setting of its own, it could not be inlined, and each call would be planned.
CREATE OR REPLACE FUNCTION @schema@.wait_limit() RETURNS interval LANGUAGE sql
AS $$
  SELECT least(coalesce(nullif(current_setting('lock_timeout')::interval, '0'), '30 s'),
    nullif(current_setting('statement_timeout')::interval, '0') * 0.9)
$$;

-- The advisory locks that are held, with their transactions and sessions. A prepared transaction has no session.
CREATE OR REPLACE FUNCTION @schema@.advisory_locks(OUT key bigint, OUT xact pg_catalog.text, OUT pid integer)
RETURNS SETOF record LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$
  SELECT l.classid::bigint << 32 | l.objid::bigint, l.virtualtransaction, l.pid
  FROM pg_locks l JOIN pg_database d ON d.oid = l.database
  WHERE l.locktype = 'advisory' AND l.objsubid = 1 AND l.granted AND d.datname = current_database()
$$;

-- The transactions that hold a mark under lower tokens only. The key of an unrelated lock is practically never within
-- 2^43, the largest step of a mark, of a token.
CREATE OR REPLACE FUNCTION @schema@.former_writers(place bigint, presented bigint, OUT xact pg_catalog.text, OUT pid integer)
RETURNS SETOF record LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$
  SELECT l.xact, l.pid FROM @schema@.advisory_locks() l, hashtextextended('@schema@', place) tokens
  WHERE l.pid <> pg_backend_pid() GROUP BY l.xact, l.pid
  HAVING bool_or(l.key IN (place, ~place))
    AND bool_or(l.key # tokens BETWEEN greatest(1, presented - 8796093022208) AND presented - 1)
    AND NOT bool_or(l.key # tokens BETWEEN presented AND presented + 8796093022208)
$$;

-- Fails, and names these transactions.
CREATE OR REPLACE FUNCTION @schema@.blocked(resource pg_catalog.text, lease pg_catalog.text, presented bigint, xacts pg_catalog.text[])
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  PERFORM pg_stat_clear_snapshot();
  RAISE EXCEPTION USING ERRCODE = 'lock_not_available',
    MESSAGE = format('fence %s was not accepted in time: the mark of resource %s for lease %s is locked by %s',
      presented, resource, lease, @holders@),
    HINT = 'Repeat the transaction. If that one is stuck, end it with pg_terminate_backend or ROLLBACK PREPARED.';
END$$;

-- Takes a lock of a mark, or fails at the deadline. Every 5 s, it ends the sessions of the former holders'
-- transactions that have been in the way for all that time, as far as the current role may.
CREATE OR REPLACE FUNCTION @schema@.wait_for(key bigint, is_shared boolean, deadline timestamp with time zone,
  resource pg_catalog.text, lease pg_catalog.text, presented bigint)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  place CONSTANT bigint := hashtextextended(resource, hashtextextended(lease, 1279349576));
  own_timeout CONSTANT text := current_setting('lock_timeout');
  grace CONSTANT interval := least('5 s', @schema@.wait_limit() / 3);
  lingering text[];
  former text;
BEGIN
  WHILE NOT (CASE WHEN is_shared THEN pg_try_advisory_xact_lock_shared(key) ELSE pg_try_advisory_xact_lock(key) END) LOOP
    IF clock_timestamp() >= deadline AND lingering IS NOT NULL THEN
      PERFORM @schema@.blocked(resource, lease, presented,
        ARRAY(SELECT l.xact FROM @schema@.advisory_locks() l WHERE l.key IN (place, ~place)));
    END IF;
    lingering := ARRAY(SELECT w.xact FROM @schema@.former_writers(place, presented) w);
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
          PERFORM pg_terminate_backend(w.pid) FROM @schema@.former_writers(place, presented) w WHERE w.xact = former;
        EXCEPTION WHEN insufficient_privilege THEN
          -- It may still end by itself.
        END;
      END LOOP;
    END;
  END LOOP;
END$$;

-- Locks a mark for a token. Returns 'shared', 'exclusive' if the mark must be raised, or NULL if the token is refused.
CREATE OR REPLACE FUNCTION @schema@.lock_mark(resource pg_catalog.text, lease pg_catalog.text, presented bigint)
RETURNS pg_catalog.text LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  place CONSTANT bigint := hashtextextended(resource, hashtextextended(lease, 1279349576));
  turn CONSTANT bigint := ~place;
  deadline CONSTANT timestamptz := clock_timestamp() + @schema@.wait_limit();
  highest bigint := @schema@.highest(resource, lease);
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
  PERFORM pg_advisory_xact_lock_shared(hashtextextended('@schema@', place) # presented);
  BEGIN
    PERFORM @schema@.wait_for(turn, false, deadline, resource, lease, presented);
    -- Only now is it known whether this transaction is the one that raises the mark.
    highest := @schema@.highest(resource, lease);
    IF highest >= presented THEN
      RAISE SQLSTATE 'LH000';
    END IF;
    PERFORM @schema@.wait_for(place, false, deadline, resource, lease, presented);
    RETURN 'exclusive';
  EXCEPTION WHEN SQLSTATE 'LH000' THEN
    -- Only a rollback gives up a lock before the transaction ends.
  END;
  IF highest > presented THEN
    RETURN NULL;
  END IF;
  PERFORM @schema@.wait_for(place, true, deadline, resource, lease, presented);
  RETURN 'shared';
END$$;

-- Except for reading a mark, they can do nothing that their caller cannot. So roles need no new grants.
GRANT EXECUTE ON FUNCTION @schema@.highest, @schema@.wait_limit, @schema@.advisory_locks, @schema@.former_writers,
  @schema@.blocked, @schema@.wait_for, @schema@.lock_mark TO PUBLIC;
