-- The tables of leasehold's entities and checkpoints, layout 1. This is one statement, and it may be repeated.
--
-- A role that does not own the schema needs:
--   GRANT USAGE ON SCHEMA @schema@ TO app;
--   GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA @schema@ TO app;
DO $install$
DECLARE
  path pg_catalog.text := pg_catalog.current_setting('search_path');
  grant_statement pg_catalog.text;
BEGIN
PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true);
PERFORM pg_advisory_xact_lock(hashtextextended('leasehold entities', 0));

<<layout_1>>
BEGIN
EXIT layout_1 WHEN EXISTS (SELECT FROM pg_tables WHERE schemaname = '@name@' AND tablename = 'layout');
IF current_setting('server_encoding') NOT IN ('UTF8', 'SQL_ASCII') THEN
  RAISE 'entities need a database with the encoding UTF8, so that any text can be stored';
END IF;
BEGIN
  IF NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = '@name@') THEN
    CREATE SCHEMA @schema@;
  END IF;
  -- By the id, replicas notice that they were given different databases.
  CREATE TABLE @schema@.layout (version bigint NOT NULL, id text NOT NULL);
EXCEPTION WHEN duplicate_schema OR duplicate_table OR unique_violation THEN
  -- The snapshot of this transaction is older than the lock, whose last holder has made them.
  EXIT layout_1;
END;
INSERT INTO @schema@.layout VALUES (1, gen_random_uuid());

-- The states, and the checkpoints under the kind 'checkpoint'. Query them, but do not change them: owners keep them in memory.
-- `jsonb` would refuse a NUL in a string.
CREATE TABLE @schema@.state (
  kind    text COLLATE "C",
  key     text COLLATE "C",
  version bigint NOT NULL,
  state   json NOT NULL,
  PRIMARY KEY (kind, key)
) WITH (fillfactor = 80);

CREATE TABLE @schema@.alarm (
  kind     text COLLATE "C",
  key      text COLLATE "C",
  slot     bigint NOT NULL, -- the key's shard in a group of 4,096
  due_at   timestamptz NOT NULL,
  failures bigint NOT NULL,
  PRIMARY KEY (kind, key)
);
CREATE INDEX ON @schema@.alarm (kind, due_at);

-- The replies to calls, for their repetitions.
CREATE TABLE @schema@.receipt (
  call_id    text COLLATE "C",
  kind       text COLLATE "C",
  key        text COLLATE "C",
  reply      text NOT NULL,
  expires_at timestamptz NOT NULL,
  PRIMARY KEY (call_id, kind, key)
);
CREATE INDEX ON @schema@.receipt (expires_at);

-- The group of shards that serves each kind.
CREATE TABLE @schema@.assignment (
  kind       text COLLATE "C" PRIMARY KEY,
  group_name text COLLATE "C" NOT NULL,
  shards     bigint NOT NULL
);

-- The term that has claimed each shard or checkpoint, and the number of its last commit.
CREATE TABLE @schema@.owner (
  kind     text COLLATE "C",
  lease    text COLLATE "C",
  fence    bigint NOT NULL DEFAULT 0,
  process  text COLLATE "C" NOT NULL DEFAULT '',
  sequence bigint NOT NULL DEFAULT 0,
  PRIMARY KEY (kind, lease)
) WITH (fillfactor = 10);

CREATE FUNCTION @schema@.assign(of_kind text, to_group text, leases text[], replacing text)
RETURNS SETOF @schema@.assignment LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  INSERT INTO @schema@.assignment AS a VALUES (of_kind, to_group, cardinality(leases))
    ON CONFLICT (kind) DO UPDATE SET group_name = excluded.group_name, shards = excluded.shards
    WHERE a.group_name = replacing;
  IF FOUND THEN
    -- This waits for running commits of the former group, and refuses all later ones. Commits lock in the same order.
    PERFORM FROM @schema@.owner WHERE kind = of_kind ORDER BY lease FOR UPDATE;
    DELETE FROM @schema@.owner WHERE kind = of_kind;
    INSERT INTO @schema@.owner (kind, lease) SELECT of_kind, unnest(leases);
  END IF;
  RETURN QUERY SELECT * FROM @schema@.assignment WHERE kind = of_kind;
END $$;

CREATE FUNCTION @schema@.due_alarms(of_kind text, shard_count bigint, shards bigint[], except_keys text[], most bigint)
RETURNS TABLE (its_key text, its_slot bigint) LANGUAGE plpgsql @settings@ AS $$
BEGIN
  RETURN QUERY SELECT key, slot FROM @schema@.alarm
    WHERE kind = of_kind AND due_at <= now() AND slot % shard_count = ANY (shards) AND key NOT IN (SELECT unnest(except_keys))
    ORDER BY due_at LIMIT most;
END $$;

CREATE FUNCTION @schema@.sweep_receipts(most bigint) RETURNS bigint LANGUAGE plpgsql @settings@ AS $$
DECLARE
  deleted bigint;
