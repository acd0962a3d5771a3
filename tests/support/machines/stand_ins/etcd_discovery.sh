#!/bin/sh
# A stand-in for etcd_discovery of DC/OS. It runs as root before each start of etcd. If the data directory or
# a file for the start script is missing, it replaces the member of this master by a new one, and writes these files.
#
# REGISTERED_MASTERS has the addresses that ZooKeeper would list. If it is not set, a test writes the files itself.
set -e

state=/var/lib/dcos/etcd
test -n "$REGISTERED_MASTERS" || exit 0
if test -d "$state/default.etcd" && test -e "$state/initial-nodes" && test -e "$state/initial-state"; then
    exit 0
fi

ip=$(/opt/mesosphere/bin/detect_ip)
nodes=
for node in $REGISTERED_MASTERS; do
    nodes="$nodes${nodes:+,}etcd-$node=https://$node:2380"
    url=$CLIENT_SCHEME://$node:2379
    if test -z "$ETCDCTL_ENDPOINTS" && etcdctl --endpoints "$url" endpoint health; then
        export ETCDCTL_ENDPOINTS="$url"
    fi
done
test -n "$ETCDCTL_ENDPOINTS"

# A member that has never started has no name, so it is not found.
old=$(etcdctl member list | sed -n "s/^\([0-9a-f]*\), [a-z]*, etcd-$ip, .*/\1/p")
test -z "$old" || etcdctl member remove "$old"
etcdctl member add "etcd-$ip" "--peer-urls=https://$ip:2380"
echo "$nodes" > "$state/initial-nodes"
echo existing > "$state/initial-state"
