x-base: &base
  image: localhost:1/debian
  init: true
  restart: always
  env_file: wiki.env

services:
  web:
    <<: *base
    command: httpd -f -h /www
    ports: ["8080:80"]
    volumes: ["./pages:/www/pages:ro"]
    configs: [{source: edit, target: /www/cgi-bin/edit, mode: 0755}]
    healthcheck: {test: nc -w 2 127.0.0.1 80, interval: 1s, retries: 60}
    depends_on: [worker]
  worker:
    <<: *base
    command:
      - sh
      - -c
      - |
        while :; do
          set -- $$(redis-cli -h $$QUEUE blpop edits 0)
          if [ "$$1" = edits ]; then
            echo "$$2" >> /pages/home
            redis-cli -h $$QUEUE rpush saved yes
          fi
        done
    volumes: ["./pages:/pages"]
    depends_on:
      queue: {condition: service_healthy}
  queue:
    <<: *base
    command: redis-server --protected-mode no --save ""
    healthcheck: {test: [CMD, redis-cli, ping], interval: 1s, retries: 60}
  reset:
    <<: *base
    profiles: [tools]
    command: sh -c 'echo reset > /pages/home'
    volumes: ["./pages:/pages"]

configs:
  edit:
    content: |
      #!/bin/sh
      redis-cli -h $$QUEUE rpush edits "$$QUERY_STRING" > /dev/null
      set -- $$(redis-cli -h $$QUEUE blpop saved 60)
      printf '\r\n%s' "$$1"
