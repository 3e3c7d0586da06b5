#!/bin/sh
# Runs MariaDB. On an empty volume, it first creates the database and the user that the variables name.
set -eu

[ ! -d /var/lib/mysql/mysql ] || exec mariadbd

mariadb-install-db --force --skip-test-db >/dev/null
cat >/tmp/init.sql <<END
create database $MARIADB_DATABASE;
grant all on $MARIADB_DATABASE.* to $MARIADB_USER identified by '$MARIADB_PASSWORD';
END
exec mariadbd --init-file=/tmp/init.sql
