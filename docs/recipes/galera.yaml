# MariaDB with synchronous replication. Clients connect to the host db, which leads to any healthy
# member, with the user and the database app.
services:
  db:
    image: galera:${TAG:-1}
    build:
      dockerfile_inline: |
        FROM debian:12-slim
        RUN apt-get update && apt-get install -y --no-install-recommends mariadb-server
    x-members: true
    deploy: {replicas: 3}
    restart: always
    user: mysql
    volumes: ["db:/var/lib/mysql"]
    configs: [{source: galera, target: /etc/mysql/mariadb.conf.d/99-galera.cnf}]
    stop_grace_period: 1m
    environment:
      DB_PASSWORD: ${DB_PASSWORD:?}
    healthcheck:
      test: mariadb -Ne "SHOW STATUS LIKE 'wsrep_local_state_comment'" | grep Synced
      interval: 5s
      start_period: 5m
    entrypoint: [bash, -ec]
    command:
      - |
        members=($${SWARM_MEMBERS//,/ }) state=/var/lib/mysql/grastate.dat
        listening() { for m in $${members[@]}; do socat /dev/null TCP:$$m:$$1,connect-timeout=2 2>/dev/null && echo; done | wc -l; }
        if [ -e $$state ]; then
          # Without "loose", the script fails to read the configuration and skips the recovery.
          start=$$(galera_recovery --loose-wsrep-cluster-address=gcomm://$$SWARM_MEMBERS)
          if grep -q 'safe_to_bootstrap: 1' $$state && [ $$(listening 3306) = 0 ]; then start+=" --wsrep-new-cluster"; fi
        else
          # An empty member listens on port 4566. A new cluster starts only if all members do.
          socat TCP-LISTEN:4566,fork,reuseaddr /dev/null &
          while [ -z "$$start" ] && [ $$(listening 3306) = 0 ] && sleep 2; do
            if [ $$SWARM_MEMBER = 1 ] && [ $$(listening 4566) = $${#members[@]} ]; then
              printf '%s;\n' "FLUSH PRIVILEGES" "CREATE DATABASE IF NOT EXISTS app" "SET sql_mode=NO_BACKSLASH_ESCAPES" \
                "GRANT ALL ON app.* TO app IDENTIFIED BY '$${DB_PASSWORD//\'/\'\'}'" | mariadbd --bootstrap --wsrep-on=OFF
              start=--wsrep-new-cluster
            fi
          done
          kill $$!
        fi
        exec mariadbd --wsrep-cluster-address=gcomm://$$SWARM_MEMBERS --wsrep-node-address=$$(hostname -i) $$start

configs:
  galera:
    content: |
      [mariadbd]
      bind-address = 0.0.0.0
      skip-name-resolve
      binlog-format = row
      innodb-autoinc-lock-mode = 2
      wsrep-on = ON
      wsrep-provider = /usr/lib/galera/libgalera_smm.so
      [client-server]
      socket = /tmp/mysqld.sock
      [server]
      pid-file = /tmp/mysqld.pid

volumes: {db: {}}
