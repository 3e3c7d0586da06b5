#!/usr/bin/env bash
# Installs Ansible into the cache directory of .ci/tools, and prints the directory of its programs.
# Only the soak needs it, so its test calls this script and the gate does not. Later calls use the cache.
#
#     PATH=$(integration/rig/ansible.sh):$PATH
set -euo pipefail

# The package ansible brings the collection community.docker, whose modules import the last three.
packages=(ansible==12.3.0 ansible-core==2.19.5 docker==7.2.0 jsondiff==2.2.1 requests==2.32.5)

dir=${XDG_CACHE_HOME:-$HOME/.cache}/swarmd-tools/ansible

exec 3>&1 >&2
mkdir -p "$dir"
exec 8>"$dir/lock"
flock 8
if [ "$(cat "$dir/complete" 2>/dev/null)" != "${packages[*]}" ]; then
  python3 -m venv --clear "$dir/python"
  # Compiling the other ninety collections would take minutes.
  "$dir/python/bin/pip" install --quiet --no-compile --disable-pip-version-check "${packages[@]}"
  echo "${packages[*]}" >"$dir/complete"
fi
echo "$dir/python/bin" >&3
