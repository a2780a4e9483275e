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
CREATE FUNCTION leasehold.acquire(p_name text, p_replica text, p_attempt bytea, p_ttl bigint, p_floor bigint, p_witness bigint, p_trace text, p_ear bigint) RETURNS text[]
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET lock_timeout TO '1s'
    AS $$BEGIN RETURN "leasehold".take(p_name, p_replica, p_attempt, p_ttl, p_floor, p_witness, p_trace, p_ear); END$$;
CREATE FUNCTION leasehold.admit(p_resource text, p_lease text, p_fence bigint, p_remember boolean, OUT answer text, OUT highest bigint) RETURNS record
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET lock_timeout TO '1s'
    AS $$
DECLARE
  issued bigint;
BEGIN
  SELECT m.fence INTO highest FROM "leasehold".mark m WHERE m.resource = p_resource AND m.lease = p_lease;
  IF highest > p_fence THEN answer := 'stale'; RETURN; END IF;
  SELECT t.counter INTO issued FROM "leasehold".lease t WHERE t.name = p_lease;
  IF issued IS NULL OR issued < p_fence THEN answer := 'never'; highest := issued; RETURN; END IF;
  IF p_remember AND highest IS DISTINCT FROM p_fence THEN
    INSERT INTO "leasehold".mark AS m (resource, lease, fence) VALUES (p_resource, p_lease, p_fence)
      ON CONFLICT (resource, lease) DO UPDATE SET fence = greatest(m.fence, p_fence)
      RETURNING m.fence INTO highest;
  END IF;
  answer := CASE WHEN highest > p_fence THEN 'stale' ELSE 'accepted' END;
END$$;
CREATE FUNCTION leasehold.after(ttl bigint) RETURNS timestamp with time zone
    LANGUAGE sql
    RETURN (clock_timestamp() + ((ttl)::double precision * '00:00:00.000001'::interval));
CREATE FUNCTION leasehold.announce(p_lease text, p_id bytea, p_replica text, p_priority integer, p_ttl bigint) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET lock_timeout TO '1s'
    AS $$
DECLARE
  at timestamptz := clock_timestamp();
BEGIN
  UPDATE "leasehold".candidate c SET until = at + "leasehold".span(p_ttl), priority = p_priority, replica = p_replica
    WHERE c.lease = p_lease AND c.id = p_id AND c.until > at;
  IF FOUND THEN RETURN; END IF;
  -- Those that are over make room; whoever is busy with one of them removes it himself.
  DELETE FROM "leasehold".candidate c WHERE c.joined IN (
    SELECT d.joined FROM "leasehold".candidate d WHERE d.lease = p_lease AND d.until <= at FOR UPDATE SKIP LOCKED);
  INSERT INTO "leasehold".candidate AS c (lease, id, replica, priority, until)
    VALUES (p_lease, p_id, p_replica, p_priority, at + "leasehold".span(p_ttl))
    ON CONFLICT (lease, id) DO UPDATE SET until = excluded.until, priority = p_priority, replica = p_replica;
END$$;
CREATE FUNCTION leasehold.candidates(p_lease text) RETURNS TABLE(joined bigint, id bytea, replica text, priority integer)
    LANGUAGE sql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$SELECT c.joined, c.id, c.replica, c.priority FROM "leasehold".candidate c
  WHERE c.lease = p_lease AND c.until > clock_timestamp()$$;
CREATE FUNCTION leasehold.channel(kind text, name text) RETURNS text
    LANGUAGE sql STABLE
    AS $$SELECT 'lh_' || left(encode(sha256(convert_to('leasehold:' || kind || ':' || name, 'UTF8')), 'hex'), 40)$$;
CREATE FUNCTION leasehold.drain(p_inbox text, p_portion integer, p_age bigint) RETURNS TABLE(number bigint, sender text, lease text, kind text, body bytea, trace text, fresh boolean)
    LANGUAGE sql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET lock_timeout TO '1s'
    AS $$
  WITH taken AS (
    DELETE FROM "leasehold".letter t WHERE t.number IN (
      SELECT n.number FROM "leasehold".letter n WHERE n.inbox = p_inbox
        ORDER BY n.number LIMIT p_portion FOR UPDATE SKIP LOCKED)
    RETURNING t.*
  )
  SELECT g.number, g.sender, g.lease, g.kind, g.body, g.trace, g.posted >= clock_timestamp() - "leasehold".span(p_age)
    FROM taken g ORDER BY g.number
