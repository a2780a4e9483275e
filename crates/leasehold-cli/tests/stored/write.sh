#!/bin/bash
# Writes the fixtures of a release into the current directory: what its program has stored, and what it says of that.
#   write.sh PROGRAM REDIS_ADDRESS POSTGRES_ADDRESS      both servers empty, the user of the latter `postgres`
# Only the times of the expired leases and of the deploys are edited, so that they are over by every clock.
set -euo pipefail
program=$1 redis=$2 postgres=$3 dir=$(mktemp -d)
trap 'rm -r "$dir"' EXIT

has_groups() { [[ $("$program" elect --help) == *--shards* ]]; }
has_history() { [[ $("$program" slot --help) == *--keep-stderr* ]]; }
has_drains() { [[ $("$program" elect --help) == *--drain* ]]; }
has_sharers() { [[ $("$program" run --help) == *--shared* ]]; }
has_loads() { [[ $("$program" elect --help) == *--balance-by-load* ]]; }
# Barriers, lulls and quiet traffic came with the same release as this flag.
has_pauses() { [[ $("$program" elect --help) == *--pause-after-crashes* ]]; }
has_console() { "$program" ui --help &>/dev/null; }
# The failures of workers and the labels of waiters came with no flag.
has_failures() { printf '%s\n' 'leasehold 0.1.12' "$("$program" --version)" | sort --version-sort --check=quiet; }
# The order of deploys and the rosters of crontabs came with the same release as this command.
has_deploys() { "$program" feed --help &>/dev/null; }

# Waits until the status of a name has this text.
await() { until [[ $("$program" status "$1" --json) == *"$2"* ]]; do sleep 0.1; done; }

# A group of two shards and a semaphore of two places. Each of their leases has a note.
fill_groups() {
  local note='echo $LEASEHOLD_NAME >"$LEASEHOLD_NOTE_OUT"'
  "$program" elect feeds --shards 2 --replica web-1 -- sh -c "trap '$note; exit' TERM; touch $dir/\$LEASEHOLD_SHARD; while :; do sleep 0.1; done" &
  until [[ -e $dir/0 && -e $dir/1 ]]; do sleep 0.1; done
  kill $! && wait $! && rm "$dir/0" "$dir/1"
  "$program" run exports --limit 2 --replica web-1 -- \
    sh -c "$note; \"\$@\"" sh "$program" run exports --limit 2 --replica web-2 -- sh -c "$note"
}

fill() {
  export LEASEHOLD_STORE=$2
  local note='printf "a\r\n\0ä\n" >"$LEASEHOLD_NOTE_OUT"; echo $LEASEHOLD_FENCE' token
  "$program" run 'noted {ä}%' --replica web-1 -- true
  token=$("$program" run 'noted {ä}%' --replica web-2 -- sh -c "$note")
  "$program" fence check 'disk:{ö}' "$token" --lease 'noted {ä}%'
  "$program" run forced --replica web-1 -- "$program" release forced --force --replica ops --reason 'is "stuck" = 100%' || true
  "$program" run expired --replica web-1 -- sh -c "$note"
  "$program" run expired --replica web-2 --ttl 3s -- sh -c 'kill -KILL $PPID' || true
  if "$program" slot --help &>/dev/null; then "$program" slot nightly --replica web-1 --at 2020-03-01T02:00Z -- true; fi
  if has_groups; then fill_groups; fi
  if has_sharers; then
    "$program" run shared-released --shared --replica web-1 -- true
    "$program" run shared-expired --shared --replica web-1 --ttl 3s -- sh -c 'kill -KILL $PPID' || true
  fi
  if has_history; then
    "$program" slot failing --replica web-1 --at 2020-03-01T02:00Z --attempts 2 --keep-stderr 5 -- \
      sh -c 'echo "no \"disk\" ä" >&2; exit 3' || true
    "$program" schedule history failing --json --stderr >"$1.history.json"
  fi
  if has_failures; then
    "$program" elect failed --replica web-1 -- sh -c 'exit 3' &
    await failed '"failures":3'
    kill $! && wait $!
  fi
  sleep 4
  # An age is another at each look.
  "$program" status --json | sed -E 's/,"tried_ms_ago":[0-9]+//' >"$1.status.json"
}

