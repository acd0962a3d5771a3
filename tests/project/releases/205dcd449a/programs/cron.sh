#!/bin/sh
# A job for cron that pages unless jq counts no alarm, or finds no failure.
check() {
    alarms=$(dcos-etcdctl check "$@" -w json | jq '.alarms | length')
    if [ "$alarms" = 0 ]; then echo "check $*: quiet"; else echo "check $*: page"; fi
}
drill() {
    failure=$(dcos-etcdctl drill "$1" --members 1 -w json | jq .failure)
    if [ "$failure" = null ]; then echo "drill $1: quiet"; else echo "drill $1: page"; fi
}

mkdir empty
dcos-etcdctl backup backups/ --endpoints "$ENDPOINT" > /dev/null
dcos-etcdctl list backups/ -w json | jq '.snapshots | length'
check backups/ --max-age 2h
check empty/ --max-age 2h
check not-mounted/etcd/ --max-age 2h
check backups/ --max-age soon
drill backups/
drill not-mounted/etcd/
