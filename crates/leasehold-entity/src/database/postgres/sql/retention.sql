-- One step of the correction of a kind's expiries; `database/retention.rs` explains the order. It visits up to `most` entries behind a
-- position, and moves their expiries to `keep_millis` after their commits: only to earlier times if it `shortens`, and else only to later ones.
-- It returns the last position, how many entries it has changed, and how many expire later than they should.
CREATE OR REPLACE FUNCTION @schema@.correct_expiries(of_kind text, keep_millis bigint, shortens boolean, from_key text, from_sequence bigint,
  most bigint)
RETURNS TABLE (changed bigint, too_late bigint, last_key text, last_sequence bigint)
LANGUAGE plpgsql @settings@ SET lock_timeout = '200ms' AS $$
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
  ignored := pg_advisory_xact_lock(hashtextextended('leasehold expiries @name@', 0));
  IF shortens THEN
    OPEN entries FOR SELECT key, sequence, committed_at, expires_at FROM @schema@.history
      WHERE kind = of_kind AND (key, sequence) > (from_key, from_sequence) ORDER BY key, sequence LIMIT most;
  ELSE
    OPEN entries FOR SELECT key, sequence, committed_at, expires_at FROM @schema@.history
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
      UPDATE @schema@.history SET expires_at = wanted
        WHERE kind = of_kind AND key = entry.key AND sequence = entry.sequence AND (expires_at > clock_timestamp()) IS TRUE;
      changed := changed + FOUND::int;
    ELSIF entry.expires_at > greatest(wanted, clock_timestamp()) THEN
      too_late := too_late + 1;
    END IF;
  END LOOP;
  CLOSE entries;
  RETURN NEXT;
END $$;
