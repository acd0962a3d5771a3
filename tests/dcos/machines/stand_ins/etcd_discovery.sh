#!/bin/sh
# A stand-in for etcd_discovery of DC/OS. It runs as root before each start of etcd. If the master has no data, it
# removes the old member of this master from the cluster, adds a new one, and writes the files for the start script.
#
# REGISTERED_MASTERS has the addresses that ZooKeeper would list. If it is not set, a test writes the files itself.
set -e

state=/var/lib/dcos/etcd
test -n "$REGISTERED_MASTERS" || exit 0
test ! -d "$state/default.etcd" || exit 0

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
