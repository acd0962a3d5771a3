#!/bin/sh
# Stands in for the start script of Bitnami's image, with the habits that matter to a recovery.
set -eu

# Only the running process shows these. The container can't choose the data directory.
export ETCD_DATA_DIR=/bitnami/etcd/data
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

# At each start, the first member runs for a moment on loopback, to enable authentication.
first=${ETCD_INITIAL_CLUSTER:-default}
if [ -n "$password" ] && [ "${first%%=*}" = "${ETCD_NAME:-default}" ]; then
    is_new=
    [ -d "$ETCD_DATA_DIR/member" ] || is_new=yes
    url=http://127.0.0.1:2379
    ETCD_LISTEN_CLIENT_URLS=$url etcd &
    sleep 3
    if [ -n "$is_new" ]; then
        until etcdctl --endpoints $url endpoint health; do sleep 1; done
        echo "$password" | etcdctl --endpoints $url user add root --interactive=false
        etcdctl --endpoints $url auth enable
    fi
    kill $!
    wait
fi
exec etcd
