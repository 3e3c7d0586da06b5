#!/usr/bin/env bash
# Unpacks Docker 28 beside the machine's own engine, and prints the directory of its programs.
# hosts.sh calls it for the engines "28" and "28-containerd".
#
#     PATH=$(integration/rig/engine.sh):$PATH
#
# The packages come from Debian forky, through the mirror that apt uses, and go to DIR/root in the
# cache directory of .ci/tools. Nothing is installed. Later calls use the cache; delete DIR to get
# the suite's current version. The first call needs root and mmdebstrap.
#
# The programs may need a newer C library than the machine has. A script that starts them through the
# suite's loader will not do: dockerd, runc and containerd's shim start /proc/self/exe again, which
# would then be the loader. So DIR/bin has copies that name the suite's loader and libraries themselves.
set -euo pipefail

PACKAGES=docker.io,docker-cli,docker-compose,containerd,runc,patchelf
PROGRAMS='dockerd docker-proxy docker docker-compose containerd containerd-shim-runc-v2 ctr runc'

die() { echo "engine.sh: $*" >&2; exit 1; }
# shellcheck disable=SC2016 # The placeholder is apt's.
debian_mirror() { apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p; }

suite=forky
dir=${XDG_CACHE_HOME:-$HOME/.cache}/swarmd-tools/engine-$suite
root=$dir/root

exec 3>&1 >&2
mkdir -p "$dir"
exec 8>"$dir/lock"
flock 8
if [ -e "$dir/complete" ]; then
  echo "$dir/bin" >&3
  exit
fi

if [ ! -e "$dir/suite" ]; then
  command -v mmdebstrap >/dev/null || die "mmdebstrap is not installed; run .ci/tools"
  rm -rf "$root"
  # A new machine has no package lists.
  [ -n "$(debian_mirror)" ] || apt-get update -qq
  mirror=$(debian_mirror)
  [ -n "$mirror" ] || die "apt knows no mirror of Debian"
  # mmdebstrap reads nothing of the machine's configuration, which says how to treat that mirror.
  mapfile -t options < <(apt-config dump | sed -nE 's/^Acquire::(Check-|https?::Proxy).*/--aptopt=&/p')
  mmdebstrap --variant=extract --include="$PACKAGES" "${options[@]}" "$suite" "$root" "$mirror" ||
    die "$suite could not be unpacked"
  echo "$suite" > "$dir/suite"
fi

loader=$(find "$root"/usr/lib/*-linux-* -maxdepth 1 -type f -name 'ld-*.so*' -print -quit)
libraries=$(dirname "$loader")
patchelf() { "$loader" --library-path "$libraries" "$root/usr/bin/patchelf" "$@"; }
program() { find "$root"/usr/{bin,sbin,libexec} -type f -name "$1" -print -quit | grep . || die "$suite has no $1"; }

rm -rf "${dir:?}/bin"
mkdir "$dir/bin"
for name in $PROGRAMS; do
  from=$(program "$name")
  cp "$from" "$dir/bin/$name"
  # An RPATH, unlike a RUNPATH, also holds for what the libraries need in turn.
  if patchelf --print-interpreter "$from" >/dev/null 2>&1; then
    patchelf --set-interpreter "$loader" --force-rpath --set-rpath "$libraries" "$dir/bin/$name"
  fi
done
cp "$(program tini-static)" "$dir/bin/docker-init" # mounted into containers, so it must be static

"$dir/bin/dockerd" --version
"$dir/bin/containerd" --version
"$dir/bin/runc" --version | sed -n 1p
touch "$dir/complete"
echo "$dir/bin" >&3
