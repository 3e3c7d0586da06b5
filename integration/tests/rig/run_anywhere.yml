# Three services, of which each needs the others. The test sets WORD.
version: "2.4"
services:
  db:
    image: busybox
    command: sh -c 'echo $WORD >>/data/index.html; echo db up; exec httpd -f -h /data'
    stop_signal: KILL
    environment: ["constraint:size=xxl"]
    ports: ["8080:80"]
    volumes: ["data:/data"]
  web:
    image: busybox
    command: sh -c 'hostname >/tmp/index.html; exec httpd -f -h /tmp'
    stop_signal: KILL
    environment: ["affinity:com.docker.compose.service!=web"]
    depends_on: [db]
  probe:
    image: busybox
    command: sh -c 'until wget -qO- db && wget -qO/dev/null web; do sleep 1; done; exit 7'
    environment: ["constraint:node==n1"]
    depends_on: [web]
volumes:
  data:
