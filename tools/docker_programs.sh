#!/bin/sh
# Unpacks Debian 13's Docker, Buildx and Compose into the directory $1, from the mirror in apt's settings.
# Only a test machine runs them, on the system of a kubeadm node. Nothing is installed on this computer.
set -eu

mkdir -p "$(dirname "$1")"
work=$(mktemp -d "$(realpath "$1").XXXXXX")
trap 'rm -rf "$work"' EXIT

# shellcheck disable=SC2016 # apt replaces the name
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | head -n 1)
test -n "$mirror" || { echo "$0: apt has no mirror of Debian: run 'apt-get update'" >&2; exit 1; }
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror trixie main" > "$work/sources.list"
mkdir "$work/lists"

apt_get() (
    cd "$work"
    apt-get -qq -o Dir::Etc::SourceList="$work/sources.list" -o Dir::Etc::SourceParts=- -o Dir::Cache="$work" \
        -o Dir::State::Lists="$work/lists" -o Dir::State::Status=/dev/null -o APT::Sandbox::User=root "$@"
)

apt_get update
apt_get download docker.io docker-buildx docker-cli docker-compose
for package in "$work"/*.deb; do dpkg-deb --extract "$package" "$work/files"; done
mv -T "$work/files" "$1"
