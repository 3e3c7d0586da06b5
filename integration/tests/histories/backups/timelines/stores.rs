//! The programs that store the rows. Each initializes an empty volume, as the official images do.

/// The shell commands of a program. `ROW` stands for a number.
pub(super) struct Store {
    /// Whether it needs the image with the databases.
    pub is_database: bool,
    pub server: &'static str,
    /// Stores a row durably. It may be repeated.
    pub insert: &'static str,
    /// Prints the rows, one on each line.
    pub select: &'static str,
}

pub(super) const FILES: Store = Store {
    is_database: false,
    server: "[ -d /data/rows ] || { echo new > /data/system; mkdir /data/rows; sync; }; \
             exec sleep 9999",
    insert: "echo row > /data/rows/ROW && sync",
    select: "ls /data/rows",
};

pub(super) const POSTGRESQL: Store = Store {
    is_database: true,
    server: "[ -d /data/pg ] || initdb /data/pg; rm -f /data/pg/postmaster.pid; \
             exec postgres -D /data/pg",
    insert: "psql -qc 'insert into orders values (ROW) on conflict do nothing'",
    select: "psql -qAt -v ON_ERROR_STOP=1 \
             -c 'create table if not exists orders (id int primary key)' \
             -c 'select id from orders'",
};

pub(super) const MARIADB: Store = Store {
    is_database: true,
    // A new database does not survive a crash before its first clean shutdown.
    server: "run='mariadbd --datadir=/data --innodb-use-native-aio=0 --innodb-log-file-size=8M'; \
             [ -d /data/shop ] || { $$run --bootstrap < /dev/null; mkdir /data/shop; \
             busybox sync; }; \
             exec $$run --skip-grant-tables --skip-name-resolve",
    insert: "mariadb --skip-ssl -h 127.0.0.1 shop -Ne 'insert ignore into orders values (ROW)'",
    select: "mariadb --skip-ssl -h 127.0.0.1 shop -Ne \
             'create table if not exists orders (id int primary key); select id from orders'",
};
