#!/bin/sh
# Runs Apache. It first copies WordPress into an empty volume.
set -eu

[ -e index.php ] || cp -a /usr/src/wordpress/. .
rm -f /run/apache2.pid
exec apache2 -DFOREGROUND
