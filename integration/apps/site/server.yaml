services:
  server:
    image: localhost:1/debian
    command: httpd -f -h /www
    init: true
    healthcheck: {test: nc -w 2 127.0.0.1 80, interval: 1s, retries: 60}
