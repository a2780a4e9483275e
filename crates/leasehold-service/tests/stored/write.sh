#!/bin/bash
# Writes the fixtures of a release beside this script: its addresses and leases in the store, and its calls on the wire.
#   write.sh COMMIT
set -euo pipefail
cd "$(dirname "$0")/../../../.."
export RELEASE=${1:0:7}
folder=crates/leasehold-service/tests/stored/$RELEASE formats=crates/leasehold-service/tests/it/formats
mkdir -p "$folder"

# The conversation of an earlier release stays the test of what that has brought.
if git cat-file -e "$1:crates/leasehold-service/src/wire/window.rs" 2>/dev/null; then
  built=$(tests/released/build.sh "$1" \
    "leasehold-service/record_parts=$formats/wire.rs,$formats/conversation.rs,$formats/streams.rs,$formats/parts.rs")
  exec "$built/examples/record_parts" "$folder"
fi

if git cat-file -e "$1:crates/leasehold-service/src/wire/stream.rs" 2>/dev/null; then
  built=$(tests/released/build.sh "$1" "leasehold-service/record_echoes=$formats/wire.rs,$formats/conversation.rs,$formats/streams.rs")
  exec "$built/examples/record_echoes" "$folder"
fi

# Before 0.1.5, all calls were unary. The tests of this checkout drive the libraries, whose source must be that of the release.
source=(crates/leasehold{,-core,-service}/src)
if ! git diff --quiet "$1" -- "${source[@]}"; then
  echo "this is not the source of $1; in a scratch clone, run: git restore --source=$1 ${source[*]}" >&2
  exit 1
fi
export LEASEHOLD_ROLE=formats::role_of_recorder
"${CARGO:-cargo}" test -p leasehold-service -p leasehold-features --test it -- --ignored --exact "$LEASEHOLD_ROLE"