BEGIN
  DELETE FROM @schema@.receipt WHERE ctid = ANY (ARRAY(
    SELECT ctid FROM @schema@.receipt WHERE expires_at < now() ORDER BY expires_at LIMIT most FOR UPDATE SKIP LOCKED));
  GET DIAGNOSTICS deleted = ROW_COUNT;
  RETURN deleted;
END $$;
END layout_1;

-- What was added or improved since release 0.1.4. Its replicas work with it, and later ones work without it.
<<additions>>
BEGIN
EXIT additions WHEN NOT EXISTS (SELECT FROM @schema@.layout WHERE version = 1);

-- Release 0.1.4 has the same two functions with other plans. A plain join would scan the whole index of a table that was analysed
-- while it was empty. `LATERAL` rules that out, and so does `= ANY` on the first column. An alarm is looked up in the order of the
-- keys, which only its primary key has.
IF NOT EXISTS (SELECT FROM pg_proc WHERE pronamespace = '@schema@'::regnamespace AND proname = 'commit_batch'
  AND 'enable_sort=off' = ANY (proconfig)) THEN
-- Commits a batch: one part for each term. States, alarms and receipts name their part by its position.
-- Returns the owner rows of the parts that it has not written. A restore in one transaction locks the tables in another order, so
-- it gives up before that would be taken for a deadlock.
CREATE OR REPLACE FUNCTION @schema@.commit_batch(
  sender text, kinds text[], leases text[], fences bigint[], previous_numbers bigint[], numbers bigint[],
  s_part bigint[], s_key text[], s_version bigint[], s_state text[],
  a_part bigint[], a_key text[], a_slot bigint[], a_millis bigint[], a_failures bigint[],
  r_part bigint[], r_key text[], r_id text[], r_reply text[], r_millis bigint[])
RETURNS TABLE (at_position bigint, its_fence bigint, its_process text, its_sequence bigint)
LANGUAGE plpgsql @settings@ SET lock_timeout = '500ms' AS $$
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
      INSERT INTO @schema@.owner (kind, lease)
        SELECT p.kind, p.lease FROM unnest(kinds, leases, previous_numbers) p(kind, lease, previous)
        WHERE p.kind = 'checkpoint' AND p.previous IS NULL ON CONFLICT DO NOTHING;
    END IF;
    -- The row lock orders a claim and a commit of the former owner: that commit is either refused, or seen by all later reads.
    WITH accepted AS (
      UPDATE @schema@.owner o SET fence = p.fence, process = sender, sequence = p.sequence
      FROM unnest(kinds, leases, fences, previous_numbers, numbers) WITH ORDINALITY p(kind, lease, fence, previous, sequence, n)
      WHERE o.kind = ANY (ARRAY[p.kind]) AND o.lease = p.lease AND p.sequence IS DISTINCT FROM p.previous AND CASE
        WHEN p.previous IS NULL THEN o.fence < p.fence OR o.fence = p.fence AND o.process = sender AND o.sequence < p.sequence
        ELSE o.fence = p.fence AND o.process = sender AND o.sequence = p.previous END
      RETURNING p.n)
    SELECT ARRAY(SELECT n FROM accepted) INTO written;

    LOCK @schema@.state, @schema@.alarm, @schema@.receipt IN ROW EXCLUSIVE MODE;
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
        INSERT INTO @schema@.state
          SELECT kinds[s.part], s.key, s.version, s.state::json
          FROM (SELECT unnest(s_part), unnest(s_key), unnest(s_version), unnest(s_state)) s(part, key, version, state)
          WHERE s.part = ANY (written) AND s.state IS NOT NULL
          ON CONFLICT (kind, key) DO UPDATE SET version = excluded.version, state = excluded.state;
      END IF;
      IF array_position(s_version, NULL) IS NOT NULL THEN
        DELETE FROM @schema@.state t USING unnest(s_part, s_key, s_version) s(part, key, version)
          WHERE s.part = ANY (written) AND s.version IS NULL AND t.kind = ANY (ARRAY[kinds[s.part]]) AND t.key = s.key;
      END IF;
      IF cardinality(a_part) > 0 THEN
        INSERT INTO @schema@.alarm
          SELECT kinds[a.part], a.key, a.slot, moment + a.millis * interval '1 ms', a.failures
          FROM unnest(a_part, a_key, a_slot, a_millis, a_failures) a(part, key, slot, millis, failures)
          WHERE a.part = ANY (written) AND a.millis IS NOT NULL
          ON CONFLICT (kind, key) DO UPDATE SET due_at = excluded.due_at, failures = excluded.failures;
        places := ARRAY(SELECT t.ctid FROM unnest(a_part, a_key, a_millis) a(part, key, millis), LATERAL (
          SELECT ctid FROM @schema@.alarm WHERE kind = kinds[a.part] AND key BETWEEN a.key AND a.key
            AND a.part = ANY (written) AND a.millis IS NULL ORDER BY key FOR UPDATE) t);
        DELETE FROM @schema@.alarm WHERE ctid = ANY (places);
      END IF;
      IF cardinality(r_part) > 0 THEN
        INSERT INTO @schema@.receipt
          SELECT r.id, kinds[r.part], r.key, r.reply, moment + r.millis * interval '1 ms'
          FROM (SELECT unnest(r_part), unnest(r_key), unnest(r_id), unnest(r_reply), unnest(r_millis)) r(part, key, id, reply, millis)
          WHERE r.part = ANY (written);
      END IF;
    EXCEPTION WHEN lock_not_available THEN
      -- It may also have been the lock for extending a table.
      BEGIN
        PERFORM FROM unnest(s_part, s_key) s(part, key), LATERAL (
          SELECT FROM @schema@.state WHERE kind = kinds[s.part] AND key = s.key FOR UPDATE NOWAIT) t;
        PERFORM FROM unnest(a_part, a_key) a(part, key), LATERAL (
          SELECT FROM @schema@.alarm WHERE kind = kinds[a.part] AND key BETWEEN a.key AND a.key ORDER BY key FOR UPDATE NOWAIT) t;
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
    UPDATE @schema@.owner o SET sequence = o.sequence
      FROM unnest(kinds, leases, previous_numbers, numbers) WITH ORDINALITY p(kind, lease, previous, sequence, n)
      WHERE p.n <> ALL (written) AND p.sequence IS DISTINCT FROM p.previous
        AND o.kind = ANY (ARRAY[p.kind]) AND o.lease = p.lease AND o.process = sender AND o.sequence = p.sequence;
  END IF;
  RETURN QUERY SELECT p.n, o.fence, o.process, o.sequence
    FROM unnest(kinds, leases) WITH ORDINALITY p(kind, lease, n)
    LEFT JOIN LATERAL (SELECT * FROM @schema@.owner WHERE kind = p.kind AND lease = p.lease OFFSET 0) o ON true
    WHERE p.n <> ALL (written);
