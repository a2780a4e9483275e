#!/bin/sh
# Three hosts have the same crontab. No slot of a job is run twice, and when a host dies the others go on.
#
#     cargo build --release -p leasehold-cli && PATH="$PWD/target/release:$PATH" examples/crontab.sh
#
# Here the "hosts" are processes that share a SQLite file. Real ones share a server: export LEASEHOLD_STORE=redis://… on each of them.
set -eu

dir=$(mktemp -d)
export LEASEHOLD_STORE="${LEASEHOLD_STORE:-sqlite:$dir/leases.db}"
ran="$dir/ran"
export ran
: > "$ran"

# One line a job, as in a crontab; but kept running, by systemd or whatever else keeps services running.
# Without `at-most-once`, another host would repeat the slot that a dying one had not recorded as done.
heartbeat() {
  exec leasehold cron heartbeat --schedule '* * * * * *' --tz UTC --ttl 2s --promise at-most-once --replica "$1" -- \
    sh -c 'echo "$LEASEHOLD_SLOT heartbeat on $LEASEHOLD_REPLICA" | tee -a "$ran"'
}
report() {
  exec leasehold cron report --schedule '*/2 * * * * *' --tz UTC --ttl 2s --promise at-most-once --replica "$1" -- \
    sh -c 'echo "$LEASEHOLD_SLOT report    on $LEASEHOLD_REPLICA" | tee -a "$ran"'
}

hosts=
for host in one two three; do
  heartbeat "$host" & hosts="$hosts $!"
  report "$host" & hosts="$hosts $!"
done
end() {
  # TERM lets a running job end, and leaves its slot to another host.
  kill $hosts 2>/dev/null || true
  wait
  rm -rf "$dir"
}
trap end EXIT

runs() { wc -l < "$ran"; }
until [ "$(runs)" -ge 6 ]; do sleep 0.1; done
set -- $hosts
echo "host one is killed"
kill -KILL "$1" "$2"
until [ "$(runs)" -ge 14 ]; do sleep 0.1; done

twice=$(cut -d' ' -f1,2 "$ran" | sort | uniq -d)
if [ -n "$twice" ]; then
  echo "run twice: $twice" >&2
  exit 1
fi
echo "$(runs) slots, none of them run twice"