$$;
SET default_tablespace = '';
SET default_table_access_method = heap;
CREATE TABLE leasehold.lease (
    name text NOT NULL COLLATE pg_catalog."C",
    counter bigint NOT NULL,
    replica text,
    attempt bytea,
    since timestamp with time zone,
    until timestamp with time zone,
    trace text,
    witness bigint,
    heir text,
    heir_until timestamp with time zone,
    fate text,
    past_fence bigint,
    past_replica text,
    past_attempt bytea,
    older_attempt bytea,
    past_trace text,
    forced_by text,
    forced_why text,
    noted bigint
)
WITH (fillfactor='50', autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_threshold='500');
CREATE FUNCTION leasehold.ended(l leasehold.lease, fate text, trace text) RETURNS leasehold.lease
    LANGUAGE plpgsql
    AS $$
BEGIN
  l.fate := ended.fate;
  l.past_fence := l.counter;
  l.past_replica := l.replica;
  l.older_attempt := l.past_attempt;
  l.past_attempt := l.attempt;
  l.past_trace := coalesce(ended.trace, l.trace);
  l.forced_by := NULL; l.forced_why := NULL;
  l.replica := NULL; l.attempt := NULL; l.since := NULL; l.until := NULL; l.trace := NULL; l.witness := NULL;
  RETURN l;
END$$;
CREATE FUNCTION leasehold.fenced(resource text, lease text, presented bigint, max_jump bigint DEFAULT NULL::bigint) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE
  highest bigint;
BEGIN
  IF presented IS NULL OR presented NOT BETWEEN 1 AND 9007199254740991 THEN
    RAISE EXCEPTION USING ERRCODE = 'LH004', DETAIL = coalesce(presented::text, 'none'),
      MESSAGE = format('%s is not a fence token: tokens are whole numbers from 1 to 9007199254740991',
        coalesce(presented::text, 'nothing'));
  END IF;
  LOOP
    SELECT m.fence INTO highest FROM "leasehold".mark m WHERE m.resource = fenced.resource AND m.lease = fenced.lease;
    IF highest = presented THEN
      -- Shared: writes under one fence do not wait for each other, and a raise waits for all of them.
      PERFORM FROM "leasehold".mark m
        WHERE m.resource = fenced.resource AND m.lease = fenced.lease AND m.fence = presented FOR SHARE;
      EXIT WHEN FOUND;
    ELSIF presented < highest THEN
      RAISE EXCEPTION USING ERRCODE = 'LH001', DETAIL = presented || ' ' || highest,
        MESSAGE = format('stale fence %s: resource %s has accepted %s; this holder''s lease is over, stop its work',
          presented, resource, highest);
    ELSIF presented - highest > max_jump THEN
      RAISE EXCEPTION USING ERRCODE = 'LH003', DETAIL = presented || ' ' || highest,
        MESSAGE = format('fence %s is more than %s above %s, the highest that resource %s has accepted',
          presented, max_jump, highest, resource);
    ELSIF highest IS NULL THEN
      INSERT INTO "leasehold".mark VALUES (fenced.resource, fenced.lease, presented) ON CONFLICT DO NOTHING;
      EXIT WHEN FOUND;
    ELSE
      -- Not from a shared lock: two who held one would wait for each other.
      UPDATE "leasehold".mark m SET fence = presented
        WHERE m.resource = fenced.resource AND m.lease = fenced.lease AND m.fence < presented;
      EXIT WHEN FOUND;
    END IF;
    -- Somebody raised it meanwhile: look again.
  END LOOP;
END$$;
CREATE FUNCTION leasehold.following(counter bigint, floor bigint) RETURNS bigint
    LANGUAGE sql
    RETURN GREATEST((GREATEST(counter, floor) + 1), (floor((EXTRACT(epoch FROM clock_timestamp()) * (1000)::numeric)))::bigint);
CREATE FUNCTION leasehold.force(p_name text, p_by text, p_why text, OUT answer text, OUT fence bigint, OUT holder text, OUT problem text) RETURNS record
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET lock_timeout TO '1s'
    AS $$
DECLARE
  l "leasehold".lease;
BEGIN
  answer := 'vacant';
  SELECT * INTO l FROM "leasehold".lease t WHERE t.name = p_name FOR UPDATE;
  IF l.name IS NULL THEN RETURN; END IF;
  problem := "leasehold".problem(l);
  IF problem IS NOT NULL THEN answer := 'damaged'; RETURN; END IF;
  l := "leasehold".standing(l, clock_timestamp());
  IF l.replica IS NULL THEN RETURN; END IF;
  answer := 'forced'; fence := l.counter; holder := l.replica;
  l := "leasehold".ended(l, 'forced', NULL);
  l.forced_by := p_by; l.forced_why := p_why;
  IF l.noted IS NOT NULL THEN
    DELETE FROM "leasehold".note n WHERE n.lease = p_name;
    l.noted := NULL;
  END IF;
  PERFORM "leasehold".save(l);
END$$;
CREATE FUNCTION leasehold.give(p_name text, p_replica text, p_attempt bytea, p_fence bigint, p_heir text, p_window bigint, p_note bytea, p_note_from bigint, p_trace text, p_ear bigint) RETURNS text[]
    LANGUAGE plpgsql SECURITY DEFINER
    AS $$
