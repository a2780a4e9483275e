-- Gives a kind to a group, if it has none or has the group `replacing`, and makes an owner row for each of its `leases`. Returns the
-- group that the kind then has.
CREATE OR REPLACE FUNCTION @schema@.assign(of_kind text, to_group text, leases text[], replacing text)
RETURNS SETOF @schema@.assignment LANGUAGE plpgsql @settings@ AS $$
DECLARE
  -- That of all these functions. Installations and replicas read it in this text.
  revision CONSTANT int := @revision@;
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

-- Deletes up to `most` receipts or entries that have expired, and returns their number.
--
-- Beside an open snapshot, deleted rows stay in the index. So a session goes on from where it has swept. Rows that were locked
-- or restored can be behind that, so it begins again from the start as often as that takes a hundredth of the time.
CREATE OR REPLACE FUNCTION @schema@.sweep_expired(of_table regclass, most bigint) RETURNS bigint LANGUAGE plpgsql @settings@ AS $$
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
  IF of_table = '@schema@.receipt'::regclass THEN
    WITH gone AS (
      DELETE FROM @schema@.receipt WHERE ctid = ANY (ARRAY(
        SELECT ctid FROM @schema@.receipt WHERE expires_at < now() AND expires_at >= earliest
        ORDER BY expires_at LIMIT most FOR UPDATE SKIP LOCKED))
      RETURNING expires_at)
    SELECT count(*), max(expires_at) INTO deleted, latest FROM gone;
  ELSE
    -- Tombstones have expired at the beginning of 1970, and are left to `sweep_history_of`.
    WITH gone AS (
      DELETE FROM @schema@.history WHERE (expires_at < now()) IS TRUE AND ctid = ANY (ARRAY(
        SELECT ctid FROM @schema@.history WHERE expires_at < now() AND expires_at >= greatest(earliest, timestamptz 'epoch' + interval '1 ms')
        ORDER BY expires_at LIMIT most FOR UPDATE SKIP LOCKED))
      RETURNING expires_at, sequence)
    SELECT count(*), max(expires_at), max(sequence) INTO deleted, latest, highest FROM gone;
    IF highest > coalesce((SELECT sequence FROM @schema@.history_floor WHERE id = 1), 0) THEN
      INSERT INTO @schema@.history_floor AS f VALUES (1, highest) ON CONFLICT (id) DO UPDATE SET sequence = greatest(f.sequence, highest);
    END IF;
  END IF;
  go_on_from := extract(epoch FROM CASE WHEN deleted < most THEN now() ELSE latest END);
  IF begins_again THEN
    begin_again_at := began + 100 * (extract(epoch FROM clock_timestamp()) - began);
  END IF;
  PERFORM set_config(setting, ARRAY[go_on_from, begin_again_at]::text, false);
  RETURN deleted;
END $$;

-- The entry `latest` is a tombstone, or has expired. This deletes up to `most` of the oldest entries before it, and returns their number.
-- It deletes that entry too when it is alone. Each statement looks for it again, because the numbers can return once another session
-- has deleted it.
CREATE OR REPLACE FUNCTION @schema@.sweep_history_of(of_kind text, of_key text, latest bigint, most bigint)
RETURNS bigint LANGUAGE plpgsql @settings@ AS $$
DECLARE
  deleted bigint;
BEGIN
  DELETE FROM @schema@.history WHERE (kind = of_kind AND key = of_key) IS TRUE AND ctid = ANY (ARRAY(
    SELECT ctid FROM @schema@.history
    WHERE kind = of_kind AND key = of_key AND expires_at > 'epoch' AND sequence < (
      SELECT sequence FROM @schema@.history WHERE kind = of_kind AND key = of_key AND sequence = latest AND expires_at <= clock_timestamp())
    ORDER BY sequence LIMIT most FOR UPDATE SKIP LOCKED));
  GET DIAGNOSTICS deleted = ROW_COUNT;
  -- The search for an earlier entry goes backwards, so that it does not pass over all those that were deleted.
  DELETE FROM @schema@.history WHERE (kind = of_kind AND key = of_key) IS TRUE AND ctid = (
    SELECT ctid FROM @schema@.history
    WHERE kind = of_kind AND key = of_key AND sequence = latest AND expires_at <= clock_timestamp() AND (
      SELECT sequence FROM @schema@.history WHERE kind = of_kind AND key = of_key AND sequence < latest ORDER BY sequence DESC LIMIT 1) IS NULL
    FOR UPDATE SKIP LOCKED);
  RETURN deleted;
END $$;

-- Deletes up to `most` entries that are erased, and as many that have expired. Returns `most` if more may be left.
CREATE OR REPLACE FUNCTION @schema@.sweep_history(most bigint) RETURNS bigint LANGUAGE plpgsql @settings@ AS $$
DECLARE
  has_more boolean := false;
  deleted bigint;
  tombstone record;
BEGIN
  -- Up to a hundred erased histories take equal shares, so that a long one holds up no short one.
  FOR tombstone IN
    SELECT *, most / count(*) OVER () AS share, count(*) OVER () = least(most, 100) AS is_one_of_many FROM (
      SELECT kind, key, sequence FROM @schema@.history WHERE expires_at <= 'epoch' ORDER BY expires_at LIMIT least(most, 100)) tombstones
  LOOP
    deleted := @schema@.sweep_history_of(tombstone.kind, tombstone.key, tombstone.sequence, tombstone.share);
    IF deleted = tombstone.share OR tombstone.is_one_of_many THEN
      has_more := true;
    END IF;
  END LOOP;
  deleted := @schema@.sweep_expired('@schema@.history', most);
  RETURN CASE WHEN has_more THEN most ELSE deleted END;
END $$;

-- Writes rows of `suspect`, and deletes those without an interruption. They must outlast a replica, not this server, so they do not wait
-- for the disk.
CREATE OR REPLACE FUNCTION @schema@.mark_suspects(m_kind text[], m_work text[], m_crashes bigint[], m_interruptions bigint[])
RETURNS bigint LANGUAGE plpgsql @settings@ SET lock_timeout = '50ms' AS $$
BEGIN
  PERFORM set_config('synchronous_commit', 'off', true);
  DELETE FROM @schema@.suspect t USING unnest(m_kind, m_work, m_interruptions) m(kind, work, interruptions)
    WHERE m.interruptions = 0 AND t.kind = ANY (ARRAY[m.kind]) AND t.work = m.work;
  INSERT INTO @schema@.suspect
    SELECT *, now() FROM unnest(m_kind, m_work, m_crashes, m_interruptions) m(kind, work, crashes, interruptions) WHERE m.interruptions > 0
    ON CONFLICT (kind, work) DO UPDATE SET crashes = excluded.crashes, interruptions = excluded.interruptions, marked_at = now();
  RETURN cardinality(m_kind);
END $$;
