-- Takes the real time, the randomness and the name out of a database. This needs a superuser, and comes before the tables.
--
-- A built-in function is called by its oid, so it is renamed, and not replaced. The settings of a run are sequences, because all
-- snapshots see their latest values.
CREATE SCHEMA simulation;
CREATE SEQUENCE simulation.micros MINVALUE 0;
CREATE SEQUENCE simulation.draws MINVALUE 0;
CREATE SEQUENCE simulation.lock_timeout MINVALUE 0;
CREATE SEQUENCE simulation.is_gate_armed MINVALUE 0;
SELECT setval('simulation.micros', 0), setval('simulation.lock_timeout', 0);

ALTER FUNCTION pg_catalog.now RENAME TO real_now;
CREATE FUNCTION pg_catalog.now() RETURNS timestamptz STABLE LANGUAGE plpgsql AS $$
BEGIN
  RETURN timestamptz 'epoch' + pg_sequence_last_value('simulation.micros') * interval '1 us';
END $$;

ALTER FUNCTION pg_catalog.clock_timestamp RENAME TO real_clock_timestamp;
CREATE FUNCTION pg_catalog.clock_timestamp() RETURNS timestamptz VOLATILE LANGUAGE plpgsql AS $$
BEGIN
  RETURN now();
END $$;

ALTER FUNCTION pg_catalog.random() RENAME TO real_random;
CREATE FUNCTION pg_catalog.random() RETURNS float8 VOLATILE LANGUAGE plpgsql AS $$
BEGIN
  RETURN (hashint8(nextval('simulation.draws')) & 2147483647) / 2147483648.0;
END $$;

ALTER FUNCTION pg_catalog.current_database RENAME TO real_current_database;
CREATE FUNCTION pg_catalog.current_database() RETURNS name STABLE LANGUAGE sql AS $$ SELECT name 'simulated' $$;

-- Real time must not decide who wins a lock. So the run decides for each request whether its waits time out at once, or never.
-- The driver calls this function before each of its own.
ALTER FUNCTION pg_catalog.set_config RENAME TO real_set_config;
CREATE FUNCTION pg_catalog.set_config(setting text, value text, is_local boolean) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
  result text := real_set_config(setting, value, is_local);
  ignored text := real_set_config('lock_timeout', pg_sequence_last_value('simulation.lock_timeout')::text, true);
BEGIN
  RETURN result;
END $$;

-- For the same reason, this follows each installation.
CREATE PROCEDURE simulation.remove_lock_timeouts() LANGUAGE plpgsql AS $$
DECLARE
  name regprocedure;
BEGIN
  FOR name IN SELECT oid FROM pg_proc WHERE pronamespace = 'leasehold_entity'::regnamespace ORDER BY oid LOOP
    EXECUTE format('ALTER FUNCTION %s RESET lock_timeout', name);
  END LOOP;
END $$;

-- While the gate is armed, it stops one transaction that has written an owner row just before its end, with all its locks.
CREATE FUNCTION simulation.gate() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0 AS $$
BEGIN
  IF pg_sequence_last_value('simulation.is_gate_armed') = 1 THEN
    PERFORM setval('simulation.is_gate_armed', 0);
    PERFORM pg_advisory_xact_lock_shared(1);
  END IF;
  RETURN NULL;
END $$;

-- A workload makes this a trigger.
CREATE FUNCTION simulation.full_disk() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  RAISE disk_full USING MESSAGE = 'the disk is full';
END $$;
