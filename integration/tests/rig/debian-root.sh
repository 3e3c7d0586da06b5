#!/usr/bin/env bash
# Prints the path of an archive with a minimal Debian 12 and the given packages, for `docker import`.
# The archive is built once, and kept in the user's cache.
set -euo pipefail

cache=${XDG_CACHE_HOME:-$HOME/.cache}/swarmd-tools/debian-roots
archive=$cache/$(echo "$*" | sha256sum | cut -c1-16).tar
mkdir -p "$cache"
exec 9>"$cache/lock"
flock 9

if [ ! -e "$archive" ]; then
  # shellcheck disable=SC2016 # The placeholder is apt's.
  mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
  mapfile -t options < <(apt-config dump | sed -nE 's/^Acquire::(Check-|https?::Proxy).*/--aptopt=&/p')
  # Every host imports the archive, so leave out documentation and PostgreSQL's JIT compiler.
  for path in '/usr/share/doc/*' '/usr/share/locale/*' '*/libLLVM*' '*/libz3*' '*/llvmjit*' '*/bitcode/*'; do
    options+=("--dpkgopt=path-exclude=$path")
  done
  # A Dockerfile keeps what packages create in /run, and PostgreSQL needs that.
  options+=(--skip=cleanup/run)
  mmdebstrap --quiet --variant=essential --format=tar --include="$*" "${options[@]}" \
    bookworm "$archive.new" ${mirror:+"$mirror"} >&2
  mv "$archive.new" "$archive"
fi
echo "$archive"
