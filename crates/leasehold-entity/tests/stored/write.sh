#!/bin/bash
# Writes the fixtures of a release beside this script: its databases, each with its leases, and its calls on the wire.
#   write.sh COMMIT POSTGRES_ADDRESS      the server empty, its user `postgres`
# The programs of our tests are built with the libraries of the release. Only the place of the file and times are edited:
# one alarm and one timer are due, as are all retries. The other alarm, the other timer and the receipts never are.
set -euo pipefail
cd "$(dirname "$0")/../../../.."
export RELEASE=${1:0:7}
commit=$1 postgres=$2 here=crates/leasehold-entity/tests/stored dir=$(mktemp -d)
ours=crates/leasehold-entity/tests/it/released formats=crates/leasehold-service/tests/it/formats
trap 'rm -r "$dir"' EXIT
mkdir -p "$here/$RELEASE"

has_messages() { git cat-file -e "$commit:crates/leasehold-entity/src/outbox.rs" 2>/dev/null; }

targets=("leasehold-entity/entities=$ours/program.rs")
if has_messages; then
  targets+=(--bin=leasehold "leasehold-entity/messages=$ours/mail_program.rs"
    "leasehold-entity/record_carts=$formats/wire.rs,$formats/conversation.rs,$ours/program.rs,$ours/streams.rs")
fi
built=$(tests/released/build.sh "$commit" "${targets[@]}")

# `@` stands for what the names of the tables begin with.
sql() {
  if [[ $DATABASE == sqlite:* ]]; then
    sqlite3 -cmd '.timeout 30000' "$dir/app.db" "${1//@/leasehold_entity_}"
  else
    psql "$DATABASE" --set=ON_ERROR_STOP=1 --quiet --no-align --tuples-only --command="${1//@/leasehold_entity.}"
  fi
}

# Waits until so many rows of the table `message` meet a condition.
await() { until [[ $(sql "SELECT count(*) FROM @message WHERE $2") == "$1" ]]; do sleep 0.1; done; }

send_by_sql() {
  local note='{"Note":{"text":"sql","by":"ops"}}'
  if [[ $DATABASE == sqlite:* ]]; then
    LEASEHOLD_STORE=$DATABASE LEASEHOLD_DATABASE=$DATABASE "$built/leasehold" entity send inbox "$1" <<<"$note"
  else
    sql "SELECT @send('inbox', '${1//\'/\'\'}', '$note')"
  fi
}

# `mail_program.rs` says which texts get no further on the replica that has made them.
fill_inboxes() {
  {
    printf '%s\n' 'send ada refused dead' 'feed left fed' 'feed rïght fed'
    await 1 'due_at IS NULL'
    until [[ $(sql "SELECT state FROM @state WHERE key = 'fed'") == *rïght* ]]; do sleep 0.1; done
  } | REPLICA=web-1 MAX_FAILURES=1 "$built/examples/messages"
  {
    printf '%s\n' 'send ada refused blocked' 'send ada "mïlk"\ blocked' 'feed left blocked' "send {ö}'% second blocked" \
      'timer due rings 3600' 'timer later waits 3600' 'start hanging hanging' 'start failing failing' 'start result refused'
    await 4 'failures > 0'
    if [[ $DATABASE == sqlite:* ]]; then
      sql "SELECT name, value FROM entry WHERE name IN ('inboxes/database', 'inboxes/kind', 'leasehold/store-id')
        GROUP BY name, value ORDER BY name" | sed "s/-$(stat --format=%i "$dir/app.db")\"/-INODE\"/" >"$here/$RELEASE/rosters.txt"
    fi
  } | REPLICA=web-2 "$built/examples/messages"
  send_by_sql blocked
  send_by_sql "{ö}'%"
  sql "UPDATE @message SET due_at = CASE key WHEN 'later' THEN $2 ELSE $1 END WHERE due_at IS NOT NULL"
}

# Two replicas in turn, so that no token is a first one. Its arguments are the address, a past time and a future one.
fill() {
  export DATABASE=$1
  INSTALL=1 "$built/examples/entities"
  printf '%s\n' 'add ada tea order-1' 'add eve rice' count | REPLICA=web-1 "$built/examples/entities"
  printf '%s\n' 'add ada "mïlk"\' "add {ö}'% salt" 'items eve' 'remind due 3600' 'remind later 3600' count |
    REPLICA=web-2 "$built/examples/entities"
  if has_messages; then fill_inboxes "$2" "$3"; fi
  sql "UPDATE @receipt SET expires_at = $3; UPDATE @alarm SET due_at = CASE key WHEN 'due' THEN $2 ELSE $3 END"
}

fill "sqlite:$dir/app.db" 1577836800000 32503680000000
sqlite3 "$dir/app.db" "SELECT format('PRAGMA application_id = %d; PRAGMA user_version = %d;', application_id, user_version)
  FROM pragma_application_id, pragma_user_version" .dump |
  sed "s/$(</proc/sys/kernel/random/boot_id)/an earlier boot/; s|$dir/||" >"$here/$RELEASE/sqlite.sql"

fill "$postgres" "date '2020-01-01'" "date '3000-01-01'"
sql "CREATE ROLE app; $(<"$here/grants.sql")"
# The white space at the end of a receipt is a hash. It is escaped, so that neither `sed` nor an editor changes it.
pg_dump "$postgres" --inserts --no-owner |
  perl -0pe 's/, \K\x27\w+\s{16}\x27/"E" . $& =~ s{\s}{sprintf "\\%03o", ord $&}ger/ge' |
  sed -E "/^(--|\\\\|$)/d; /^INSERT/s/'20[0-9]{2}-[0-9-]{5} /'2020-01-01 /g" >"$here/$RELEASE/postgres.sql"

if has_messages; then
  "$built/examples/record_carts" "$here/$RELEASE"
  exit
fi
# In 0.1.4, all calls were unary. For them, the tests of this checkout drive the libraries, whose source must be that of the release.
source=(crates/leasehold{,-core,-entity,-postgres,-service,-sqlite}/src)
if ! git diff --quiet "$commit" -- "${source[@]}"; then
  echo "the calls are not recorded: this is not the source of $commit; in a scratch clone, run: git restore --source=$commit ${source[*]}" >&2
  exit 1
fi
export LEASEHOLD_ROLE=released::calls::role_of_recorder
"${CARGO:-cargo}" test -p leasehold-entity -p leasehold-features --test it -- --ignored --exact "$LEASEHOLD_ROLE"
