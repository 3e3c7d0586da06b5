#!/bin/sh
# Checks out one commit into /repository, without its history. Git's own files go to /git.
#
# Usage: fetch.sh URL COMMIT
set -eu
url=$1 commit=$2
export GIT_DIR=/git GIT_WORK_TREE=/repository
cd /repository
if [ ${#commit} -eq 64 ]; then
  git init --quiet --template= --initial-branch=main --object-format=sha256
else
  git init --quiet --template= --initial-branch=main
fi
git fetch --quiet --depth=1 --no-tags --no-recurse-submodules --no-auto-gc -- "$url" "$commit"
git -c advice.detachedHead=false checkout --quiet --detach "$commit"