fill sqlite "sqlite:$dir/l.db"
sqlite3 "$dir/l.db" "SELECT format('PRAGMA application_id = %d; PRAGMA user_version = %d;', application_id, user_version)
  FROM pragma_application_id, pragma_user_version" .dump | sed "s/$(</proc/sys/kernel/random/boot_id)/an earlier boot/" >sqlite.sql

# What exists only while programs run: the member of a group, and the holder and the waiter of a semaphore.
if has_groups; then
  export LEASEHOLD_STORE=sqlite:$dir/running.db
  "$program" elect feeds --shards 2 --weight 3 --replica member -- sleep 1000 &
  await feeds '"shards":[0,1]'
  "$program" run exports --limit 1 --replica holder -- sleep 1000 &
  await exports '"replica":"holder"'
  "$program" run exports --limit 1 --replica waiter -- sleep 1000 &
  await exports '"replica":"waiter"'
  sleep 1
  sqlite3 "$dir/running.db" "SELECT collection, name, item, value FROM entry
    WHERE collection IN ('lease', 'candidate') AND until IS NOT NULL ORDER BY 1, 2, 4" >running.txt
  kill $(jobs -p) && wait
fi

# The rosters whose names are hashes: of a schedule's definition, and of the starts and the digests of a large group.
if has_history; then
  export LEASEHOLD_STORE=sqlite:$dir/rosters.db
  "$program" cron yearly --schedule '0 3 1 1 *' --replica cron -- true &
  "$program" elect large --shards 65 --settle 1ms --replica all -- sleep 1000 &
  for n in 1 2 3 4; do "$program" elect large --shards 65 --weight 0 --replica "none-$n" -- sleep 1000 & done
  await large ',63,64]'
  sleep 5
  sqlite3 "$dir/rosters.db" "SELECT name, value FROM entry WHERE collection = 'candidate' AND name LIKE '%~%' ORDER BY 1, 2" >rosters.txt
  # The id of such an entry has the hashes of the definition and of the job.
  versions=$(sqlite3 "$dir/rosters.db" "SELECT name, item, value FROM entry WHERE name LIKE 'versions~%'")
  if [[ $versions ]]; then echo "$versions" >versions.txt; fi
  kill $(jobs -p) && wait
fi

# The cause of a quarantine, and the members of its group.
if has_console; then
  export LEASEHOLD_STORE=sqlite:$dir/quarantine.db
  "$program" elect feeds --shards 8 --settle 1ms --replica sound -- sleep 1000 &
  await feeds ',6,7]'
  "$program" elect feeds --shards 8 --settle 1ms --replica broken -- false &
  await feeds '"cause":"shards fail'
  sqlite3 "$dir/quarantine.db" "SELECT collection, name, item, value FROM entry
    WHERE name = 'feeds/members' OR name LIKE 'quarantine~%' ORDER BY 1, 2, 4" >quarantine.txt
  kill $(jobs -p) && wait
fi

# The announcement of a drain, which tells `handoff` how long to wait.
if has_drains; then
  export LEASEHOLD_STORE=sqlite:$dir/drain.db
  "$program" elect slow --drain 1h --grace 2s --replica draining -- sleep 1000 &
  await slow '"replica":"draining"'
  until sqlite3 "$dir/drain.db" "SELECT name, value FROM entry WHERE name LIKE 'drain~%'" | grep . >drain.txt; do sleep 0.1; done
  kill $(jobs -p) && wait
fi

# Two sharers, behind which a writer and a third sharer wait. Then a term with more sharers than seats. None renews within this time.
if has_sharers; then
  export LEASEHOLD_STORE=sqlite:$dir/sharers.db
  for holder in 'first --shared' 'second --shared' writer 'late --shared'; do
    "$program" run repo --ttl 1h --replica $holder -- sleep 1000 &
    await repo "\"${holder% *}\""
  done
  for n in {1..17}; do "$program" run crowded --shared --ttl 1h --replica "$(printf %0200d "$n")" -- sleep 1000 & done
  await crowded '"more":true'
  sqlite3 "$dir/sharers.db" "SELECT collection, name, item, value FROM entry
    WHERE name = 'repo' AND until IS NOT NULL ORDER BY 1, 2, 4" >sharers.txt
  sqlite3 "$dir/sharers.db" "SELECT collection, name, item, value FROM entry WHERE collection = 'lease' AND name = 'crowded'" >crowded.txt
  kill $(jobs -p) && wait
