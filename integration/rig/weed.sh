#!/bin/sh
# Runs an S3 server on port 8333 of ADDRESS, with its files in the current directory. Its access key
# is "test", and its secret key is "s3cret".
#
#   weed.sh ADDRESS
set -eu

cat >s3.json <<END
{"identities": [{"name": "test",
    "credentials": [{"accessKey": "test", "secretKey": "s3cret"}],
    "actions": ["Admin", "Read", "List", "Tagging", "Write"]}]}
END

# SeaweedFS connects its parts through sockets with fixed names in /tmp. Two servers that share
# that directory use each other's parts, even from different network namespaces.
exec unshare --mount sh -ec 'mount --bind . /mnt; cd /mnt; mount -t tmpfs none /tmp; exec "$@"' sh \
    weed -logtostderr server -dir=. -ip="$1" -s3 -s3.config=s3.json -s3.port.iceberg=0 \
    -master.telemetry=false -master.volumeSizeLimitMB=256 -volume.max=100
