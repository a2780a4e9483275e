-- No replica of the last release calls these functions.
FOR command IN SELECT format('DROP FUNCTION %s', oid::regprocedure) FROM pg_proc WHERE pronamespace = '@schema@'::regnamespace
  AND (proname IN ('read_messages', 'sweep_receipts') OR (proname, pronargs) IN (('commit_batch', 20), ('commit_messages', 40), ('read_batch', 4)))
LOOP
  EXECUTE command;
END LOOP;

-- Release 0.1.6 has stored generated ids behind a DEL, also those that a user has passed on to `once`. This is no INSERT,
-- because that would stop a logical subscriber that has migrated first.
UPDATE @schema@.receipt r SET call_id = substr(call_id, 2)
  WHERE call_id BETWEEN chr(127) || '0' AND chr(127) || 'g' AND substr(call_id, 2) ~* '^[0-9a-f]{16}-[0-9a-f]{12}$' AND kind <> ''
    AND NOT EXISTS (SELECT FROM @schema@.receipt WHERE call_id = substr(r.call_id, 2) AND kind = r.kind AND key = r.key);
