#!/bin/bash
# Tests the Debian packages under systemd, on a fresh machine 1 of machines.sh.
#
#   packages.sh PROGRAMS [STAGE]...    default: all stages, in order
#
# It needs a static busybox. Each stage continues where the previous one ended.
set -euo pipefail
here=$(dirname "$(readlink -f "$0")")
programs=$(readlink -f "$1")
shift
dir=${MACHINES_DIR:-/var/tmp/swarmd-machines}/packages
netns=${MACHINES_NETNS:-swarmd-machines}

# Runs the script on standard input on the machine.
remote() { "$here/machines.sh" ssh 1 "DEBIAN_FRONTEND=noninteractive bash -euxo pipefail -c \"\$(cat)\""; }

# Runs swarmctl beside the machine.
ctl() { ip netns exec "$netns" "$here/sshd.sh" client "$dir" "$programs/swarmctl" "$@"; }

stage_build() {
    rm -rf "$dir"
    PACKAGE_RELEASE=1 "$here/../../packaging/build" "$programs" "$dir/first" deb
    PACKAGE_RELEASE=2 "$here/../../packaging/build" "$programs" "$dir/second" deb
    "$here/sshd.sh" keys "$dir"
    printf '%s\n' "IdentityFile $dir/../key" 'StrictHostKeyChecking accept-new' 'BatchMode yes' \
        "UserKnownHostsFile $dir/machines" 'KexAlgorithms curve25519-sha256' >"$dir/config"
}

stage_install() {
    "$here/machines.sh" copy 1 "$dir/first" "$(command -v busybox)"
    remote <<'END'
apt-get install -qy --no-install-recommends ./first/swarmd_*.deb
test "$(systemctl is-enabled swarmd)" = enabled
test "$(systemctl is-active swarmd)" = inactive
ufw app info swarmd | grep 4789,4790/udp
firewall-offline-cmd --info-service swarmd | grep 2377/tcp
tar -c busybox | docker import - busybox:latest
END
}

stage_init() {
    remote <<'END'
if said=$(swarmd join --token wrong 198.18.31.254 2>&1); then exit 1; fi
grep 'cannot join' <<<"$said"
until [ "$(systemctl show -p MainPID --value swarmd)" = 0 ]; do sleep 1; done
test "$(systemctl show -p NRestarts --value swarmd)" = 0
journalctl -u swarmd -p err | grep 'cannot join'
echo 'SWARMD_FLAGS="--label from=unit"' >>/etc/default/swarmd
swarmd init --label from-command=yes
test "$(systemctl show -p MainPID --value swarmd)" = "$(cat /var/lib/swarmd/lock)"
swarmctl cluster update --dispatcher-heartbeat 1m
swarmctl node inspect self --format '{{json .Description.Engine.Labels}}' | grep '"unit"' | grep from-command
swarmctl service create -q --name web --no-resolve-image --stop-signal KILL -p 8080:80 busybox:latest /busybox httpd -f -h /
END
}

stage_upgrade() {
    remote <<<'docker ps -q >containers; cp /var/lib/swarmd/lock daemon'
    ctl machine init --name lab root@198.18.31.1
    ctl machine upgrade --all --from "$dir"/second/swarmd_*.deb
    remote <<'END'
dpkg-query -W swarmd | grep -e '-2$'
test "$(cat daemon)" != "$(systemctl show -p MainPID --value swarmd)"
test "$(docker ps -q)" = "$(cat containers)"
grep from=unit /etc/default/swarmd
END
    ip netns exec "$netns" curl -fsI --noproxy '*' -m 60 198.18.31.1:8080/busybox
}

stage_remove() {
    remote <<'END'
apt-get remove -qy swarmd
test "$(systemctl is-active swarmd)" = inactive
test -e /var/lib/swarmd/cluster
apt-get install -qy --no-install-recommends ./first/swarmd_*.deb
timeout 300 sh -c 'until swarmd status; do sleep 2; done'
test "$(docker ps -q)" = "$(cat containers)"
END
}

stage_socket() {
    remote <<'END'
apt-get install -qy --no-install-recommends ./first/swarmd-docker-socket_*.deb
timeout 300 sh -c 'until docker node ls | grep Ready; do sleep 2; done'
apt-get remove -qy swarmd-docker-socket
timeout 300 sh -c 'until swarmd status; do sleep 2; done'
grep -a 'unix:///var/run/docker.sock' /var/lib/swarmd/state.json
docker ps
END
}

stage_provision() {
    remote <<<'swarmctl leave --force; apt-get purge -qy swarmd'
    ctl machine init --name lab root@198.18.31.1
    remote <<'END'
test "$(systemctl is-enabled swarmd)" = enabled
test "$(systemctl show -p MainPID --value swarmd)" = "$(cat /var/lib/swarmd/lock)"
END
}

[ $# -gt 0 ] || set -- build install init upgrade remove socket provision
for stage; do
    "stage_$stage"
    echo "passed: $stage, after $SECONDS s"
done
