#!/bin/sh
# Backups beside a prune. Many hosts save into one folder at once, and the prune runs alone.
#
#     export LEASEHOLD_STORE=redis://… REPO=/mnt/backups
#     examples/backups.sh backup shop < shop.sql
#     examples/backups.sh restore shop > shop.sql
#     examples/backups.sh prune
#
# Content is stored under its hash, and a name refers to it only afterwards. A prune between the two steps would remove it.
set -eu
repo=${REPO:-repo}

case ${1-} in
  # Two backups of the same name exclude each other, and all others run together.
  backup) exec leasehold run repo --shared --and "repo/backup/${2:?give a name}" --ttl 1m -- "$0" fenced save "$2" ;;
  restore) exec leasehold run repo --shared --ttl 1m -- "$0" fenced load "${2:?give a name}" ;;
  prune) exec leasehold run repo --ttl 1m -- "$0" fenced sweep ;;

  # The steps below run under the lease. This one refuses a host that was paused until a later holder had begun.
  # It does not stop a step that is paused after this check.
  fenced)
    shift
    exec leasehold fence check files "$LEASEHOLD_FENCE" -- "$0" "$@"
    ;;
  save)
    mkdir -p "$repo/data" "$repo/names"
    upload=$(mktemp "$repo/data/upload.XXXXXX")
    echo "saving $2"
    cat > "$upload"
    hash=$(sha256sum < "$upload")
    hash=${hash%% *}
    mv "$upload" "$repo/data/$hash"
    echo "$hash" > "$upload.name"
    mv "$upload.name" "$repo/names/$2"
    ;;
  load)
    hash=$(cat "$repo/names/$2")
    cat "$repo/data/$hash"
    ;;
  sweep)
    used=$(find "$repo/names" -type f -exec cat {} +)
    for file in "$repo"/data/*; do
      case $used in
        *"${file##*/}"*) ;;
        *) rm -fv "$file" ;;
      esac
    done
    ;;
  *)
    echo "usage: $0 backup NAME | restore NAME | prune" >&2
    exit 64
    ;;
esac
