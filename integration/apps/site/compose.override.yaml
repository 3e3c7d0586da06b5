services:
  proxy:
    ports: ["8080:80"]
