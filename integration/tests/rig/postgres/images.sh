#!/usr/bin/env bash
# Builds root file systems with PostgreSQL 17 and 18 from conda-forge, and prints the directory of
# `17.tar` and `18.tar`. The files are kept in the user's cache.
set -euo pipefail

here=$(dirname "$(readlink -f "$0")")
cache=${XDG_CACHE_HOME:-$HOME/.cache}/swarmd-tools/postgres
images=$cache/$(cat "$0" "$here/entrypoint.sh" | cksum | cut -d' ' -f1)
mkdir -p "$images"
echo "$images"
exec >&2 9>"$cache/lock"
flock 9

root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT

# The programs know the directory that they were installed to, so it has the same path in the image.
add_postgres() {
  local home=$cache/$1 programs libraries
  [ -x "$home/bin/postgres" ] || micromamba create -q -y -p "$home" -c conda-forge "postgresql=$1"

  programs=("$home"/bin/{initdb,pg_dump,pg_dumpall,pg_isready,postgres,psql,vacuumdb})
  mapfile -t libraries < <(ldd "${programs[@]}" | grep -o '/[^ ]* (' | cut -d' ' -f1 |
    xargs realpath --no-symlinks | sort -u)
  cp -rL --parents "${programs[@]}" "${libraries[@]}" "$home"/lib/{dict_snowball,plpgsql}.so \
    "$home"/share/{*.{bki,sample,sql,txt},timezonesets,tsearch_data,extension/plpgsql*,zoneinfo/UTC} "$root"
  ln -s "${programs[@]}" "$root/usr/bin"
}

add_system() {
  mkdir -p "$root"/{bin,etc,tmp,usr/bin,var/lib/postgresql}
  cp "$(command -v busybox)" "$root/bin"
  for name in cat chmod chown grep mkdir sh sleep su; do ln -s busybox "$root/bin/$name"; done
  install "$here/entrypoint.sh" "$root/entrypoint.sh"
  printf '%s\n' 'root:x:0:0::/:/bin/sh' 'postgres:x:999:999::/tmp:/bin/sh' >"$root/etc/passwd"
  printf '%s\n' 'root:x:0:' 'postgres:x:999:' >"$root/etc/group"
}

for version in 17 18; do
  [ ! -e "$images/$version.tar" ] || continue
  find "$root" -mindepth 1 -delete
  add_system
  add_postgres "$version"
  chmod -R a+rX "$root"
  chmod 1777 "$root"/{tmp,var/lib/postgresql}
  tar -C "$root" --numeric-owner -cf "$images/partial" .
  mv "$images/partial" "$images/$version.tar"
done