DECLARE
  answer pg_catalog.text[];
BEGIN
  IF p_heir IS NULL AND p_note IS NULL THEN
    UPDATE "leasehold".lease t
      SET fate = 'released', past_fence = t.counter, past_replica = t.replica, older_attempt = t.past_attempt,
        past_attempt = t.attempt, past_trace = coalesce(p_trace, t.trace),
        replica = NULL, attempt = NULL, since = NULL, until = NULL, trace = NULL
      WHERE t.name OPERATOR(pg_catalog.=) p_name
        AND CASE WHEN "leasehold".is_plain(t, p_replica, p_attempt, p_fence)
          THEN pg_catalog.pg_try_advisory_xact_lock(p_ear) END;
    IF FOUND THEN RETURN ARRAY['released']; END IF;
  END IF;
  SELECT ARRAY[e.answer, e.holder, e.fence::pg_catalog.text, e.highest::pg_catalog.text, e.problem] INTO answer
    FROM "leasehold".part(p_name, p_replica, p_attempt, p_fence, p_heir, p_window, p_note, p_note_from, p_trace) e;
  RETURN answer;
END$$;
CREATE FUNCTION leasehold.guard() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $_$
DECLARE
  setting CONSTANT text := coalesce(TG_ARGV[2], 'leasehold.fence');
  presented CONSTANT text := coalesce(current_setting(setting, true), '');
BEGIN
  IF presented !~ '^[0-9]{1,16}$' THEN
    RAISE EXCEPTION USING ERRCODE = 'LH002', DETAIL = TG_ARGV[0],
      MESSAGE = format('%I.%I takes writes only under a fence of lease %s', TG_TABLE_SCHEMA, TG_TABLE_NAME, TG_ARGV[1]),
      HINT = format('In the transaction of the write: SELECT set_config(%L, the fence, true)', setting);
  END IF;
  PERFORM "leasehold".fenced(TG_ARGV[0], TG_ARGV[1], presented::bigint);
  RETURN NULL;
END$_$;
CREATE FUNCTION leasehold.is_free(l leasehold.lease, floor bigint, attempt bytea) RETURNS boolean
    LANGUAGE sql IMMUTABLE
    RETURN ((num_nulls((l).replica, (l).attempt, (l).since, (l).until, (l).trace, (l).witness, (l).heir, (l).heir_until, (l).forced_by, (l).forced_why, (l).noted) = 11) AND ((l).counter > 0) AND (GREATEST((l).counter, floor) < '9007199254740991'::bigint) AND (((attempt = (l).past_attempt) OR (attempt = (l).older_attempt)) IS NOT TRUE));
CREATE FUNCTION leasehold.is_plain(l leasehold.lease, replica text, attempt bytea, fence bigint) RETURNS boolean
    LANGUAGE sql
    RETURN (((l).attempt = attempt) AND ((l).counter = fence) AND ((l).replica = replica) AND ((l).until > clock_timestamp()) AND (num_nulls((l).witness, (l).heir, (l).heir_until, (l).forced_by, (l).forced_why, (l).noted) = 6) AND ((l).fate = 'released'::text) AND ((l).past_fence > 0) AND (octet_length((l).past_attempt) = 16) AND ((octet_length((l).past_replica) >= 1) AND (octet_length((l).past_replica) <= 200)) AND ((octet_length((l).older_attempt) = 16) IS NOT FALSE));
CREATE FUNCTION leasehold.judge(p_name text, p_replica text, p_attempt bytea, p_ttl bigint, p_floor bigint, p_witness bigint, p_trace text, OUT answer text, OUT fence bigint, OUT holder text, OUT micros bigint, OUT fate text, OUT past_fence bigint, OUT past_replica text, OUT past_trace text, OUT forced_by text, OUT forced_why text, OUT note bytea, OUT note_from bigint, OUT problem text) RETURNS record
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET lock_timeout TO '1s'
    AS $$
DECLARE
  l "leasehold".lease;
  at timestamptz;
  locked boolean := false;
