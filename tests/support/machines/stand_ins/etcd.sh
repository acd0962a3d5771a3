#!/bin/sh
# Starts etcd like a DC/OS master. The files initial-nodes and initial-state are read at every start.
set -e

state=/var/lib/dcos/etcd
ip=$(/opt/mesosphere/bin/detect_ip)
nodes=$(cat "$state/initial-nodes")
cluster_state=$(cat "$state/initial-state")

exec /opt/mesosphere/active/etcd/bin/etcd \
    --name "etcd-$ip" \
    --data-dir "$state/default.etcd" \
    --auto-tls --peer-auto-tls \
    --listen-peer-urls "https://$ip:2380" \
    --initial-advertise-peer-urls "https://$ip:2380" \
    --listen-client-urls "$CLIENT_SCHEME://$ip:2379,$CLIENT_SCHEME://localhost:2379" \
    --advertise-client-urls "$CLIENT_SCHEME://$ip:2379,$CLIENT_SCHEME://localhost:2379" \
    --initial-cluster "$nodes" \
    --initial-cluster-state "$cluster_state" \
    --initial-cluster-token etcd-dcos --enable-v2=true
