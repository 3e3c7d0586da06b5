services:
  proxy:
    image: localhost:1/debian
    command: nginx -c /etc/nginx.conf
    read_only: true
    tmpfs: [/tmp, /var/lib/nginx, /var/log/nginx]
    volumes: ["./nginx.conf:/etc/nginx.conf:ro"]
    networks: [front, back]
    healthcheck: {test: nc -w 2 127.0.0.1 80, interval: 1s, retries: 60}
    depends_on:
      blog: {condition: service_healthy}
      docs: {condition: service_healthy}
  blog:
    extends: {file: server.yaml, service: server}
    volumes: ["./blog:/www:ro"]
    deploy: {replicas: 2}
    networks:
      back: {aliases: [articles]}
  docs:
    extends: {file: server.yaml, service: server}
    container_name: manual
    volumes: ["./docs:/www:ro"]
    networks: [back]

networks:
  front:
  back: {internal: true}
