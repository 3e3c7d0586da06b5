# Redis with Sentinel. Clients ask sentinel-1, sentinel-2 or sentinel-3 on port 26379 for the primary
# named main. Replication is asynchronous, so a failover can lose the latest writes.
x-common: &common
  image: redis-sentinel:${TAG:-1}
  build:
    dockerfile_inline: |
      FROM debian:12-slim
      RUN apt-get update && apt-get install -y --no-install-recommends redis-server
  x-members: true
  deploy: {replicas: 3}
  restart: always
  working_dir: /data
  environment:
    REDISCLI_AUTH: ${DB_PASSWORD:?}
  entrypoint: [bash, -ec]

services:
  redis:
    <<: *common
    volumes: ["redis:/data"]
    healthcheck: {test: "redis-cli role | grep -xE 'master|connected'", interval: 5s, start_period: 2m}
    command:
      - |
        ask() { timeout 5 redis-cli -h sentinel -p 26379 sentinel master main | sed -n "/^$$1$$/{n;p}"; }
        # A primary that has lost its data waits for the failover, or its replicas would copy it.
        until primary=$$(ask ip) && [ -n "$$primary" ] &&
          [[ $$primary != $$HOSTNAME || -d appendonlydir || $$(ask num-slaves) = 0 ]]; do sleep 2; done
        [ $$primary = $$HOSTNAME ] || role="--replicaof $$primary 6379"
        exec redis-server $$role --replica-announce-ip $$HOSTNAME --appendonly yes --min-replicas-to-write 1 \
          --requirepass "$$REDISCLI_AUTH" --masterauth "$$REDISCLI_AUTH"

  sentinel:
    <<: *common
    volumes: ["sentinel:/data"]
    healthcheck: {test: "redis-cli -p 26379 ping | grep PONG", interval: 5s, start_period: 1m}
    command:
      - |
        if [ ! -s sentinel.conf ]; then
          primary=$$(timeout 5 redis-cli -h sentinel -p 26379 sentinel get-master-addr-by-name main | head -1)
          printf 'sentinel %s\n' "resolve-hostnames yes" "announce-hostnames yes" "announce-ip $$HOSTNAME" \
            "myid $$(printf %040d $$SWARM_MEMBER)" "monitor main $${primary:-redis-1} 6379 2" "auth-pass main $$REDISCLI_AUTH" \
            "down-after-milliseconds main 10000" "failover-timeout main 20000" >sentinel.conf
        fi
        exec redis-server sentinel.conf --sentinel --requirepass "$$REDISCLI_AUTH"

volumes: {redis: {}, sentinel: {}}