BEGIN
  LOOP
    -- Most bids of a waiting crowd meet a living claim. They are answered without the row's lock, for which the
    -- holder's renewals would have to queue.
    IF locked THEN
      SELECT * INTO l FROM "leasehold".lease t WHERE t.name = p_name FOR UPDATE;
    ELSE
      SELECT * INTO l FROM "leasehold".lease t WHERE t.name = p_name;
    END IF;
    at := clock_timestamp();
    IF l.name IS NULL THEN
      IF p_floor >= 9007199254740991 THEN answer := 'exhausted'; fence := p_floor; RETURN; END IF;
      fence := "leasehold".following(0, p_floor);
      INSERT INTO "leasehold".lease (name, counter, replica, attempt, since, until, trace, witness)
        VALUES (p_name, fence, p_replica, p_attempt, at, at + "leasehold".span(p_ttl), p_trace, p_witness)
        ON CONFLICT (name) DO NOTHING;
      IF FOUND THEN
        PERFORM "leasehold".tell(p_name);
        answer := 'granted';
        RETURN;
      END IF;
      locked := true;
      CONTINUE;
    END IF;
    problem := "leasehold".problem(l);
    IF problem IS NOT NULL THEN answer := 'damaged'; RETURN; END IF;
    l := "leasehold".standing(l, at);
    IF l.attempt <> p_attempt THEN
      answer := 'held'; fence := l.counter; holder := l.replica; micros := "leasehold".micros(l.until - at);
      RETURN;
    END IF;
    IF l.heir <> p_replica THEN
      answer := 'reserved'; fence := l.counter; holder := l.heir; micros := "leasehold".micros(l.heir_until - at);
      RETURN;
    END IF;
    -- A request that was on its way for longer than its own term lasted must not begin another one.
    IF p_attempt IN (l.past_attempt, l.older_attempt) THEN answer := 'spent'; RETURN; END IF;
    fence := greatest(l.counter, p_floor);
    IF l.attempt IS NULL AND fence >= 9007199254740991 THEN answer := 'exhausted'; RETURN; END IF;
    EXIT WHEN locked;
    locked := true;
  END LOOP;
  answer := 'granted';
  fate := l.fate; past_fence := l.past_fence; past_replica := l.past_replica; past_trace := l.past_trace;
  forced_by := l.forced_by; forced_why := l.forced_why;
  IF l.attempt = p_attempt THEN
    -- The same attempt gets the same answer, and is extended as by a renewal.
    fence := l.counter;
    UPDATE "leasehold".lease t SET until = at + "leasehold".span(p_ttl) WHERE t.name = p_name;
    IF l.noted IS NOT NULL THEN
      SELECT n.bytes, n.written_under INTO note, note_from FROM "leasehold".note n
        WHERE n.lease = p_name AND n.given_to = l.counter;
    END IF;
    RETURN;
  END IF;
  fence := "leasehold".following(l.counter, p_floor);
  IF l.noted IS NOT NULL THEN
    UPDATE "leasehold".note n SET given_to = judge.fence WHERE n.lease = p_name AND n.given_to IS NULL
      RETURNING n.bytes, n.written_under INTO note, note_from;
    IF NOT FOUND THEN
      -- It was given to a term before, which left none.
      DELETE FROM "leasehold".note n WHERE n.lease = p_name;
      l.noted := NULL;
    END IF;
  END IF;
  l.counter := fence; l.replica := p_replica; l.attempt := p_attempt; l.since := at;
  l.until := at + "leasehold".span(p_ttl); l.trace := p_trace; l.witness := p_witness;
  l.heir := NULL; l.heir_until := NULL;
  PERFORM "leasehold".save(l);
END$$;
CREATE FUNCTION leasehold.look(p_names text[], p_prefix text) RETURNS TABLE(name text, problem text, counter bigint, replica text, attempt bytea, micros bigint, held_for bigint, witness bigint, heir text, heir_micros bigint, fate text, past_fence bigint, past_replica text, past_trace text, forced_by text, forced_why text)
    LANGUAGE sql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
  SELECT t.name, t.problem, s.counter, s.replica, s.attempt, "leasehold".micros(s.until - t.at),
    "leasehold".micros(t.at - s.since), s.witness, s.heir, "leasehold".micros(s.heir_until - t.at), s.fate, s.past_fence,
    s.past_replica, s.past_trace, s.forced_by, s.forced_why
  FROM (
    SELECT (u.l).name, u.l, "leasehold".problem(u.l) AS problem, clock_timestamp() AS at FROM (
      -- Apart, so that both find their rows by the index.
      SELECT a AS l FROM "leasehold".lease a WHERE a.name = ANY (p_names)
      UNION ALL
      SELECT b FROM "leasehold".lease b WHERE p_names IS NULL AND b.name >= p_prefix AND starts_with(b.name, p_prefix)
    ) u
    OFFSET 0
  ) t
  LEFT JOIN LATERAL (SELECT (st).* FROM (SELECT "leasehold".standing(t.l, t.at) AS st OFFSET 0) one WHERE t.problem IS NULL) s
    ON true
  ORDER BY t.name
$$;
CREATE FUNCTION leasehold.micros(span interval) RETURNS bigint
    LANGUAGE sql IMMUTABLE
    AS $$SELECT greatest(0, ceil(extract(epoch FROM span) * 1000000))::bigint$$;
