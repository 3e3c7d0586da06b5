#!/usr/bin/env bash
# Builds two root file systems with PostgreSQL and MariaDB, and prints their directory. `old.tar`
# has the versions of Debian 12. `new.tar` has those of Debian 13, and the old PostgreSQL for
# pg_upgrade. The files are kept in the user's cache.
set -euo pipefail

cache=${XDG_CACHE_HOME:-$HOME/.cache}/swarmd-tools/databases
images=$cache/$(cksum <"$0" | cut -d' ' -f1)
mkdir -p "$images"
echo "$images"
exec >&2 9>"$cache/lock"
flock 9

# unpack SUITE POSTGRES_VERSION
unpack() {
  [ ! -d "$cache/$1" ] || return 0
  local mirror options
  # shellcheck disable=SC2016 # The placeholder is apt's.
  mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
  mapfile -t options < <(apt-config dump | sed -nE 's/^Acquire::(Check-|https?::Proxy).*/--aptopt=&/p')

  rm -rf "$cache/partial"
  mmdebstrap --quiet --variant=extract "${options[@]}" \
    --include="postgresql-$2,mariadb-server-core,mariadb-client-core" "$1" "$cache/partial" ${mirror:+"$mirror"}
  mv "$cache/partial" "$cache/$1"
}

# add_programs PATH...: copies programs from the current directory, with their libraries.
add_programs() {
  local loader program library
  loader=$(find . -name 'ld-linux*' -type f -print -quit)
  cp "$loader" "$root/usr/lib"
  cp -L --parents "$@" "$root"

  for program in "$@"; do
    ln -sf "/$program" "$root/bin"
    chroot . "$loader" --list "/$program"
  done | sed -nE 's|.* => (/[^ ]+) .*|\1|p' | sort -u | while read -r library; do
    cp -L ".$library" "$root/usr/lib"
  done
}

# add_postgres VERSION
add_postgres() {
  add_programs "usr/lib/postgresql/$1"/bin/{initdb,postgres,psql,vacuumdb,pg_{controldata,ctl,dump,dumpall,resetwal,restore,upgrade}}
  cp -rL --parents "usr/lib/postgresql/$1"/lib/{dict_snowball,plpgsql}.so \
    "usr/share/postgresql/$1"/{*.*,timezonesets,tsearch_data,extension} usr/share/zoneinfo/UTC "$root"
}

# add_release SUITE POSTGRES_VERSION NAME: adds the databases of a release, and writes NAME.tar.
add_release() {
  unpack "$1" "$2"
  cd "$cache/$1"
  add_postgres "$2"
  add_programs usr/sbin/mariadbd usr/bin/mariadb
  tar -C "$root" --numeric-owner -cf "$images/partial" .
  mv "$images/partial" "$images/$3.tar"
}

[ ! -e "$images/new.tar" ] || exit 0
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT

mkdir -p "$root"/{bin,etc,tmp,data,usr/lib,run/mysqld,var/run/postgresql}
ln -s usr/lib "$root/lib"
ln -s usr/lib "$root/lib64"
cp "$(command -v busybox)" "$root/bin"
for name in cat mkdir mv rm sh sleep; do ln -s busybox "$root/bin/$name"; done
echo 'postgres:x:999:999::/tmp:/bin/sh' >"$root/etc/passwd"
chmod 755 "$root"
chown 999:999 "$root"/{tmp,data,run/mysqld,var/run/postgresql}

add_release bookworm 15 old
add_release trixie 17 new
