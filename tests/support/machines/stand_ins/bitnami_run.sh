#!/bin/sh
# Stands in for the start script of Bitnami's image, with the habits that matter to a recovery.
set -eu

# Unless the container sets these, only the running process shows them.
export ETCD_DATA_DIR="${ETCD_DATA_DIR:-/bitnami/etcd/data}"
export ETCD_LISTEN_CLIENT_URLS="${ETCD_LISTEN_CLIENT_URLS:-http://0.0.0.0:2379}"
export ETCD_ADVERTISE_CLIENT_URLS="${ETCD_ADVERTISE_CLIENT_URLS:-http://127.0.0.1:2379}"
password=${ETCD_ROOT_PASSWORD:-}
unset ETCD_ROOT_PASSWORD

note=/bitnami/etcd/member_removal.log
if [ -s $note ]; then
    echo "found $note: deleting the data"
    find "$ETCD_DATA_DIR" -mindepth 1 -maxdepth 1 -exec rm -r {} +
    rm $note
fi

# The first member of a new cluster runs for a moment, to enable authentication.
first=${ETCD_INITIAL_CLUSTER:-default}
if [ -n "$password" ] && [ ! -d "$ETCD_DATA_DIR/member" ] && [ "${first%%=*}" = "${ETCD_NAME:-default}" ]; then
    url=http://127.0.0.1:12379
    ETCD_LISTEN_CLIENT_URLS=$url etcd &
    until etcdctl --endpoints $url endpoint health; do sleep 1; done
    echo "$password" | etcdctl --endpoints $url user add root --interactive=false
    etcdctl --endpoints $url auth enable
    kill $!
    wait
fi
exec etcd
