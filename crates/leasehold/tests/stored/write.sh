#!/bin/bash
# Writes the fixtures of a release beside this script: the roster of a long queue with the attempts of its callers, and
# a SQLite store that has forgotten a name.
#   write.sh COMMIT
set -euo pipefail
cd "$(dirname "$0")"
tests=crates/leasehold/tests/it folder=${1:0:7} dir=$(mktemp -d)
trap 'rm -r "$dir"' EXIT
programs=$(../../../../tests/released/build.sh "$1" "leasehold/turns=$tests/shared_turns/program.rs" \
  "leasehold/forget=$tests/forgotten_names/program.rs")
mkdir -p "$folder"
"$programs/examples/turns" >"$folder/turns.txt"
"$programs/examples/forget" "sqlite:$dir/l.db"
sqlite3 "$dir/l.db" "SELECT format('PRAGMA application_id = %d; PRAGMA user_version = %d;', application_id, user_version)
  FROM pragma_application_id, pragma_user_version" .dump | sed "s/$(</proc/sys/kernel/random/boot_id)/an earlier boot/" >"$folder/forgotten.sql"
