#!/bin/bash
# Writes the fixtures of a release beside this script: its topics, subscriptions and relays, in SQLite and PostgreSQL.
#   write_topics.sh COMMIT POSTGRES_URL      the server must be empty, and its user `postgres`
# Only the times at which keys are due are edited: by every clock, a parked key is never due, and any other is.
set -euo pipefail
cd "$(dirname "$0")"
folder=${1:0:7} postgres=$2 dir=$(mktemp -d)
trap 'rm -r "$dir"' EXIT
programs=$(../../../tests/released/build.sh "$1" --bin=leasehold \
  leasehold-fence/topics=crates/leasehold-fence/tests/it/topics_of_a_release/program.rs)
mkdir -p "$folder"

# `@` stands for what the names of the tables begin with.
sql() {
  if [[ $LEASEHOLD_DATABASE == sqlite:* ]]; then
    sqlite3 -cmd '.timeout 30000' "$dir/app.db" "${1//@/leasehold_}"
  else
    psql "$postgres" --set=ON_ERROR_STOP=1 --quiet --no-align --tuples-only --command="${1//@/leasehold.}"
  fi
}
feed() { LEASEHOLD_REPLICA=ops "$programs/leasehold" feed "$@" >/dev/null; }
append() { "$programs/examples/topics" "$LEASEHOLD_DATABASE" append "$@"; }

# Gives the program an order, and kills it when so many rows are in a table, with a condition.
run_until() {
  "$programs/examples/topics" "$LEASEHOLD_DATABASE" "${@:3}" &
  until [[ $(sql "SELECT count(*) FROM $2") == "$1" ]]; do sleep 0.1; done
  kill $! && { wait $! || true; }
}

# Its arguments are the address, the table of the queues, a past time and a future one. A record's value is its number, and
# `program.rs` has its key.
fill() {
  export LEASEHOLD_DATABASE=$1
  append orders 1 8
  feed subscribe orders totals --shards 2 --start first
  for name in split paused former gone stalled skipped relay:hooks; do feed subscribe orders $name --shards 1 --start first; done

  run_until 2 "@progress WHERE consumer = 'totals' AND position LIKE '8_%'" consume orders totals
  for name in split paused former gone; do
    run_until 1 "@progress WHERE consumer = '$name' AND position LIKE '8_%'" consume orders $name
  done
  for name in stalled skipped; do
    run_until 1 "@progress WHERE consumer = '$name' AND cause = 'record'" consume orders $name 6
  done
  # The records 1 and 5 of `bob` wait, and 2 and 6 of `zoë`.
  run_until 1 "(SELECT count(*) AS queued, sum(failures) AS failed FROM $2) AS queue WHERE queued = 4 AND failed = 2" \
    relay orders hooks 1 2

  feed split split 4
  feed pause paused
  feed rename former renamed
  feed unsubscribe gone
  feed skip skipped "$(sql "SELECT skip_to FROM @progress WHERE consumer = 'skipped'")"
  feed skip relay:hooks "$(sql "SELECT id FROM $2 WHERE number = 2")" --key zoë
  feed subscribe orders relay:mail --shards 1 --start next
  feed pause relay:mail
  # This deletes the records up to 4, of which the first is still queued.
  sleep 2 && feed trim orders --older-than 1s
  feed subscribe orders late --shards 1 --start first
  run_until 1 "@progress WHERE consumer = 'late' AND cause = 'gap'" consume orders late

  # On PostgreSQL, this subscription numbers four records, and the later ones stay pending.
  append orders 9 12
  feed subscribe orders next --shards 1 --start next
  append orders 13 16
  append unread 1 4

  # This relay has had no success, so it is failing.
  append mails 1 1
  feed subscribe mails relay:down --shards 1 --start first
  run_until 2 "$2 WHERE failures > 0" relay mails down 1
  sql "UPDATE $2 SET due = CASE failures WHEN 0 THEN $3 ELSE $4 END WHERE due IS NOT NULL"
}

sqlite3 "$dir/app.db" 'PRAGMA journal_mode = WAL' >/dev/null
fill "sqlite:$dir/app.db" @delivery 1577836800000000 32503680000000000
append unread 5 5
sqlite3 "$dir/app.db" .dump >"$folder/topics.sqlite.sql"

# The role `app` does the work, and the dump has its grants.
"$programs/leasehold" doctor --migrate --store "$postgres" >/dev/null
{
  echo 'CREATE ROLE app LOGIN;'
  "$programs/leasehold" doctor --print-sql --role app --store "$postgres"
} | psql "$postgres" --set=ON_ERROR_STOP=1 --quiet >/dev/null
fill "${postgres/\/\/postgres@/\/\/app@}" @relay_delivery "date '2020-01-01'" "date '3000-01-01'"
sql "SELECT @append('unread', 'bob', '5', '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01 vendor=1')" >/dev/null
# The bodies of the functions keep their comments and empty lines, because the stamps have their hashes.
pg_dump "$postgres" --inserts --no-owner | perl -0pe 's/^\\.*\n//mg; s/^\n*--\n(-- .*\n)+--\n+//mg; s/^-- Dumped .*\n//mg' >"$folder/topics.postgres.sql"