CREATE FUNCTION leasehold.part(p_name text, p_replica text, p_attempt bytea, p_fence bigint, p_heir text, p_window bigint, p_note bytea, p_note_from bigint, p_trace text, OUT answer text, OUT holder text, OUT fence bigint, OUT highest bigint, OUT problem text) RETURNS record
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET lock_timeout TO '1s'
    AS $$
DECLARE
  l "leasehold".lease;
  at timestamptz;
BEGIN
  SELECT * INTO l FROM "leasehold".lease t WHERE t.name = p_name FOR UPDATE;
  at := clock_timestamp();
  IF l.name IS NULL THEN answer := 'over'; RETURN; END IF;
  problem := "leasehold".problem(l);
  IF problem IS NOT NULL THEN answer := 'damaged'; RETURN; END IF;
  -- Whoever releases lives, whether its witness is seen or not.
  IF (l.replica = p_replica AND l.attempt = p_attempt AND l.counter = p_fence AND l.until > at) IS NOT TRUE THEN
    l := "leasehold".standing(l, at);
    answer := 'over'; highest := l.counter; holder := l.replica;
    IF holder IS NOT NULL THEN fence := l.counter; END IF;
    RETURN;
  END IF;
  l := "leasehold".ended(l, CASE WHEN p_heir IS NULL THEN 'released' ELSE 'handed-off' END, p_trace);
  IF p_heir IS NOT NULL THEN
    l.heir := p_heir; l.heir_until := at + "leasehold".span(p_window);
  END IF;
  IF l.noted IS NOT NULL AND p_note IS NULL THEN
    DELETE FROM "leasehold".note n WHERE n.lease = p_name;
  END IF;
  IF p_note IS NOT NULL THEN
    INSERT INTO "leasehold".note AS n (lease, written_under, bytes) VALUES (p_name, p_note_from, p_note)
      ON CONFLICT (lease) DO UPDATE SET written_under = p_note_from, given_to = NULL, bytes = p_note;
  END IF;
  l.noted := CASE WHEN p_note IS NOT NULL THEN p_note_from END;
  PERFORM "leasehold".save(l);
  answer := 'released';
END$$;
CREATE FUNCTION leasehold.post(p_inbox text, p_sender text, p_lease text, p_kind text, p_body bytea, p_trace text, p_most integer, p_age bigint) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET lock_timeout TO '1s'
    AS $$
BEGIN
  PERFORM set_config('synchronous_commit', 'off', true);
  DELETE FROM "leasehold".letter g WHERE g.number IN (
    SELECT d.number FROM (
      SELECT n.number, n.posted, row_number() OVER (ORDER BY n.number DESC) AS place
        FROM "leasehold".letter n WHERE n.inbox = p_inbox
    ) d WHERE d.place >= p_most OR d.posted < clock_timestamp() - "leasehold".span(p_age));
  INSERT INTO "leasehold".letter (inbox, sender, lease, kind, body, trace, posted)
    VALUES (p_inbox, p_sender, p_lease, p_kind, p_body, p_trace, clock_timestamp());
  PERFORM pg_notify("leasehold".channel('mail', p_inbox), '');
END$$;
CREATE FUNCTION leasehold.problem(l leasehold.lease) RETURNS text
    LANGUAGE sql IMMUTABLE
    AS $$SELECT CASE
  WHEN l.counter NOT BETWEEN 1 AND 9007199254740991 THEN 'counter is no fence'
  WHEN (l.replica IS NULL) <> (l.attempt IS NULL) OR (l.replica IS NULL) <> (l.since IS NULL)
    OR (l.replica IS NULL) <> (l.until IS NULL) THEN 'its term is not whole'
  WHEN octet_length(l.attempt) <> 16 THEN 'attempt has not 16 bytes'
  WHEN octet_length(l.replica) NOT BETWEEN 1 AND 200 THEN 'replica is no replica id'
  WHEN l.replica IS NULL AND (l.trace IS NOT NULL OR l.witness IS NOT NULL) THEN 'trace or witness belongs to no term'
  WHEN (l.heir IS NULL) <> (l.heir_until IS NULL) THEN 'its heir is not whole'
  WHEN l.heir IS NOT NULL AND l.replica IS NOT NULL THEN 'it is held, and kept for an heir'
  WHEN (l.fate IS NULL) <> (l.past_fence IS NULL) OR (l.fate IS NULL) <> (l.past_replica IS NULL)
    OR (l.fate IS NULL) <> (l.past_attempt IS NULL) THEN 'its past is not whole'
  WHEN l.fate NOT IN ('released', 'handed-off', 'expired', 'crashed', 'forced') THEN 'fate is no fate'
  WHEN l.past_fence NOT BETWEEN 1 AND 9007199254740991 THEN 'past_fence is no fence'
  WHEN octet_length(l.past_attempt) <> 16 OR octet_length(l.older_attempt) <> 16 THEN 'a past attempt has not 16 bytes'
  WHEN l.fate = 'forced' AND (l.forced_by IS NULL OR l.forced_why IS NULL) THEN 'who forced it, or why, is missing'
