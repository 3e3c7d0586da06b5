x-database: &database
  PGHOST: db
  PGUSER: postgres

services:
  web:
    build: web
    init: true
    restart: unless-stopped
    ports: ["${PORT:?}:80"]
    environment:
      <<: *database
      TITLE: ${TITLE:-untitled}
    secrets: [password]
    healthcheck: {test: nc -w 2 127.0.0.1 80, interval: 1s, retries: 60}
    depends_on:
      migrate: {condition: service_completed_successfully}
      cache: {condition: service_healthy}
  migrate:
    image: localhost:1/debian
    command: sh -c 'PGPASSWORD=$$(cat /run/secrets/password) psql -v ON_ERROR_STOP=1 -f /sql/1.sql'
    environment: *database
    secrets: [password]
    volumes: ["./migrations:/sql:ro"]
    depends_on:
      db: {condition: service_healthy}
  db:
    image: localhost:1/debian
    user: "999:999"
    command:
      - sh
      - -ec
      - |
        if [ ! -e /data/PG_VERSION ]; then
          initdb -D /data -A scram-sha-256 --pwfile /run/secrets/password
          echo 'host all all all scram-sha-256' >> /data/pg_hba.conf
        fi
        exec postgres -D /data -h '*'
    stop_signal: SIGINT
    shm_size: 128m
    secrets: [password]
    volumes: ["data:/data"]
    healthcheck:
      test: PGPASSWORD=$$(cat /run/secrets/password) psql -h db -U postgres -c 'select 1'
      interval: 1s
      start_period: 3m
  cache:
    image: localhost:1/debian
    command: redis-server --protected-mode no --save ""
    healthcheck: {test: [CMD, redis-cli, ping], interval: 1s, retries: 60}

volumes:
  data:

secrets:
  password: {file: ./password.txt}
