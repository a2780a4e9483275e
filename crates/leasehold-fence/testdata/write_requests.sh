#!/bin/bash
# Writes a fixture of a release beside this script: the record of the requests of a term that has opened Redis.
#   write_requests.sh COMMIT REDIS_URL      the server must be empty
set -euo pipefail
cd "$(dirname "$0")"
programs=$(../../../tests/released/build.sh "$1" leasehold-fence/requests=crates/leasehold-fence/tests/it/redis/opened/program.rs)
mkdir -p "${1:0:7}"
"$programs/examples/requests" "$2"
# redis-cli ends its output with a line break.
redis-cli -u "$2" --raw GET '{d}:requests:l' | head -c -1 >"${1:0:7}/requests"
