-- Copies layout 1 into the tables of layout 2. No lease is held. Candidates, messages and reservations for a successor
-- belong to the old processes, and are dropped.

-- json_patch leaves out what is NULL.
INSERT INTO entry (collection, name, value)
SELECT 'lease', name, json_patch('{}', json_object(
  'v', 1,
  'fence', counter,
  'predecessor', json(CASE
    WHEN fate = 'forced' THEN json_object(fate, json_object('ended', json(ended), 'by', forced_by, 'reason', forced_why))
    WHEN fate IS NOT NULL THEN json_object(fate, json(ended))
  END),
  'note', (SELECT written_under FROM note WHERE note.lease = name AND given_to IS NULL)))
FROM (
  SELECT *, json_object('fence', past_fence, 'replica', past_replica,
    'work', iif(fate IN ('released', 'handed-off'), NULL, 'unknown'), 'trace', past_trace) AS ended
  FROM lease
);
INSERT INTO attachment SELECT 'lease', lease, '', bytes FROM note WHERE given_to IS NULL;
INSERT INTO entry (collection, name, item, value)
SELECT 'fence', lease, resource, CAST(highest AS TEXT) FROM gate WHERE highest IS NOT NULL;

-- An old process that still has the file open fails at its next statement.
DROP TABLE lease;
DROP TABLE note;
DROP TABLE candidate;
DROP TABLE letter;
DROP TABLE gate;
