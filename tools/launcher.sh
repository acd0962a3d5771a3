#!/bin/sh
# Runs dcos-etcdctl with the CPython in this directory. LD_LIBRARY_PATH and PYTHONPATH have no effect.
unset LD_LIBRARY_PATH
# The PATH of a crontab can lack the system's directories.
launcher=$(PATH=$PATH:/usr/bin:/bin readlink -f "$0") || exit
exec "${launcher%/*}/../python/bin/python3" -I -m dcos_etcd "$@"
