#!/usr/bin/env bash
# Counts the requests that Traefik on Docker's swarm mode loses under the load, the tasks and the
# changes of tests/rig/ingress/scaling.rs. Needs root and the programs of .ci/tools.
#
#     beside-traefik.sh [--tuned] [ROUNDS]
#
# It prints the outcomes of rounds of scaling, updates and a drain, and then those of one
# replacement of Traefik. With --tuned, Traefik looks for tasks every second and retries requests.
# Docker Engines are not restarted, since that stops their tasks. No virtual IP is used, since those
# need IPVS in the kernel.
set -euo pipefail
here=$(dirname "$(readlink -f "$0")")
hosts=$here/hosts.sh files=$here/../tests/rig/ingress
export RIG=${RIG:-traefik$$} QUIET=1

refresh=15 retry=()
if [ "${1:-}" = --tuned ]; then
  shift
  refresh=1
  retry=(--label traefik.http.routers.web.middlewares=retry
    --label traefik.http.middlewares.retry.retry.attempts=3)
fi
rounds=${1:-9}

dir=$(mktemp -d)
trap 'touch "$dir/stop"; "$hosts" down; rm -rf "$dir"' EXIT
"$hosts" up 2
manager=$("$hosts" ip 1)
on() { timeout 600 "$hosts" exec "$@"; }
service() { on 1 docker service "$1" --quiet "${@:2}" >/dev/null; }

cp "$(command -v traefik)" "$files"/{server,echo}.sh "$dir"
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=shop.internal \
  -addext subjectAltName=DNS:shop.internal -keyout "$dir/key.pem" -out "$dir/ca.pem" 2>/dev/null
echo 'tls: {certificates: [{certFile: /t/ca.pem, keyFile: /t/key.pem}]}' >"$dir/tls.yml"

on 1 docker swarm init --advertise-addr "$manager" >/dev/null
on 2 docker swarm join --token "$(on 1 docker swarm join-token -q worker)" "$manager" >/dev/null
on 1 docker network create -d overlay front >/dev/null
common=(--no-resolve-image --network front --endpoint-mode dnsrr --update-monitor 1s
  --mount "type=bind,src=$dir,dst=/t,readonly")
routed() {
  service create --name "$1" "${common[@]}" --stop-signal KILL \
    --label "traefik.http.routers.$1.rule=PathPrefix(\`$2\`)" --label "traefik.http.routers.$1.tls=true" \
    --label "traefik.http.services.$1.loadbalancer.server.port=8000" "${@:3}"
}
routed web / --replicas 2 --update-order start-first "${retry[@]}" --health-interval 1s \
  --health-start-period 30s --health-cmd 'wget -qO- 127.0.0.1:8000/zero' busybox:latest sh /t/server.sh
routed echo /echo --constraint node.role==manager busybox:latest sh /t/echo.sh
# The image has no dynamic loader.
libraries=()
for one in /lib /lib64; do
  [ ! -e $one ] || libraries+=(--mount "type=bind,src=$one,dst=$one,readonly")
done
service create --name traefik "${common[@]}" "${libraries[@]}" --constraint node.role==manager \
  --label traefik.enable=false --publish mode=host,published=443,target=443 \
  --mount type=bind,src=/run/docker.sock,dst=/var/run/docker.sock busybox:latest /t/traefik \
  --global.checknewversion=false --global.sendanonymoususage=false --entrypoints.https.address=:443 \
  --providers.swarm.refreshseconds=$refresh --providers.file.filename=/t/tls.yml

ask() {
  "$hosts" client curl -fsS -o /dev/null --retry 60 --retry-all-errors --retry-delay 1 --noproxy '*' \
    --cacert "$dir/ca.pem" --resolve "shop.internal:443:$manager" https://shop.internal/zero
}

# Runs a command under load, and prints the outcomes. As many clients ask as for two entry nodes.
under_load() {
  rm -f "$dir/stop"
  ask
  SOAK=1 "$hosts" client "$files/load.py" shop.internal "$dir/ca.pem" "$dir" "$manager" "$manager" &
  local load=$!
  "$@"
  ask
  touch "$dir/stop"
  wait $load
}

rounds() {
  local worker=$RIG-h2
  for _ in $(seq "$rounds"); do
    service update --replicas 3 web
    service update --replicas 2 web
    service update --force --update-order start-first web
    service update --force --update-order stop-first web
    on 1 docker node update --availability drain "$worker" >/dev/null
    on 2 sh -c 'while docker ps -q | grep -q .; do sleep 1; done'
    service update --replicas 2 web
    on 1 docker node update --availability active "$worker" >/dev/null
  done
  echo "$rounds rounds of scaling, updates and a drain:"
}

replacement() {
  sleep 5
  service update --force traefik
  echo "one replacement of Traefik:"
}

under_load rounds
under_load replacement
