
-- Makes a table check that every write has a fence token of one lease. A table has one guard, so this refuses a
-- replacement that would lock shards out, and warns of any other.
CREATE OR REPLACE FUNCTION @schema@.guard_table(guarded pg_catalog.regclass, resource pg_catalog.text, lease pg_catalog.text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  -- A zero byte follows each argument of a trigger.
  zero CONSTANT bytea := decode('00', 'hex');
  own CONSTANT bytea := zero || convert_to(lease, getdatabaseencoding()) || zero;
  sibling CONSTANT bytea := zero || convert_to(substring(lease FROM '^.*?/(?:shard|partition)/'), getdatabaseencoding());
  former record;
BEGIN
  SELECT t.tgargs, t.tgfoid = '@schema@.guard_group'::regproc AS is_for_group, position(own IN t.tgargs) = 0 AS is_for_other
    INTO former FROM pg_trigger t WHERE t.tgrelid = guarded AND t.tgname = 'leasehold_guard';
  IF former.is_for_group OR former.is_for_other AND position(sibling IN former.tgargs) > 0 THEN
    RAISE duplicate_object USING MESSAGE = format('a guard for lease %s would lock other shards out of %s: call '
      'guard_table_for_group with the name of their group, or first drop the trigger leasehold_guard', lease, guarded);
  ELSIF former.is_for_other THEN
    RAISE WARNING '% was guarded for another lease, which can no longer write to it', guarded;
  END IF;
  PERFORM @schema@.create_guards(guarded, resource, lease);
END$$;

-- Like guard, for all leases of a group, and for the lease of the same name that a group can replace. Each has its own
-- mark, so the setting leasehold.issued must have the token, a space, and the writer's lease.
CREATE OR REPLACE FUNCTION @schema@.guard_group() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET row_security = off
AS $$
DECLARE
  resource CONSTANT text := TG_ARGV[0];
  group_name CONSTANT text := TG_ARGV[1];
  issued CONSTANT text := current_setting('leasehold.issued', true);
  presented CONSTANT text := split_part(issued, ' ', 1);
  lease CONSTANT text := substr(issued, length(presented) + 2);
  place CONSTANT bigint := hashtextextended(resource, hashtextextended(lease, 1279349576));
BEGIN
  IF (presented ~ '^[0-9]{1,16}$' AND (lease = group_name
    OR starts_with(lease, group_name || '/shard/') OR starts_with(lease, group_name || '/partition/'))) IS NOT TRUE
  THEN
    RAISE EXCEPTION USING ERRCODE = 'LH002', DETAIL = resource,
      MESSAGE = format('%s accepts writes only under a fence token of group %s', TG_RELID::regclass, group_name),
      HINT = format('First in the transaction: SELECT @schema@.fenced(%L, LEASE, FENCE), set_config(%L, %L, true)',
        resource, 'leasehold.issued', 'FENCE LEASE');
  END IF;
  -- As in guard, a statement that must wait for a former holder has too old a snapshot.
  IF (CASE WHEN @schema@.highest(resource, lease) >= presented::bigint THEN false
    WHEN CASE WHEN pg_try_advisory_xact_lock(~place) THEN pg_try_advisory_xact_lock(place) END THEN false
    ELSE @schema@.lock_mark(resource, lease, presented::bigint) = 'exclusive' END)
  THEN
    RAISE serialization_failure USING MESSAGE = format('a former holder of lease %s was writing when this statement began', lease);
  END IF;
  PERFORM @schema@.fenced(resource, lease, presented::bigint);
  PERFORM set_config('leasehold.guarded', concat_ws(E'\n', resource, group_name, 'group', issued), true);
  RETURN NULL;
END$$;

-- Like guard_table, for a table that all shards or partitions of a group write.
CREATE OR REPLACE FUNCTION @schema@.guard_table_for_group(guarded pg_catalog.regclass, resource pg_catalog.text, group_name pg_catalog.text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  action CONSTANT text := format('EXECUTE FUNCTION @schema@.guard_group(%L, %L)', resource, group_name);
  own CONSTANT bytea := decode('00', 'hex') || convert_to(group_name, getdatabaseencoding()) || decode('00', 'hex');
  parts regclass[] := ARRAY[guarded];
BEGIN
  IF (guarded IS NOT NULL AND resource <> '' AND group_name <> '') IS NOT TRUE THEN
    RAISE invalid_parameter_value USING MESSAGE = 'guard_table_for_group needs a table, and the names of a resource and of a group';
  END IF;
  IF (SELECT position(own IN t.tgargs) = 0 FROM pg_trigger t WHERE t.tgrelid = guarded AND t.tgname = 'leasehold_guard') THEN
    RAISE WARNING '% had another guard, and now admits only the leases of group %', guarded, group_name;
  END IF;
  WHILE cardinality(parts) > 0 LOOP
    EXECUTE format('CREATE OR REPLACE TRIGGER leasehold_guard BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON %s %s', parts[1], action);
    parts := parts[2:] || ARRAY(SELECT i.inhrelid::regclass FROM pg_inherits i WHERE i.inhparent = parts[1]);
  END LOOP;
  IF (SELECT relkind = 'p' FROM pg_class WHERE oid = guarded) THEN
    EXECUTE format('CREATE OR REPLACE TRIGGER leasehold_guard_row AFTER INSERT OR UPDATE OR DELETE ON %s FOR EACH ROW
      WHEN (current_setting(''leasehold.guarded'', true) IS DISTINCT FROM concat(%L, current_setting(''leasehold.issued'', true))) %s',
      guarded, concat_ws(E'\n', resource, group_name, 'group', ''), action);
  END IF;
END$$;

REVOKE ALL ON FUNCTION @schema@.guard_table(pg_catalog.regclass, pg_catalog.text, pg_catalog.text),
  @schema@.guard_group, @schema@.guard_table_for_group FROM PUBLIC;
