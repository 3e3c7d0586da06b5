#!/usr/bin/env bash
# Writes a root file system with PostgreSQL, Redis, nginx and BusyBox from this machine's Debian
# packages, as a tar file.
#
#     image.sh FILE
set -euo pipefail

root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
"$(dirname "$0")/../tests/rig/postgres-image.sh" "$1"
tar -C "$root" --numeric-owner -xf "$1"

for name in nginx redis-cli redis-server; do
  program=$(command -v "$name")
  cp -L "$program" "$root/bin/$name"
  ldd "$program" | grep -o '/[^ ]* (' | cut -d' ' -f1 | xargs cp -L --parents -t "$root"
done
for name in cat httpd nc wget; do ln -s busybox "$root/bin/$name"; done
mkdir -p "$root"/var/{lib,log}/nginx
echo 'root:x:0:0::/:/bin/sh' >>"$root/etc/passwd"
echo 'root:x:0:' >"$root/etc/group"
chmod 1777 "$root/tmp"
tar -C "$root" --numeric-owner -cf "$1" .
