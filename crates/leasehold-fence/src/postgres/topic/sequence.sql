
-- The sequence of arrivals gives the order of pending records. Logical replication copies the rows without the sequence,
-- so new records would get lower arrivals than old ones, and overtake them. An append cannot check that, because a read
-- would make serializable producers conflict. So each installation checks, and so does a look before it numbers.

-- Returns whether a pending record has an arrival that the sequence has yet to give. The snapshot is older than the
-- reading of the sequence, so a concurrent append cannot make this true.
CREATE OR REPLACE FUNCTION @schema@.topic_is_ahead_of_sequence(t text) RETURNS boolean
LANGUAGE plpgsql STABLE
AS $$
DECLARE
  issued CONSTANT bigint := coalesce(pg_sequence_last_value('@schema@.topic_pending_arrival_seq'), 0);
BEGIN
  RETURN (SELECT p.arrival FROM @schema@.topic_pending p WHERE p.topic = t AND p.arrival > issued ORDER BY p.arrival LIMIT 1) IS NOT NULL;
END$$;

-- Returns whether that is so in any topic.
CREATE OR REPLACE FUNCTION @schema@.topic_is_sequence_behind() RETURNS boolean
LANGUAGE plpgsql STABLE @entry@
AS $$
DECLARE
  t text COLLATE "C" := '';
BEGIN
  LOOP
    t := (SELECT p.topic FROM @schema@.topic_pending p WHERE p.topic > t ORDER BY p.topic LIMIT 1);
    IF t IS NULL OR @schema@.topic_is_ahead_of_sequence(t) THEN
      RETURN t IS NOT NULL;
    END IF;
  END LOOP;
END$$;

-- Sets a sequence that is behind, and moves the records that were appended meanwhile behind the older ones. Only their
-- times tell the two apart.
CREATE OR REPLACE FUNCTION @schema@.topic_advance_sequence() RETURNS void
LANGUAGE plpgsql @entry@ SET lock_timeout = '2s'
AS $$
DECLARE
  issued bigint;
  highest bigint;
  moved_at timestamptz;
BEGIN
  IF NOT @schema@.topic_is_sequence_behind() THEN
    RETURN;
  ELSIF current_setting('transaction_isolation') <> 'read committed' THEN
    RAISE feature_not_supported USING MESSAGE = 'the sequence of the topics in @schema@ is behind their records, '
      'as after logical replication: run `leasehold doctor --migrate --store URL` as the owner';
  END IF;
  -- Each session that has read the sequence keeps a lock on it. So a second one must fail, or the two would deadlock.
  IF NOT pg_try_advisory_xact_lock(@schema@.topic_lock('', 'sequence')) THEN
    RAISE lock_not_available USING MESSAGE = 'another session is setting the sequence of the topics in @schema@: try again';
  END IF;
  BEGIN
    LOCK TABLE @schema@.topic_pending IN SHARE ROW EXCLUSIVE MODE;
  EXCEPTION WHEN lock_not_available THEN
    RAISE lock_not_available USING MESSAGE = 'the sequence of the topics in @schema@ is behind their records, as after '
      'logical replication, and cannot be set beside an open transaction that has appended: commit that transaction';
  END;
  issued := coalesce(pg_sequence_last_value('@schema@.topic_pending_arrival_seq'), 0);
  SELECT max(p.arrival), max(p.added_at) INTO highest, moved_at FROM @schema@.topic_pending p WHERE p.arrival > issued;
  IF highest IS NULL THEN
    RETURN;
  END IF;
  WITH later AS (DELETE FROM @schema@.topic_pending p WHERE p.arrival <= issued AND p.added_at > moved_at RETURNING p.*)
  INSERT INTO @schema@.topic_pending (arrival, added_at, id, topic, key, trace, value) OVERRIDING SYSTEM VALUE
    SELECT highest + l.arrival, l.added_at, l.id, l.topic, l.key, l.trace, l.value FROM later l;
  -- A setval would outlast a rollback of the move, and nothing would then show the wrong order.
  EXECUTE format('ALTER SEQUENCE @schema@.topic_pending_arrival_seq RESTART WITH %s', highest + issued);
  RAISE LOG 'the sequence of the topics in @schema@ was behind their records, and goes on from %',
    nextval('@schema@.topic_pending_arrival_seq');
END$$;

REVOKE ALL ON FUNCTION @schema@.topic_is_ahead_of_sequence FROM PUBLIC;
