#!/bin/sh
set -e
PGPASSWORD=$(cat /run/secrets/password)
export PGPASSWORD
order=$(psql -Atqc 'insert into orders default values returning id')
printf '\r\n%s: order %s, visit %s' "$TITLE" "$order" "$(redis-cli -h cache incr visits)"
