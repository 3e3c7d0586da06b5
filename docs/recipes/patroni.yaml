# PostgreSQL with synchronous replication. Clients find the primary with
#   host=db-1,db-2,db-3 target_session_attrs=read-write user=postgres
x-image: &image
  image: patroni:${TAG:-1}
  build:
    dockerfile_inline: |
      FROM debian:12-slim
      RUN apt-get update && apt-get install -y --no-install-recommends etcd-server etcd-client patroni python3-etcd postgresql curl

services:
  etcd:
    <<: *image
    x-members: true
    deploy: {replicas: 3}
    restart: always
    volumes: ["etcd:/data"]
    healthcheck: {test: "curl -fs localhost:2379/health", interval: 5s, start_period: 1m}
    entrypoint: [bash, -ec]
    command:
      - |
        export ETCDCTL_ENDPOINTS=$${SWARM_MEMBERS//,/:2379,}:2379
        # A member that has lost its data must be admitted again.
        if [ ! -d /data/etcd/member/wal ] && old=$$(etcdctl member list | grep "//$$HOSTNAME:2379"); then
          echo existing >/data/state
          etcdctl member remove "$${old%%,*}"
          until etcdctl member add $$HOSTNAME --peer-urls http://$$HOSTNAME:2380; do sleep 2; done
        fi
        exec etcd --name $$HOSTNAME --data-dir /data/etcd --auto-compaction-retention 1 \
          --listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls http://$$HOSTNAME:2380 \
          --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://$$HOSTNAME:2379 \
          --initial-cluster $$(sed -E 's|[^,]+|&=http://&:2380|g' <<<$$SWARM_MEMBERS) \
          --initial-cluster-state $$(cat /data/state 2>/dev/null || echo new)

  db:
    <<: *image
    x-members: true
    deploy: {replicas: 3}
    restart: always
    user: postgres
    volumes: ["db:/var/lib/postgresql"]
    configs: [patroni.yml]
    stop_grace_period: 1m
    healthcheck: {test: "curl -fs localhost:8008/readiness", interval: 5s, start_period: 5m}
    environment:
      PATRONI_SUPERUSER_PASSWORD: ${DB_PASSWORD:?}
      PATRONI_REPLICATION_PASSWORD: ${DB_PASSWORD:?}
    entrypoint: [bash, -ec]
    command:
      - |
        export PATRONI_NAME=$$HOSTNAME PATRONI_RESTAPI_CONNECT_ADDRESS=$$HOSTNAME:8008
        export PATRONI_POSTGRESQL_CONNECT_ADDRESS=$$HOSTNAME:5432
        export PATRONI_SUPERUSER_USERNAME=postgres PATRONI_REPLICATION_USERNAME=replicator
        exec patroni /patroni.yml

configs:
  patroni.yml:
    content: |
      scope: db
      etcd3: {hosts: "etcd-1:2379,etcd-2:2379,etcd-3:2379"}
      restapi: {listen: "0.0.0.0:8008"}
      bootstrap:
        initdb: [data-checksums, {encoding: UTF8}]
        dcs: {synchronous_mode: true, synchronous_mode_strict: true, postgresql: {use_pg_rewind: true}}
      postgresql:
        listen: "0.0.0.0:5432"
        bin_dir: /usr/lib/postgresql/15/bin
        data_dir: /var/lib/postgresql/data
        basebackup: {checkpoint: fast}
        pg_hba: ["local all all peer", "host all,replication all all scram-sha-256"]

volumes: {etcd: {}, db: {}}
