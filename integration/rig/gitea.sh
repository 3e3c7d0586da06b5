#!/usr/bin/env bash
# Serves the private repository https://127.0.0.1:3000/acme/ops.git, until it is killed. Start it in
# a network namespace.
#
# Usage: gitea.sh DIR
#
# DIR gets the server's certificate as cert.pem, and then a token that may push as token.
set -euo pipefail
dir=$1
mkdir -p "$dir"
cd "$dir"
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=gitea \
  -addext subjectAltName=IP:127.0.0.1 -keyout key.pem -out cert.pem 2>/dev/null

cat >app.ini <<END
WORK_PATH = $dir
RUN_MODE = prod
I_AM_BEING_UNSAFE_RUNNING_AS_ROOT = true
[server]
PROTOCOL = https
HTTP_ADDR = 127.0.0.1
HTTP_PORT = 3000
ROOT_URL = https://127.0.0.1:3000/
CERT_FILE = $dir/cert.pem
KEY_FILE = $dir/key.pem
DISABLE_SSH = true
OFFLINE_MODE = true
[database]
DB_TYPE = sqlite3
PATH = $dir/gitea.db
[repository]
ENABLE_PUSH_CREATE_USER = true
DEFAULT_PUSH_CREATE_PRIVATE = true
[security]
INSTALL_LOCK = true
[cron.update_checker]
ENABLED = false
[log]
LEVEL = warn
END

export HOME=$dir
gitea --config "$dir/app.ini" migrate
gitea --config "$dir/app.ini" admin user create --username acme --random-password \
  --email acme@example.com --must-change-password=false >/dev/null
gitea --config "$dir/app.ini" admin user generate-access-token --username acme --raw \
  --scopes write:repository,write:user | tail -n 1 >token.new
mv token.new token
exec gitea --config "$dir/app.ini" web
