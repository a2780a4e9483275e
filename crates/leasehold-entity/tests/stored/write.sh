#!/bin/bash
# Writes the fixtures of a release beside this script: its databases, each with its leases, and its calls on the wire.
#   write.sh COMMIT POSTGRES_ADDRESS      the server empty, its user `postgres`
# The tests of this checkout drive the libraries, whose source must be that of the release. Only times are edited: one alarm
# is due, and neither the other one nor a receipt ever is.
set -euo pipefail
cd "$(dirname "$0")/../../../.."
source=(crates/leasehold{,-core,-entity,-postgres,-service,-sqlite}/src)
if ! git diff --quiet "$1" -- "${source[@]}"; then
  echo "this is not the source of $1; in a scratch clone, run: git restore --source=$1 ${source[*]}" >&2
  exit 1
fi
export RELEASE=${1:0:7}
postgres=$2 here=crates/leasehold-entity/tests/stored dir=$(mktemp -d)
trap 'rm -r "$dir"' EXIT
mkdir -p "$here/$RELEASE"

role() { LEASEHOLD_ROLE=$1 "${CARGO:-cargo}" test -p leasehold-entity --test it -- --ignored --nocapture --exact "$1"; }

# Two replicas in turn, so that no token is a first one.
fill() {
  export DATABASE=$1
  INSTALL=1 role released::role_of_program
  printf '%s\n' 'add ada tea order-1' 'add eve rice' count | REPLICA=web-1 role released::role_of_program
  printf '%s\n' 'add ada "mïlk"\' "add {ö}'% salt" 'items eve' 'remind due 3600' 'remind later 3600' count |
    REPLICA=web-2 role released::role_of_program
}

role released::calls::role_of_recorder

fill "sqlite:$dir/app.db"
sqlite3 "$dir/app.db" "UPDATE leasehold_entity_receipt SET expires_at = 32503680000000;
  UPDATE leasehold_entity_alarm SET due_at = iif(key = 'due', 1577836800000, 32503680000000);
  SELECT format('PRAGMA application_id = %d; PRAGMA user_version = %d;', application_id, user_version)
  FROM pragma_application_id, pragma_user_version" .dump |
  sed "s/$(</proc/sys/kernel/random/boot_id)/an earlier boot/" >"$here/$RELEASE/sqlite.sql"

fill "$postgres"
psql "$postgres" --set=ON_ERROR_STOP=1 --command="CREATE ROLE app; $(<"$here/grants.sql")
  UPDATE leasehold_entity.receipt SET expires_at = '3000-01-01';
  UPDATE leasehold_entity.alarm SET due_at = CASE key WHEN 'due' THEN date '2020-01-01' ELSE '3000-01-01' END"
pg_dump "$postgres" --inserts --no-owner |
  sed -E "/^(--|\\\\|$)/d; /^INSERT/s/'20[0-9]{2}-[0-9-]{5} /'2020-01-01 /g" >"$here/$RELEASE/postgres.sql"