fi

# The loads of two shards, which take a minute to be published. Then the invitation of a member that leaves with both.
if has_loads; then
  export LEASEHOLD_STORE=sqlite:$dir/loads.db
  "$program" elect feeds --shards 2 --balance-by-load --replica member -- \
    sh -c 'echo $((LEASEHOLD_SHARD * 20)).5 >"$LEASEHOLD_LOAD_OUT"
      until [ -e "$0" ]; do sleep 1; done; echo 0 >"$LEASEHOLD_LOAD_OUT"; exec sleep 1000' "$dir/quiet" &
  sleep 60
  await feeds '"loads":{"0":0.5,"1":20.5}'
  sqlite3 "$dir/loads.db" "SELECT collection, name, item, value FROM entry
    WHERE collection IN ('lease', 'candidate') AND until IS NOT NULL ORDER BY 1, 2, 4" >loads.txt
  if has_pauses; then
    touch "$dir/quiet"
    until sqlite3 "$dir/loads.db" "SELECT collection, name, item, value FROM entry
      WHERE name LIKE 'loads~%' AND value ->> 'replica' = 'quiet'" | grep . >quiet.txt; do sleep 1; done
  fi
  kill $(jobs -p) && wait

  export LEASEHOLD_STORE=sqlite:$dir/invitation.db
  "$program" elect feeds --shards 2 --weight 100 --replica leaving -- sleep 1000 &
  leaving=$!
  await feeds '"shards":[0,1]'
  # The receiver removes a message at once, so a trigger copies it.
  sqlite3 -cmd '.timeout 30000' "$dir/invitation.db" "CREATE TABLE sent (line); CREATE TRIGGER copy AFTER INSERT ON entry
    WHEN new.collection = 'message' BEGIN INSERT INTO sent VALUES (format('message|%s|%s|%s', new.name, new.item, new.value)); END"
  "$program" elect feeds --shards 2 --replica invited -- sleep 1000 &
  await feeds '"replica":"invited"'
  sleep 3
  kill $leaving && wait $leaving
  sqlite3 "$dir/invitation.db" "SELECT line FROM sent WHERE line LIKE '%shards-offered%' LIMIT 1" | grep . >invitation.txt
  kill $(jobs -p) && wait
fi

# The barrier of a writer that has found only a dead seat. Then a shard that is paused, because three holders have died.
if has_pauses; then
  export LEASEHOLD_STORE=sqlite:$dir/barrier.db
  "$program" run repo --shared --ttl 20s --replica dead -- sh -c 'kill -KILL $PPID' || true
  # These visits keep the term alive until the seat is overdue.
  for _ in {1..5}; do sleep 5 && "$program" run repo --shared --ttl 20s --replica visitor -- true; done
  "$program" run repo --try --replica writer -- true || true
  sqlite3 "$dir/barrier.db" "SELECT collection, name, item, value FROM entry
    WHERE name = 'repo' AND until IS NOT NULL ORDER BY 1, 2, 4" >barrier.txt
  grep -q ^candidate barrier.txt

  export LEASEHOLD_STORE=sqlite:$dir/paused.db
  for _ in 1 2 3; do
    "$program" elect fatal --shards 1 --pause-after-crashes --crash-witness --ttl 5m --replica victim -- sh -c 'kill -KILL $PPID' || true
  done
  await fatal '"crashes":3'
  "$program" status fatal --json >paused.status.json
  sqlite3 "$dir/paused.db" "SELECT collection, name, item, value FROM entry
    WHERE collection = 'lease' OR name LIKE 'suspects~%' ORDER BY 1, 2, 4" >paused.txt
fi

