#!/bin/bash
# Writes the fixtures of a release beside this script: the offsets, stalls, pauses and skips of a consumer, in SQLite and PostgreSQL.
#   write_offsets.sh COMMIT REDIS_URL POSTGRES_URL      both servers must be empty
set -euo pipefail
cd "$(dirname "$0")"
folder=${1:0:7} redis=$2 postgres=$3 dir=$(mktemp -d)
trap 'rm -r "$dir"' EXIT
programs=$(../../../tests/released/build.sh "$1" --bin=leasehold \
  leasehold-fence/offsets=crates/leasehold-fence/tests/it/offsets_of_a_release/program.rs)
mkdir -p "$folder"

add() {
  local stream=$1 id=0
  for number in "${@:2}"; do redis-cli -e -u "$redis" XADD "$stream" $((++id))-0 number "$number" >/dev/null; done
}
add 'read {ä}' 1 2
add bad 11 x 13
add unstarted 21

on_sqlite() { sqlite3 -cmd '.timeout 30000' "$dir/app.db" "${1//@/leasehold_}"; }
on_postgres() { psql "$postgres" --quiet --no-align --tuples-only --command="${1//@/leasehold.}"; }

# The last two commands leave rows of the former name `billing`.
operate() {
  local -x LEASEHOLD_DATABASE=$1 LEASEHOLD_REPLICA=ops
  "$programs/leasehold" feed skip ledger "$($2 "SELECT skip_to FROM @progress WHERE source = 'bad'")" --source bad
  "$programs/leasehold" feed pause ledger
  "$programs/leasehold" feed rename ledger billing
  "$programs/leasehold" feed rename billing ledger
}

# Takes the database, and the function that asks it.
fill() {
  "$programs/examples/offsets" "$redis" "$1" &
  until [[ $($2 "SELECT count(*) FROM @progress WHERE cause = 'start'" 2>/dev/null) == 3 ]]; do sleep 0.1; done
  $2 "UPDATE @progress SET position = '' WHERE source <> 'unstarted'"
  until [[ $($2 "SELECT count(*) FROM @progress WHERE position LIKE '2-0%' OR cause = 'record'") == 2 ]]; do sleep 0.1; done
  kill $! && { wait $! || true; }
}

fill "$dir/app.db" on_sqlite
fill "$postgres" on_postgres
if "$programs/leasehold" feed --help &>/dev/null; then
  operate "sqlite:$dir/app.db" on_sqlite
  operate "$postgres" on_postgres
fi
sqlite3 "$dir/app.db" .dump >"$folder/offsets.sqlite.sql"
pg_dump "$postgres" --inserts --no-owner | sed -E '/^(--|\\|$)/d' >"$folder/offsets.postgres.sql"
