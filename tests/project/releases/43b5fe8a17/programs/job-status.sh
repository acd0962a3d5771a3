#!/bin/sh
# Reads the status, the JSON and the metrics of the job, with and without an etcd that answers.
export DCOS_ETCD_REPOSITORY=backups/

for url in "$ENDPOINT" "$DEAD_ENDPOINT"; do
    dcos-etcdctl backup --endpoints "$url" --keep-last 3 --textfile etcd.prom --json > out.json
    echo "backup: status $? $(jq -c .ok out.json)"
    grep '^dcos_etcd.*alarms' etcd.prom | sed 's/{.*}//'
done
dcos-etcdctl list --json | jq -c '.snapshots | map([.held, .problem])'
