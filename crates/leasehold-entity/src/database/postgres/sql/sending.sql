-- Sends a message within the caller's transaction. That needs SELECT on `assignment`, and INSERT on the six columns below.
CREATE OR REPLACE FUNCTION @schema@.send(kind text, key text, message json) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  -- The conversions refuse bytes that a database in SQL_ASCII would store, and no replica could read.
  hash bytea := sha256(convert_to(key, 'UTF8'));
BEGIN
  IF NOT EXISTS (SELECT FROM @schema@.assignment a WHERE a.kind = send.kind) THEN
    RAISE invalid_parameter_value USING MESSAGE = format('this database has never had entities of the kind %L', kind);
  ELSIF coalesce(octet_length(key), 0) NOT BETWEEN 1 AND 200 THEN
    RAISE invalid_parameter_value USING MESSAGE = 'the key of an entity must have 1 to 200 bytes';
  ELSIF message IS NULL OR octet_length(convert_to(message::text, 'UTF8')) > 262144 THEN
    RAISE invalid_parameter_value USING MESSAGE = 'a message must be JSON of at most 262144 bytes';
  END IF;
  -- The slot is the number in the first eight bytes of the hash, modulo 4,096.
  INSERT INTO @schema@.message (kind, key, slot, body, sent_at, due_at) VALUES (
    send.kind, send.key, get_byte(hash, 6) % 16 * 256 + get_byte(hash, 7), send.message, clock_timestamp(), clock_timestamp());
END $$;
-- A literal or a parameter without a type is taken for a text.
CREATE OR REPLACE FUNCTION @schema@.send(kind text, key text, message text) RETURNS void LANGUAGE sql
  AS $$ SELECT @schema@.send($1, $2, $3::pg_catalog.json) $$;
CREATE OR REPLACE FUNCTION @schema@.send(kind text, key text, message jsonb) RETURNS void LANGUAGE sql
  AS $$ SELECT @schema@.send($1, $2, $3::pg_catalog.json) $$;

-- A mailbox is in the order of its ids. Logical replication copies the rows without the sequence, which would then issue lower ids.
-- Senders need no right on the sequence, or on this function.
CREATE OR REPLACE FUNCTION @schema@.advance_ids() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER @settings@ AS $$
DECLARE
  ids regclass := pg_get_serial_sequence(TG_RELID::regclass::text, 'id');
  issued bigint;
  highest bigint;
BEGIN
  -- The table may have got another owner than this function.
  IF has_sequence_privilege(ids, 'UPDATE') THEN
    issued := coalesce(pg_sequence_last_value(ids), 0);
    highest := (SELECT id FROM @schema@.message WHERE id > issued ORDER BY id DESC LIMIT 1);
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

IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = '@schema@.message'::regclass AND tgname = 'advance_ids') THEN
  CREATE TRIGGER advance_ids BEFORE INSERT ON @schema@.message FOR EACH STATEMENT EXECUTE FUNCTION @schema@.advance_ids();
END IF;
