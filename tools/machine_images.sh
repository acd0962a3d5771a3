#!/bin/sh
# Builds the Debian systems of the test machines in ~/.cache/dcos-etcd/machines, from the mirror in apt's settings.
# They have systemd, sshd and sudo. An argument chooses another: "node" also has a container runtime, and "slim" has
# only the packages of the official Python image.
# Nothing is installed on this computer. Needs root, like the tests that use them.
set -eu

cache=${XDG_CACHE_HOME:-$HOME/.cache}/dcos-etcd/machines
version=$(cksum < "$0")
# The libraries are those that the modules of a CPython load.
packages=systemd,systemd-sysv,dbus,libnss-systemd,openssh-server,sudo,etcd-server,etcd-client,iproute2,procps
packages=$packages,libexpat1,libffi8,libsqlite3-0,ca-certificates,xz-utils

runtime=containerd,runc,containernetworking-plugins,busybox-static,jq

fail() { echo "$0: $1" >&2; exit 1; }

# Sets $mirror, and provides debootstrap.
prepare() {
    test "$(id -u)" = 0 || fail "only root can build the machines"
    command -v apt-get > /dev/null || fail "the machines can only be built on Debian"
    mkdir -p "$cache"
    work=$(mktemp -d "$cache/new.XXXXXX")
    trap 'rm -rf --one-file-system "$work"' EXIT
    timeout 120 apt-get -qq update || true
    # shellcheck disable=SC2016 # apt replaces the name
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | head -n 1)
    test -n "$mirror" || fail "apt's settings have no mirror of Debian"
    eval "$(apt-config shell http_proxy Acquire::http::Proxy)"
    test -z "${http_proxy:-}" || export http_proxy
    (cd "$work" && apt-get -qq -o APT::Sandbox::User=root download debootstrap && dpkg-deb -x debootstrap_*.deb tool)
}

# Prepares the system in $root for a boot in namespaces.
trim_machine() {
    # Each machine gets a copy of /etc and /var.
    rm -rf "$root"/var/cache/* "$root"/var/lib/apt "$root"/var/lib/dpkg "$root"/var/log/* "$root"/var/lib/dbus/* \
        "$root"/etc/ssh/ssh_host_* "$root"/etc/ssh/moduli "$root"/etc/ssl/certs/*.pem "$root"/etc/ssl/certs/*.0
    # A machine starts only what its test enables, and nothing that would set up the kernel or the hardware.
    rm -rf "$root"/etc/systemd/system/* "$root"/usr/lib/systemd/system-generators \
        "$root"/usr/lib/systemd/system/multi-user.target.wants "$root"/usr/lib/systemd/system/timers.target.wants \
        "$root"/usr/lib/systemd/system/local-fs.target.wants "$root"/usr/lib/systemd/system/sysinit.target.wants
    find "$root/usr/lib/systemd/system/sockets.target.wants" -type l ! -name 'dbus.socket' \
        ! -name 'systemd-journald.socket' ! -name 'systemd-journald-dev-log.socket' -delete
    for unit in systemd-journald-audit.socket tmp.mount systemd-remount-fs.service; do
        ln -s /dev/null "$root/etc/systemd/system/$unit"
    done
    printf '[Journal]\nStorage=volatile\nReadKMsg=no\nAudit=\nRateLimitBurst=0\n' > "$root/etc/systemd/journald.conf"
}

# build NAME SUITE PACKAGES
build() {
    root=$work/$1
    # Its mounts end with the namespace, also after a failure.
    DEBOOTSTRAP_DIR=$work/tool/usr/share/debootstrap unshare --mount "$work/tool/usr/sbin/debootstrap" \
        --variant=minbase --include="$3" "$2" "$root" "$mirror" > "$work/$1.log" 2>&1 ||
        fail "debootstrap has failed: $(tail -n 3 "$work/$1.log")"
    test "$1" = slim || trim_machine
    echo "$version" > "$root/version"
    rm -rf --one-file-system "${cache:?}/$1"
    mv -T "$root" "$cache/$1"
}

builds=
for name in ${1:-bookworm trixie}; do
    test "$(cat "$cache/$name/version" 2> /dev/null)" != "$version" || continue
    test -n "${work:-}" || prepare
    echo "Building the test machine $name. This takes a few minutes, once."
    case $name in
        node) build node trixie "$packages,$runtime" & ;;
        slim) build slim trixie ca-certificates,netbase,tzdata & ;;
        *) build "$name" "$name" "$packages" & ;;
    esac
    builds="$builds $!"
done
status=0
for process in $builds; do wait "$process" || status=1; done
exit $status
