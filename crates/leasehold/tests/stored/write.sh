#!/bin/bash
# Writes the fixture of a release beside this script: the roster of a long queue, and the attempts of its callers.
#   write.sh COMMIT
set -euo pipefail
cd "$(dirname "$0")"
programs=$(../../../../tests/released/build.sh "$1" leasehold/turns=crates/leasehold/tests/it/shared_turns/program.rs)
mkdir -p "${1:0:7}"
"$programs/examples/turns" >"${1:0:7}/turns.txt"
