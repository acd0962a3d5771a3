#!/bin/sh
# Reads the JSON of a job that checks all stored backups, before and after one of them is overwritten.
run() {
    filter=$1
    shift
    dcos-etcdctl "$@" --json > out.json
    echo "$1: status $? $(jq -c "$filter" out.json)"
}

run '[.ok, .without_quorum]' backup backups/ --endpoints "$ENDPOINT"
archive=$(jq -r .path out.json)
run '.backup | [.pinned, .pin_reason]' pin backups/ "$archive" --reason audit
run '[.ok, (.backups | map([.checked, .corrupt]))]' verify backups/ --all
echo overwritten | dd of="$archive" bs=1 seek=300 conv=notrunc
run '[.ok, (.backups | map(.corrupt))]' verify backups/ --all --mark-bad
run '.snapshots | map([.problem, .pinned])' list backups/
run .ok check backups/
