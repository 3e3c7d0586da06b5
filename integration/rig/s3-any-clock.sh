#!/bin/sh
# Runs an S3 server on port 8333 of ADDRESS, with its files in the current directory. Unlike weed.sh,
# it checks no signature, and serves clients whose clocks are wrong by more than 15 minutes.
#
#   s3-any-clock.sh ADDRESS
set -eu

# rclone also refuses a request with a wrong date, but not one without a date.
cat >nginx.conf <<END
daemon off;
user root;
pid nginx.pid;
events {}
http {
    access_log off;
    client_max_body_size 0;
    server {
        listen $1:8333;
        location / {
            proxy_pass http://unix:$PWD/rclone.sock;
            proxy_set_header Host \$http_host;
            proxy_set_header X-Amz-Date "";
        }
    }
}
END
mkdir -p objects
rm -f rclone.sock

# The namespace ends both servers when this process is killed.
# shellcheck disable=SC2016 # The inner shell expands it.
exec unshare --pid --kill-child sh -ec '
    rclone serve s3 --addr "unix://$PWD/rclone.sock" objects &
    exec nginx -p "$PWD" -c nginx.conf -e stderr'
