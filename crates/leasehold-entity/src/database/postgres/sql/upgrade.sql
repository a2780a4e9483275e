-- The commits, reads and sweeps of earlier releases, whose replicas may run beside this one or after it. Without its settings,
-- `commit_batch` would be replaced by an installation of 0.1.5.
CREATE OR REPLACE FUNCTION @schema@.commit_batch(
  sender text, kinds text[], leases text[], fences bigint[], previous_numbers bigint[], numbers bigint[],
  s_part bigint[], s_key text[], s_version bigint[], s_state text[],
  a_part bigint[], a_key text[], a_slot bigint[], a_millis bigint[], a_failures bigint[],
  r_part bigint[], r_key text[], r_id text[], r_reply text[], r_millis bigint[])
RETURNS TABLE (at_position bigint, its_fence bigint, its_process text, its_sequence bigint)
LANGUAGE plpgsql @settings@ AS $$
BEGIN
  RETURN QUERY SELECT * FROM @schema@.commit_batch(
    sender => sender, kinds => kinds, leases => leases, fences => fences, previous_numbers => previous_numbers, numbers => numbers,
    s_part => s_part, s_key => s_key, s_version => s_version, s_state => s_state,
    a_part => a_part, a_key => a_key, a_slot => a_slot, a_millis => a_millis, a_failures => a_failures,
    r_part => r_part, r_key => r_key, r_id => r_id, r_reply => r_reply, r_millis => r_millis,
    p_id => '{}', p_replies => '{}');
END $$;

CREATE OR REPLACE FUNCTION @schema@.commit_messages(
  sender text, kinds text[], leases text[], fences bigint[], previous_numbers bigint[], numbers bigint[],
  s_part bigint[], s_key text[], s_version bigint[], s_state text[],
  a_part bigint[], a_key text[], a_slot bigint[], a_millis bigint[], a_failures bigint[],
  r_part bigint[], r_key text[], r_id text[], r_reply text[], r_millis bigint[],
  h_part bigint[], h_key text[], h_id bigint[],
  m_part bigint[], m_sender text[], m_trace text[], m_hops bigint[], m_kind text[], m_key text[], m_slot bigint[], m_name text[],
  m_task text[], m_task_id text[], m_version bigint[], m_body text[], m_is_time boolean[], m_millis bigint[],
  updates text, erasures text, cancellations text)
RETURNS TABLE (at_position bigint, its_fence bigint, its_process text, its_sequence bigint)
LANGUAGE plpgsql @settings@ AS $$
BEGIN
  RETURN QUERY SELECT * FROM @schema@.commit_messages(
    sender => sender, kinds => kinds, leases => leases, fences => fences, previous_numbers => previous_numbers, numbers => numbers,
    s_part => s_part, s_key => s_key, s_version => s_version, s_state => s_state,
    a_part => a_part, a_key => a_key, a_slot => a_slot, a_millis => a_millis, a_failures => a_failures,
    r_part => r_part, r_key => r_key, r_id => r_id, r_reply => r_reply, r_millis => r_millis,
    h_part => h_part, h_key => h_key, h_id => h_id,
    m_part => m_part, m_sender => m_sender, m_trace => m_trace, m_hops => m_hops, m_kind => m_kind, m_key => m_key,
    m_slot => m_slot,
    m_name => m_name, m_task => m_task, m_task_id => m_task_id, m_version => m_version, m_body => m_body,
    m_is_time => m_is_time, m_millis => m_millis,
    updates => updates, erasures => erasures, cancellations => cancellations,
    p_id => '{}', p_replies => '{}');
END $$;

CREATE OR REPLACE FUNCTION @schema@.read_batch(tables text[], kinds text[], keys text[], ids text[])
RETURNS TABLE (at_position bigint, first_number bigint, its_json text, second_number bigint)
LANGUAGE plpgsql @settings@ AS $$
BEGIN
  RETURN QUERY SELECT * FROM @schema@.read_batch(tables, kinds, keys, ids, allowances => NULL);
END $$;

CREATE OR REPLACE FUNCTION @schema@.read_messages(tables text[], kinds text[], keys text[], ids text[],
  p_position bigint[], p_slot bigint[], p_tasks bigint[], running bigint[], most_rows bigint, most_bytes bigint)
RETURNS TABLE (at_position bigint, first_number bigint, its_json text, second_number bigint, its_name text, its_task text,
  its_task_id text, its_sender_kind text, its_sender_key text, its_version bigint, its_trace text, its_hops bigint, its_failures bigint)
LANGUAGE plpgsql @settings@ AS $$
BEGIN
  -- Each page gets one limit, for tasks of any type.
  RETURN QUERY SELECT r.at_position, r.first_number, r.its_json, r.second_number, r.its_name, r.its_task,
    r.its_task_id, r.its_sender_kind, r.its_sender_key, r.its_version, r.its_trace, r.its_hops, r.its_failures
  FROM @schema@.read_due_messages(
    tables => tables, kinds => kinds, keys => keys, ids => ids, allowances => NULL, p_position => p_position, p_slot => p_slot,
    t_position => p_position, t_task => array_fill(''::text, ARRAY[cardinality(p_position)]), t_most => p_tasks,
    running => running, most_rows => most_rows, most_bytes => most_bytes) r;
END $$;

-- Release 0.1.6 has this only for its own version of the function above.
IF EXISTS (SELECT FROM pg_proc WHERE pronamespace = '@schema@'::regnamespace AND proname = 'read_messages' AND pronargs = 13) THEN
  DROP FUNCTION @schema@.read_messages(
    text[], text[], text[], text[], bigint[], bigint[], bigint[], bigint[], text[], bigint[], bigint[], bigint, bigint);
END IF;

CREATE OR REPLACE FUNCTION @schema@.sweep_receipts(most bigint) RETURNS bigint LANGUAGE plpgsql @settings@ AS $$
BEGIN
  RETURN greatest(@schema@.sweep_history(most), @schema@.sweep_expired('@schema@.receipt', most));
END $$;
