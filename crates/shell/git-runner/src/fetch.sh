#!/bin/sh
# Checks out one commit into /repository, without its history.
#
# Usage: fetch.sh URL COMMIT
set -eu
url=$1 commit=$2
cd /repository
if [ ${#commit} -eq 64 ]; then
  git init --quiet --template= --initial-branch=main --object-format=sha256
else
  git init --quiet --template= --initial-branch=main
fi
git fetch --quiet --depth=1 --no-tags --no-recurse-submodules -- "$url" "$commit"
git -c advice.detachedHead=false checkout --quiet --detach "$commit"