END $$;

-- Reads states ('s'), receipts ('r'), due alarms ('a') and owner rows ('o'). Each row has the position of what was asked for.
CREATE OR REPLACE FUNCTION @schema@.read_batch(tables text[], kinds text[], keys text[], ids text[])
RETURNS TABLE (at_position bigint, first_number bigint, its_json text, second_number bigint)
LANGUAGE plpgsql @settings@ AS $$
BEGIN
  IF pg_is_in_recovery() THEN
    RAISE read_only_sql_transaction USING MESSAGE = 'this server is a standby, and may lag';
  END IF;
  RETURN QUERY SELECT w.n, t.fence, ''::text, t.sequence
    FROM unnest(tables, kinds, keys) WITH ORDINALITY w(source, kind, key, n),
    LATERAL (SELECT * FROM @schema@.owner WHERE kind = w.kind AND lease = w.key OFFSET 0) t WHERE w.source = 'o';
  IF 's' = ANY (tables) THEN
    RETURN QUERY SELECT w.n, t.version, t.state::text, 0::bigint
      FROM unnest(tables, kinds, keys) WITH ORDINALITY w(source, kind, key, n),
      LATERAL (SELECT * FROM @schema@.state WHERE kind = w.kind AND key = w.key OFFSET 0) t WHERE w.source = 's';
  END IF;
  IF 'r' = ANY (tables) THEN
    RETURN QUERY SELECT w.n, 0::bigint, t.reply, 0::bigint
      FROM unnest(tables, kinds, keys, ids) WITH ORDINALITY w(source, kind, key, id, n),
      LATERAL (SELECT * FROM @schema@.receipt WHERE call_id = w.id AND kind = w.kind AND key = w.key OFFSET 0) t WHERE w.source = 'r';
  END IF;
  IF 'a' = ANY (tables) THEN
    RETURN QUERY SELECT w.n, t.failures, ''::text, (extract(epoch FROM now() - t.due_at) * 1000)::bigint
      FROM unnest(tables, kinds, keys) WITH ORDINALITY w(source, kind, key, n),
      LATERAL (SELECT * FROM @schema@.alarm WHERE kind = w.kind AND key BETWEEN w.key AND w.key ORDER BY key OFFSET 0) t
      WHERE w.source = 'a' AND t.due_at <= now();
  END IF;
END $$;
END IF;
EXIT additions WHEN to_regclass('@schema@.lease_store') IS NOT NULL;

-- The store of leases whose replicas use each kind, with an empty `lease`, and each checkpoint.
CREATE TABLE @schema@.lease_store (
  kind         text COLLATE "C",
  lease        text COLLATE "C",
  id           text NOT NULL,
  address      text NOT NULL,
  instance     text NOT NULL, -- tells this database from a copy
  is_contested boolean NOT NULL DEFAULT false,
  objections   bigint NOT NULL DEFAULT 0,
  PRIMARY KEY (kind, lease)
);
CREATE INDEX ON @schema@.lease_store (id) WHERE is_contested;

@grants of lease_store@EXCEPTION WHEN duplicate_table OR insufficient_privilege OR read_only_sql_transaction THEN
  RAISE WARNING 'the tables of the entities were not upgraded: %', SQLERRM;
END additions;

@messages@
PERFORM set_config('search_path', path, true);
END $install$;