# A schedule whose job was changed and rolled back. Then the roster of a crontab's line.
if has_deploys; then
  export LEASEHOLD_STORE=sqlite:$dir/deploys.db
  deploy() {
    "$program" cron yearly --schedule '0 3 1 1 *' --tz UTC -- echo "$1" &
    until [[ $(sqlite3 "$dir/deploys.db" "SELECT $2 FROM entry WHERE collection = 'schedule'") == 1 ]]; do sleep 0.1; done
    kill $! && wait $!
  }
  "$program" run created -- true
  deploy first "json_array_length(value, '$.deploys.known') = 1"
  deploy second "json_array_length(value, '$.deploys.known') = 2"
  deploy first "value -> '$.deploys.fallback' IS NOT NULL"
  sqlite3 "$dir/deploys.db" "SELECT value FROM entry WHERE collection = 'schedule'" | sed -E 's/"20[0-9]{2}-[0-9-]{5}T/"2020-01-01T/g' >deploys.json

  printf '%s\n' CRON_TZ=UTC DB=north '0 3 1 1 * true' >"$dir/crontab"
  "$program" crontab "$dir/crontab" &
  until sqlite3 "$dir/deploys.db" "SELECT collection, name, item, value FROM entry
    WHERE name LIKE 'crontab~%' AND value ->> 'priority' = 1" | grep . >crontab.txt; do sleep 0.1; done
  kill $(jobs -p) && wait
fi

fill redis "$redis"
redis-cli -e -u "$redis" --raw EVAL "local lines = {}
  for _, key in ipairs(redis.call('KEYS', '*')) do
    if key:find('expired}:lease', 1, true) then redis.call('SETRANGE', key, 17, '0') end
    local value = redis.pcall('GET', key)
    -- Rosters and inboxes expire.
    if redis.call('PTTL', key) == -1 then
      lines[#lines + 1] = cjson.encode(value.err and {'SADD', key, unpack(redis.call('SMEMBERS', key))} or {'SET', key, value})
    end
  end
  return lines" 0 | sort >redis.jsonl

"$program" doctor --migrate --store "$postgres"
fill postgres "$postgres"
pg_dump "$postgres" --inserts --no-owner | sed -E "/^(--|\\\\|$)/d; /^INSERT/s/'20[0-9]{2}-[0-9-]{5} /'2020-01-01 /g" >postgres.sql

# A waiter that polls asks for a long turn in the id of its entry.
if has_console; then
  "$program" run polled --limit 1 --replica holder -- sleep 1000 &
  await polled '"replica":"holder"'
  "$program" run polled --limit 1 --replica waiter --store "$postgres?connections=1" -- true &
  await polled '"replica":"waiter"'
  psql "$postgres" --no-align --tuples-only --command="SELECT item FROM leasehold.entry WHERE value LIKE '%\"waiter\"%'" >long-turn.txt
  kill $(jobs -p) && wait
fi

# The label by which the server wakes a waiter.
if has_failures; then
  "$program" run woken --replica holder -- sleep 1000 &
  await woken '"replica":"holder"'
  "$program" run woken --replica waiter -- true &
  await woken '"replica":"waiter"'
  psql "$postgres" --no-align --tuples-only --command="SELECT item, value FROM leasehold.entry
    WHERE name = 'woken' AND value LIKE '%\"waiter\"%'" >label.txt
  kill $(jobs -p) && wait
fi

# The lull of a sharer that keeps losing its swaps. A trigger makes each write slow, and copies it, because a lull is soon withdrawn.
if has_pauses; then
  psql "$postgres" --quiet --command="CREATE TABLE public.written (line text);
    CREATE FUNCTION public.copy_slowly() RETURNS trigger LANGUAGE plpgsql AS \$\$ BEGIN
      INSERT INTO public.written VALUES (concat_ws('|', new.collection, new.name, new.item, new.value));
      PERFORM pg_sleep(0.2);
      RETURN NULL;
    END \$\$;
    CREATE TRIGGER copy AFTER INSERT OR UPDATE ON leasehold.entry FOR EACH ROW EXECUTE FUNCTION public.copy_slowly()"
  lull="SELECT line FROM public.written WHERE line LIKE 'candidate|repo|' || encode('lull', 'hex') || '%' LIMIT 1"
  until psql "$postgres" --no-align --tuples-only --command="$lull" | grep . >lull.txt; do
    for _ in {1..10}; do "$program" run repo --shared --ttl 1m -- true & done
    wait
  done
fi