END$$;
CREATE FUNCTION leasehold.release(p_name text, p_replica text, p_attempt bytea, p_fence bigint, p_heir text, p_window bigint, p_note bytea, p_note_from bigint, p_trace text, p_ear bigint) RETURNS text[]
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET lock_timeout TO '1s'
    AS $$BEGIN
  RETURN "leasehold".give(p_name, p_replica, p_attempt, p_fence, p_heir, p_window, p_note, p_note_from, p_trace, p_ear);
END$$;
CREATE FUNCTION leasehold.renew(p_names text[], p_replicas text[], p_attempts bytea[], p_fences bigint[], p_ttls bigint[]) RETURNS TABLE(place bigint, answer text, holder text, fence bigint, highest bigint, problem text)
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET lock_timeout TO '1s'
    AS $$
DECLARE
  at timestamptz;
BEGIN
  -- In one order for all, so that no two batches wait for each other.
  PERFORM 1 FROM "leasehold".lease t WHERE t.name = ANY (p_names) ORDER BY t.name FOR UPDATE;
  at := clock_timestamp();
  RETURN QUERY
  WITH asked AS (
    SELECT * FROM unnest(p_names, p_replicas, p_attempts, p_fences, p_ttls)
      WITH ORDINALITY AS a(name, replica, attempt, fence, ttl, place)
  ), judged AS (
    SELECT a.place, a.name, a.ttl, l, p.problem,
      CASE
        WHEN p.problem IS NOT NULL THEN 'damaged'
        WHEN (l.replica = a.replica AND l.attempt = a.attempt AND l.counter = a.fence AND l.until > at) IS NOT TRUE
          THEN 'over'
        WHEN l.witness IS NOT NULL AND "leasehold".silent(l.witness) THEN 'unwitnessed'
        ELSE 'renewed'
      END AS answer
    FROM asked a
      LEFT JOIN "leasehold".lease l ON l.name = a.name
      LEFT JOIN LATERAL (SELECT "leasehold".problem(l) WHERE l.name IS NOT NULL) AS p(problem) ON true
  ), extended AS (
    UPDATE "leasehold".lease t SET until = at + "leasehold".span(j.ttl) FROM judged j
      WHERE t.name = j.name AND j.answer = 'renewed'
  )
  SELECT j.place, j.answer, s.replica, CASE WHEN s.replica IS NOT NULL THEN s.counter END, (j.l).counter, j.problem
    FROM judged j
      LEFT JOIN LATERAL (SELECT ("leasehold".standing(j.l, at)).* WHERE j.answer = 'over' AND (j.l).name IS NOT NULL) s ON true
    ORDER BY j.place;
END$$;
CREATE FUNCTION leasehold.save(l leasehold.lease) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
  UPDATE "leasehold".lease t SET
    counter = l.counter, replica = l.replica, attempt = l.attempt, since = l.since, until = l.until, trace = l.trace,
    witness = l.witness, heir = l.heir, heir_until = l.heir_until, fate = l.fate, past_fence = l.past_fence,
    past_replica = l.past_replica, past_attempt = l.past_attempt, older_attempt = l.older_attempt,
    past_trace = l.past_trace, forced_by = l.forced_by, forced_why = l.forced_why, noted = l.noted
  WHERE t.name = l.name;
  PERFORM "leasehold".tell(l.name);
END$$;
CREATE FUNCTION leasehold.silent(witness bigint) RETURNS boolean
    LANGUAGE sql
    AS $$SELECT pg_try_advisory_xact_lock_shared(witness)$$;
CREATE FUNCTION leasehold.silent_of(p_witnesses bigint[]) RETURNS SETOF bigint
    LANGUAGE sql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$SELECT w FROM unnest(p_witnesses) AS w WHERE "leasehold".silent(w)$$;
CREATE FUNCTION leasehold.span(micros bigint) RETURNS interval
    LANGUAGE sql IMMUTABLE
    AS $$SELECT micros * interval '1 microsecond'$$;
CREATE FUNCTION leasehold.standing(l leasehold.lease, at timestamp with time zone) RETURNS leasehold.lease
    LANGUAGE plpgsql
    AS $$
BEGIN
  IF l.until <= at THEN
    l := "leasehold".ended(l, 'expired', NULL);
  ELSIF l.witness IS NOT NULL AND "leasehold".silent(l.witness) THEN
    l := "leasehold".ended(l, 'crashed', NULL);
  END IF;
  IF l.heir_until <= at THEN
    l.heir := NULL; l.heir_until := NULL;
  END IF;
  RETURN l;
