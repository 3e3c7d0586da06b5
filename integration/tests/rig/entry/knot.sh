#!/usr/bin/env bash
# Starts Knot on port 53 of a rig address, for the lifetime of the rig.
#
#     knot.sh DIR primary ADDRESS SECONDARY_ADDRESS
#     knot.sh DIR secondary ADDRESS PRIMARY_ADDRESS
#
# The key in DIR/key may update example.org, and the one in DIR/acme-key only its _acme-challenge
# name. The one in DIR/host-key may update only that of shop.home.
# Nobody may update example.net. The secondary gets no notifications, so it lags by up to 20 s.
set -euo pipefail

role=$2 own=$3 other=$4
dir=$1/knot-$role
secret=dGhlIHNlY3JldCBvZiB0aGUgVFNJRyBrZXkgZm9yIHRlc3Rz
mkdir -p "$dir"

cat >"$dir/knot.conf" <<CONF
server:
  rundir: $dir
  listen: $own@53
  background-workers: 1
  tcp-workers: 1
  udp-workers: 1
database:
  storage: $dir
log:
  - target: $dir/log
    any: info
key:
  - id: swarm
    algorithm: hmac-sha256
    secret: $secret
  - id: acme
    algorithm: hmac-sha512
    secret: $secret
  - id: host
    algorithm: hmac-sha256
    secret: $secret
remote:
  - id: other
    address: $other
acl:
  - id: update
    key: swarm
    action: update
  - id: challenges
    key: acme
    action: update
    update-type: TXT
    update-owner: name
    update-owner-match: equal
    update-owner-name: _acme-challenge
  - id: one-host
    key: host
    action: update
    update-type: TXT
    update-owner: name
    update-owner-match: equal
    update-owner-name: _acme-challenge.shop.home
  - id: transfer
    address: [$own, $other]
    action: transfer
template:
  - id: default
    storage: $dir
zone:
CONF

if [ "$role" = secondary ]; then
  printf '  - domain: %s\n    master: other\n' example.org example.net >>"$dir/knot.conf"
else
  printf '  - domain: example.org\n    acl: [update, challenges, one-host, transfer]\n' >>"$dir/knot.conf"
  printf '  - domain: example.net\n    acl: transfer\n' >>"$dir/knot.conf"
  printf 'key "swarm" {\n  algorithm hmac-sha256;\n  secret "%s";\n};\n' "$secret" >"$1/key"
  echo "hmac-sha512:acme:$secret" >"$1/acme-key"
  echo "hmac-sha256:host:$secret" >"$1/host-key"
  echo "hmac-sha256:swarm:AAAA$secret" >"$1/wrong-key"
  for zone in org net; do
    cat >"$dir/example.$zone.zone" <<ZONE
\$TTL 3600
@ SOA ns1.example.org. ops 1 20 5 3600 5
@ NS ns1.example.org.
@ NS ns2.example.org.
ZONE
  done
  cat >>"$dir/example.org.zone" <<ZONE
ns1 A $own
ns2 A $other
@ MX 10 mail
mail A 192.0.2.25
old A 192.0.2.80
old AAAA 2001:db8::80
old TXT "kept"
*.parked CNAME parking.example.net.
*.home A 192.0.2.44
dev NS ns.example.net.
_acme-challenge.inner CNAME inner.acme
_acme-challenge TXT "of somebody else"
ZONE
  echo '_acme-challenge.lab CNAME lab.acme.example.org.' >>"$dir/example.net.zone"
fi

knotd -c "$dir/knot.conf" >"$dir/output" 2>&1 </dev/null &
