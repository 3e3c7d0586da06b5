#!/bin/bash
# Runs on machine m1 or m2: one replicated volume with PostgreSQL on it. suite.py decides what a
# cluster would decide, and calls these steps.
set -euo pipefail
export PATH=/usr/sbin:/usr/bin

own=${HOSTNAME#m}
peer=$((3 - own))
store=/var/lib/replica data=/mnt/volume/data
postgres=$(echo /usr/lib/postgresql/*/bin)

as_postgres() { (cd / && setpriv --reuid postgres --regid postgres --clear-groups "$postgres/$1" "${@:2}"); }

# Fixed keys, so that a machine needs nothing from its peer after a boot.
key() { printf '%032d' "$1" | base64; }

# The tunnel has the layout of swarmd's: WireGuard is the only link of its namespace. DRBD's sockets
# are always in the machine's namespace, so a VXLAN device leads from there into the tunnel.
tunnel() {
    ip netns add swarmd-wg
    ip link add swarmd-wg type wireguard
    wg set swarmd-wg listen-port 4790 private-key <(key "$own") peer "$(key $peer | wg pubkey)" \
        endpoint "198.18.31.$peer:4790" allowed-ips "100.64.0.$peer/32" persistent-keepalive 25
    ip link set swarmd-wg netns swarmd-wg
    ip -n swarmd-wg -batch - <<END
address add 100.64.0.$own/10 dev swarmd-wg
link set swarmd-wg mtu 1420 up
link add vxreplica address 02:00:00:00:00:0$own mtu 1370 type vxlan id 1 dstport 4789 local 100.64.0.$own remote 100.64.0.$peer
link set vxreplica netns 1
END
    ip address add "198.19.0.$own/24" dev vxreplica
    ip link set vxreplica up
}

configure() {
    cat >/etc/drbd.conf <<END
global { usage-count no; }
resource v {
    device minor 0; disk /dev/loop0; meta-disk /dev/loop1;
    on m1 { address 198.19.0.1:7788; }
    on m2 { address 198.19.0.2:7788; }
    net { protocol C; verify-alg crc32c; timeout 60; ping-int 7; ping-timeout 50; connect-int 7; }
    disk { on-io-error detach; fencing resource-and-stonith; c-plan-ahead 0; resync-rate 100M; al-extents 67; }
    handlers { fence-peer "$(readlink -f "$0") fence"; }
}
END
}

attach_files() {
    modprobe -a loop drbd
    losetup --direct-io=on /dev/loop0 $store/data.img
    losetup --direct-io=on /dev/loop1 $store/meta.img
}

# DRBD calls this with all writes frozen. Exit code 4 tells it that the peer is outdated.
fence() {
    touch /run/fenced
    until [ -e /run/permit ]; do
        [ ! -e /run/deposed ] || exit 1
        sleep 0.2
    done
    exit 4
}

create() {
    mkdir -p $store /mnt/volume
    fallocate -l 160M $store/data.img
    fallocate -l 4M $store/meta.img
    configure
    attach_files
    drbdadm create-md --force v
    sync
    tunnel
    drbdadm up v
}

format() {
    drbdadm new-current-uuid --clear-bitmap v
    drbdadm primary v
    mkfs.ext4 -q -E nodiscard /dev/drbd0
    mount /dev/drbd0 /mnt/volume
    install -d -o postgres -m 700 $data
    as_postgres initdb --data-checksums --wal-segsize=1 --no-sync --locale=C -D $data
    printf '%s\n' "listen_addresses = '*'" "unix_socket_directories = ''" 'max_wal_size = 16MB' \
        'min_wal_size = 4MB' 'shared_buffers = 16MB' 'autovacuum = off' >>$data/postgresql.conf
    echo 'host all all 198.18.31.254/32 trust' >>$data/pg_hba.conf
    umount /mnt/volume
}

serve() {
    mount /dev/drbd0 /mnt/volume
    rm -f $data/postmaster.pid
    as_postgres pg_ctl -D $data -l /dev/shm/postgres.log -t 300 -w start </dev/null >/dev/null
}

# A process that waits for frozen I/O dies only after the I/O resumes, but it cannot answer a client.
kill_task() {
    local pid
    for pid in $(pgrep -u postgres); do kill -KILL "$pid" || true; done
}

# Ends the handler without a permit, and lets the frozen writes reach the local disk only.
resume() {
    touch /run/deposed
    drbdadm resume-io v
}

demote() {
    while pgrep -u postgres >/dev/null; do sleep 0.2; done
    umount /mnt/volume
    drbdadm secondary v
}

# Joins the primary as its standby, and gives up whatever only this copy has.
rejoin() {
    rm -f /run/{permit,deposed,fenced}
    drbdadm disconnect --force v
    drbdadm connect --discard-my-data v
}

case $1 in
create | format | serve | fence | kill_task | resume | demote | rejoin) "$1" ;;
boot) attach_files && tunnel && drbdadm attach v ;;
state) grep -A 1 '^ 0:' /proc/drbd ;;
*) exit 2 ;;
esac
