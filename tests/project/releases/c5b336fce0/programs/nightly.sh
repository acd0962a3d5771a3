#!/bin/sh
# A nightly job: backs up, verifies, compares and diagnoses, and decides by exit statuses and jq.
say() { echo "$1: status $2"; }

dcos-etcdctl backup night.tar.gz --endpoints "$ENDPOINT" > /dev/null
say backup $?
dcos-etcdctl backup other.tar.gz --endpoints "$DEAD_ENDPOINT" --dial-timeout 1s
say "backup of a dead cluster" $?

echo junk > junk.db
for file in night.tar.gz junk.db missing.db; do
    dcos-etcdctl verify "$file" -w json > report.json
    say "verify $file" $?
    if [ "$(jq .sound report.json)" = true ]; then echo sound; else echo page; fi
done
for file in junk.db missing.db; do
    [ "$(dcos-etcdctl verify "$file" -w json | jq '.defects | length')" = 0 ] || echo "$file is not clean"
done

dcos-etcdctl get night.tar.gz /app/name -w json | jq -r .value
dcos-etcdctl get night.tar.gz /app/missing > /dev/null
say "get of a missing key" $?
dcos-etcdctl diff night.tar.gz night.tar.gz > /dev/null
say "diff of equal files" $?
dcos-etcdctl diff night.tar.gz missing.db > /dev/null
say "diff with a missing file" $?

diagnose() {
    count=$(dcos-etcdctl diagnostic "$@" -w json | jq '[.findings[]? | select(.severity == "critical")] | length')
    if [ "$count" = 0 ]; then echo quiet; else echo page; fi
}
diagnose --endpoints "$ENDPOINT"
diagnose --endpoints "$DEAD_ENDPOINT" --dial-timeout 1s
diagnose --endpoints "https://${ENDPOINT#http://}" --cacert lost.crt