END$$;
CREATE FUNCTION leasehold.take(p_name text, p_replica text, p_attempt bytea, p_ttl bigint, p_floor bigint, p_witness bigint, p_trace text, p_ear bigint) RETURNS text[]
    LANGUAGE plpgsql SECURITY DEFINER
    AS $$
DECLARE
  answer pg_catalog.text[];
BEGIN
  UPDATE "leasehold".lease t
    SET counter = "leasehold".following(t.counter, p_floor), replica = p_replica, attempt = p_attempt,
      since = pg_catalog.clock_timestamp(), until = "leasehold".after(p_ttl), trace = p_trace, witness = p_witness
    WHERE t.name OPERATOR(pg_catalog.=) p_name
      AND CASE WHEN "leasehold".is_free(t, p_floor, p_attempt) THEN pg_catalog.pg_try_advisory_xact_lock(p_ear) END
    RETURNING ARRAY['granted', t.counter::pg_catalog.text, NULL, NULL, t.fate, t.past_fence::pg_catalog.text, t.past_replica,
      t.past_trace]
    INTO answer;
  IF answer IS NULL THEN
    SELECT ARRAY[j.answer, j.fence::pg_catalog.text, j.holder, j.micros::pg_catalog.text, j.fate, j.past_fence::pg_catalog.text,
        j.past_replica, j.past_trace, j.forced_by, j.forced_why, pg_catalog.encode(j.note, 'hex'), j.note_from::pg_catalog.text,
        j.problem]
      INTO answer
      FROM "leasehold".judge(p_name, p_replica, p_attempt, p_ttl, p_floor, p_witness, p_trace) j;
  END IF;
  RETURN answer;
END$$;
CREATE FUNCTION leasehold.tell(name text) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
  channel CONSTANT text := "leasehold".channel('lease', name);
BEGIN
  IF NOT pg_try_advisory_xact_lock('1649502553877936448'::bigint + ('x' || substr(channel, 4, 2))::bit(8)::integer % 32) THEN
    PERFORM pg_notify('lh_bff95c8b47537874e4eae50f2da1971bf023aeae', name), pg_notify(channel, name);
  END IF;
END$$;
CREATE FUNCTION leasehold.version() RETURNS integer
    LANGUAGE sql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$SELECT version FROM "leasehold".layout$$;
CREATE FUNCTION leasehold.withdraw(p_lease text, p_id bytea) RETURNS void
    LANGUAGE sql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET lock_timeout TO '1s'
    AS $$DELETE FROM "leasehold".candidate c WHERE c.lease = p_lease AND c.id = p_id$$;
CREATE TABLE leasehold.candidate (
    joined bigint NOT NULL,
    lease text NOT NULL COLLATE pg_catalog."C",
    id bytea NOT NULL,
    replica text NOT NULL,
    priority integer NOT NULL,
    until timestamp with time zone NOT NULL
)
WITH (fillfactor='50');
ALTER TABLE leasehold.candidate ALTER COLUMN joined ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME leasehold.candidate_joined_seq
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
CREATE TABLE leasehold.letter (
    number bigint NOT NULL,
    inbox text NOT NULL COLLATE pg_catalog."C",
    sender text NOT NULL,
    lease text NOT NULL,
    kind text NOT NULL,
    body bytea NOT NULL,
    trace text,
    posted timestamp with time zone NOT NULL
);
ALTER TABLE leasehold.letter ALTER COLUMN number ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME leasehold.letter_number_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE TABLE leasehold.mark (
    resource text NOT NULL COLLATE pg_catalog."C",
    lease text NOT NULL COLLATE pg_catalog."C",
    fence bigint NOT NULL,
    CONSTRAINT mark_fence_check CHECK (((fence >= 1) AND (fence <= '9007199254740991'::bigint)))
)
WITH (fillfactor='50');
CREATE TABLE leasehold.note (
    lease text NOT NULL COLLATE pg_catalog."C",
    written_under bigint NOT NULL,
    given_to bigint,
    bytes bytea NOT NULL
);
INSERT INTO leasehold.layout VALUES (true, 1);
INSERT INTO leasehold.lease VALUES ('noted {ä}%', 1798163913940, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, 'released', 1798163913940, 'web-2', '\xe2cd8a4e617f9b8018f11e494b6e9062', '\x8dea832e6d15b4e6b08c81ffb710ae43', NULL, NULL, NULL, 1798163913940);
INSERT INTO leasehold.lease VALUES ('forced', 1798163914424, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, 'forced', 1798163914424, 'web-1', '\x72cf5136028ca84a1314a8762b721714', NULL, NULL, 'ops', 'is "stuck" = 100%', NULL);
INSERT INTO leasehold.lease VALUES ('expired', 1798163915371, 'web-2', '\x7aa500f789202b84408dbed4c3a264c1', '2020-01-01 01:58:35.371573+00', '2020-01-01 01:58:38.371573+00', NULL, NULL, NULL, NULL, 'released', 1798163915019, 'web-1', '\x5dab3d1395630dbff3310bd00868dbf7', NULL, NULL, NULL, NULL, 1798163915019);
INSERT INTO leasehold.mark VALUES ('disk:{ö}', 'noted {ä}%', 1798163913940);
INSERT INTO leasehold.note VALUES ('noted {ä}%', 1798163913940, NULL, '\x610d0a00c3a40a');
INSERT INTO leasehold.note VALUES ('expired', 1798163915019, 1798163915371, '\x610d0a00c3a40a');
SELECT pg_catalog.setval('leasehold.candidate_joined_seq', 1, false);
SELECT pg_catalog.setval('leasehold.letter_number_seq', 1, false);
ALTER TABLE ONLY leasehold.candidate
    ADD CONSTRAINT candidate_lease_id_key UNIQUE (lease, id);
