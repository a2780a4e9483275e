#!/bin/bash
# Writes the fixtures of a release beside this script: its marks in SQLite, Redis and PostgreSQL, after some were retired.
#   write.sh COMMIT
# The tests of this checkout drive the library, whose source must be that of the release.
set -euo pipefail
cd "$(dirname "$0")/.."
if ! git diff --quiet "$1" -- src; then
  echo "this is not the source of $1; in a scratch clone, run: git restore --source=$1 crates/leasehold-fence/src" >&2
  exit 1
fi
export RELEASE=${1:0:7} LEASEHOLD_ROLE=retired_by_a_release::role_of_recorder
mkdir -p "testdata/$RELEASE"
"${CARGO:-cargo}" test -p leasehold-fence --test it -- --ignored --exact "$LEASEHOLD_ROLE"
