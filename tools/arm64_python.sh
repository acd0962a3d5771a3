#!/bin/sh
# Runs the CPython for ARM64 that `make arm64-wheel` installs, under qemu and with the glibc of CentOS 7.
# The loader is named explicitly, because qemu's own way, -L, would also redirect an open of "/".
set -eu

prefix=$(dirname "$(readlink -f "$0")")/../target/arm64-python
libraries=$prefix/aarch64-conda-linux-gnu/sysroot/lib64
# The kernel can't start that Python by itself, so sys.executable must be this script.
PYTHONEXECUTABLE=$(readlink -f "$0") exec qemu-aarch64 "$libraries/ld-linux-aarch64.so.1" \
    --library-path "$libraries" "$prefix/bin/python3" "$@"