ALTER TABLE ONLY leasehold.candidate
    ADD CONSTRAINT candidate_pkey PRIMARY KEY (joined);
ALTER TABLE ONLY leasehold.layout
    ADD CONSTRAINT layout_pkey PRIMARY KEY (one);
ALTER TABLE ONLY leasehold.lease
    ADD CONSTRAINT lease_pkey PRIMARY KEY (name);
ALTER TABLE ONLY leasehold.letter
    ADD CONSTRAINT letter_pkey PRIMARY KEY (number);
ALTER TABLE ONLY leasehold.mark
    ADD CONSTRAINT mark_pkey PRIMARY KEY (resource, lease);
ALTER TABLE ONLY leasehold.note
    ADD CONSTRAINT note_pkey PRIMARY KEY (lease);
CREATE INDEX letter_by_inbox ON leasehold.letter USING btree (inbox, number);
REVOKE ALL ON FUNCTION leasehold.acquire(p_name text, p_replica text, p_attempt bytea, p_ttl bigint, p_floor bigint, p_witness bigint, p_trace text, p_ear bigint) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.admit(p_resource text, p_lease text, p_fence bigint, p_remember boolean, OUT answer text, OUT highest bigint) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.after(ttl bigint) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.announce(p_lease text, p_id bytea, p_replica text, p_priority integer, p_ttl bigint) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.candidates(p_lease text) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.channel(kind text, name text) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.drain(p_inbox text, p_portion integer, p_age bigint) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.ended(l leasehold.lease, fate text, trace text) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.fenced(resource text, lease text, presented bigint, max_jump bigint) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.following(counter bigint, floor bigint) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.force(p_name text, p_by text, p_why text, OUT answer text, OUT fence bigint, OUT holder text, OUT problem text) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.give(p_name text, p_replica text, p_attempt bytea, p_fence bigint, p_heir text, p_window bigint, p_note bytea, p_note_from bigint, p_trace text, p_ear bigint) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.guard() FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.is_free(l leasehold.lease, floor bigint, attempt bytea) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.is_plain(l leasehold.lease, replica text, attempt bytea, fence bigint) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.judge(p_name text, p_replica text, p_attempt bytea, p_ttl bigint, p_floor bigint, p_witness bigint, p_trace text, OUT answer text, OUT fence bigint, OUT holder text, OUT micros bigint, OUT fate text, OUT past_fence bigint, OUT past_replica text, OUT past_trace text, OUT forced_by text, OUT forced_why text, OUT note bytea, OUT note_from bigint, OUT problem text) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.look(p_names text[], p_prefix text) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.micros(span interval) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.part(p_name text, p_replica text, p_attempt bytea, p_fence bigint, p_heir text, p_window bigint, p_note bytea, p_note_from bigint, p_trace text, OUT answer text, OUT holder text, OUT fence bigint, OUT highest bigint, OUT problem text) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.post(p_inbox text, p_sender text, p_lease text, p_kind text, p_body bytea, p_trace text, p_most integer, p_age bigint) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.problem(l leasehold.lease) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.release(p_name text, p_replica text, p_attempt bytea, p_fence bigint, p_heir text, p_window bigint, p_note bytea, p_note_from bigint, p_trace text, p_ear bigint) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.renew(p_names text[], p_replicas text[], p_attempts bytea[], p_fences bigint[], p_ttls bigint[]) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.save(l leasehold.lease) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.silent(witness bigint) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.silent_of(p_witnesses bigint[]) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.span(micros bigint) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.standing(l leasehold.lease, at timestamp with time zone) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.take(p_name text, p_replica text, p_attempt bytea, p_ttl bigint, p_floor bigint, p_witness bigint, p_trace text, p_ear bigint) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.tell(name text) FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.version() FROM PUBLIC;
REVOKE ALL ON FUNCTION leasehold.withdraw(p_lease text, p_id bytea) FROM PUBLIC;
