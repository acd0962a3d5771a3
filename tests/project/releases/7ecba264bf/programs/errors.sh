#!/bin/sh
# Reads `ok` and the id of the error in the one object that each command prints.
run() {
    dcos-etcdctl "$@" --json > out.json
    echo "$1: status $? $(jq -c --slurp 'map([.ok, .error.id])' out.json)"
}

echo junk > junk.db
run backup backups/ --endpoints "$ENDPOINT"
run check backups/ --max-age 2h
run check not-mounted/etcd/
run check backups/ --max-age soon
run verify junk.db
run drill missing.db
run get backups/ /app/missing
run diagnostic --endpoints "$DEAD_ENDPOINT" --dial-timeout 1s
