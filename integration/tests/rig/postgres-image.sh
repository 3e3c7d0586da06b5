#!/usr/bin/env bash
# Writes a root file system with PostgreSQL from this machine's Debian packages, as a tar file.
#
#     postgres-image.sh FILE
set -euo pipefail

root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
home=$(find /usr/lib/postgresql -mindepth 1 -maxdepth 1 | sort -V | tail -1)
programs=("$home"/bin/{initdb,pg_dump,pgbench,postgres,psql})
modules=("$home"/lib/{dict_snowball,plpgsql}.so)
mapfile -t libraries < <(ldd "${programs[@]}" | grep -o '/[^ ]* (' | cut -d' ' -f1 | sort -u)

cp -rL --parents "${programs[@]}" "${modules[@]}" "${libraries[@]}" "$root"
cp -rL --parents "/usr/share/postgresql/${home##*/}"/{*.*,timezonesets,tsearch_data,extension} "$root"
cp -rL --parents /usr/share/zoneinfo/UTC "$root"
mkdir -p "$root"/{bin,etc,tmp,data,var/run/postgresql}
cp "$(command -v busybox)" "$root/bin"
for name in sh sleep stat; do ln -s busybox "$root/bin/$name"; done
ln -s "${programs[@]}" "$root/bin"
echo 'postgres:x:999:999::/tmp:/bin/sh' >"$root/etc/passwd"
chmod 755 "$root"
chmod 700 "$root/data"
chown 999:999 "$root"/{tmp,data,var/run/postgresql}
tar -C "$root" --numeric-owner -cf "$1" .
