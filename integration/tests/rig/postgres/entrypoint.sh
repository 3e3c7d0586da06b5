#!/bin/sh
# Treats the data directory as the official images do: an empty one gets a new database, and from
# version 18 on, anything at the path of earlier versions prevents that.
set -eu

earlier=/var/lib/postgresql/data
as_postgres() { exec su -p postgres -c "exec $*"; }

if [ ! -s "$PGDATA/PG_VERSION" ]; then
  if [ "$PGDATA" != $earlier ] && { [ -s $earlier/PG_VERSION ] || grep -q " $earlier " /proc/mounts; }; then
    echo "$earlier has data or a mount of an earlier version" >&2
    exit 1
  fi

  mkdir -p "$PGDATA"
  chown postgres "$PGDATA"
  (as_postgres initdb --no-sync --auth=trust)
  echo 'host all all all trust' >>"$PGDATA/pg_hba.conf"
fi

chmod 700 "$PGDATA"
as_postgres postgres -h 0.0.0.0
