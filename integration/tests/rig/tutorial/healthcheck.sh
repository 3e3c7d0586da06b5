#!/bin/sh
# Succeeds once MariaDB answers queries. It ignores the flags that select the official script's tests.
exec mariadb -e 'select 1'
