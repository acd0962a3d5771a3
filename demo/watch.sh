#!/bin/sh
# Follows /calico/ as a controller does. It loads the keys, and watches from that revision.
# It resumes a broken watch, and loads the keys again only if etcd says that the revision is compacted.
trap 'kill $! 2> /dev/null; exit 0' INT TERM
while keys=$(etcdctl get --prefix /calico/ --write-out fields); do
    revision=$(echo "$keys" | sed -n 's/^"Revision" : //p')
    echo "loaded $(echo "$keys" | grep -c '^"Key"') keys at revision $revision"
    while true; do
        etcdctl watch --prefix /calico/ --rev $((revision + 1)) 2> watch.err &
        wait $!
        grep compacted watch.err && break
        sleep 1
    done
done
