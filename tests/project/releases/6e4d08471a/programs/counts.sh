#!/bin/sh
# Pages unless jq counts no reasons. After an error, there was no output to count.
count() {
    key=$1
    shift
    if [ "$(dcos-etcdctl "$@" -w json | jq "$key | length")" = 0 ]; then echo "$1: quiet"; else echo "$1: page"; fi
}

echo junk > junk.db
count .alarms check not-mounted/etcd/ --max-age 2h
count .defects verify junk.db
count .findings diagnostic --endpoints "https://${ENDPOINT#http://}" --cacert lost.crt
