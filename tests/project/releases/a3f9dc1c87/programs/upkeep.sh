#!/bin/sh
# Reads the JSON of a weekly job. A failed check or verification has a reason in its list.
run() {
    filter=$1
    shift
    dcos-etcdctl "$@" --json > out.json
    echo "$1: status $? $(jq -c "$filter" out.json)"
}

run .ok backup backups/ --endpoints "$ENDPOINT"
run '.histories | map([.first_revision, .parent])' list backups/
run '[.ok, .revision]' export backups/ weekly.db
run '[.ok, .valid]' verify weekly.db
run '[.ok, .valid, (.defects | length)]' verify missing.db
run '[.ok, (.alarms | length)]' check not-mounted/etcd/
run '[.ok, (.plan.members | length)]' defrag --endpoints "$ENDPOINT"
run '[.ok, .error.id]' defrag --endpoints "$DEAD_ENDPOINT" --dial-timeout 1s
