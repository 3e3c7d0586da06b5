#!/bin/bash
# Takes two emulated machines of machines.sh from bare Debian to a cluster under load, through a
# package upgrade and a reboot. The machine that reboots returns without WireGuard in its kernel. Then a
# volume is backed up and moved, and ufw and firewalld are turned on.
#
#   cluster.sh PROGRAMS [STAGE]...    default: all stages, in order, and then `machines.sh down`
#
# PROGRAMS must be optimised. It needs a static busybox, and restic. Each stage continues where the previous one
# ended. A failure prints the daemons' journals.
set -euo pipefail
here=$(dirname "$(readlink -f "$0")")
programs=$(readlink -f "$1")
shift
machines=${MACHINES_DIR:-/var/tmp/swarmd-machines}
dir=$machines/cluster
netns=${MACHINES_NETNS:-swarmd-machines}
m1=198.18.31.1 m2=198.18.31.2

die() { echo "cluster.sh: $*" >&2; exit 1; }
outside() { ip netns exec "$netns" "$@"; }
on() { "$here/machines.sh" ssh "$@"; }
ctl() { outside "$here/sshd.sh" client "$dir" "$programs/swarmctl" "$@"; }
get() { outside curl -fsS --noproxy '*' -m 20 "http://$1:8080/etc/hostname"; }

# Repeats a command until it succeeds, for ten minutes at most.
eventually() {
    local deadline=$((SECONDS + 600))
    until "$@"; do
        ((SECONDS < deadline)) || die "gave up on: $*"
        sleep 2
    done
}

# Runs a command while each of the addresses in $1 gets up to four requests a second, each on a new
# connection. Sets `sent` and `failed`.
under_load() {
    local address clients=() status=0
    : >"$dir/answers"
    touch "$dir/on"
    for address in $1; do
        for _ in {1..5000}; do
            [[ -e $dir/on ]] || break
            get "$address" 2>&1 | sed "s/^curl:/failed at $(date +%T):/" || true
            sleep 0.25
        done >>"$dir/answers" &
        clients+=($!)
    done
    "${@:2}" || status=$?
    rm "$dir/on"
    wait "${clients[@]}"
    sent=$(wc -l <"$dir/answers") failed=$(grep -c ^failed "$dir/answers" || true)
    grep ^failed "$dir/answers" || true
    return "$status"
}

# Whether an address leads to tasks of both machines.
reaches_both() { [[ $(for _ in {1..30}; do get "$1"; done | sort -u | xargs) == 'm1 m2' ]]; }
encrypts_with() { [[ $(ctl node ls) =~ m1.*kernel.*m2.*$1 || $(ctl node ls) =~ m2.*$1.*m1.*kernel ]]; }

stage_boot() {
    [[ -f $machines/base.raw ]] || "$here/machines.sh" image
    "$here/machines.sh" up 2
    local i
    for i in 1 2; do
        "$here/machines.sh" copy "$i" "$(command -v busybox)"
        on "$i" 'tar -c busybox | docker import - busybox:latest'
    done
}

stage_build() {
    rm -rf "$dir"
    PACKAGE_RELEASE=1 "$here/../../packaging/build" "$programs" "$dir/first" deb
    PACKAGE_RELEASE=2 "$here/../../packaging/build" "$programs" "$dir/second" deb
    "$here/sshd.sh" keys "$dir"
    printf '%s\n' "IdentityFile $machines/key" 'StrictHostKeyChecking accept-new' 'BatchMode yes' \
        "UserKnownHostsFile $dir/machines" 'KexAlgorithms curve25519-sha256' >"$dir/config"
}

stage_provision() {
    ctl machine init --name lab --from "$dir"/first/swarmd_*.deb "root@$m1"
    ctl machine add --from "$dir"/first/swarmd_*.deb "root@$m2"
}

# Creates a service with $1 replicas, and waits until both machines lead to all of them.
serve() {
    ctl service create -q --name web --replicas "$1" --publish 8080:80 --hostname '{{.Node.Hostname}}' \
        --no-resolve-image --stop-signal KILL busybox:latest /busybox httpd -f -h /
    eventually reaches_both "$m1"
    eventually reaches_both "$m2"
}

stage_deploy() {
    serve 10
    eventually encrypts_with kernel
}

containers() { { on 1 docker ps -q && on 2 docker ps -q; } | sort; }

stage_upgrade() {
    local before
    before=$(containers)
    under_load "$m1 $m2" ctl machine upgrade --all --from "$dir"/second/swarmd_*.deb
    echo "upgrade: $failed of $sent requests failed"
    ((failed == 0)) || die "the upgrade lost requests"
    on 2 dpkg-query -W swarmd | grep -e '-2$'
    diff <(echo "$before") <(containers) || die "the upgrade replaced tasks"
}

has_booted_again() { [[ $(on 2 cat /proc/sys/kernel/random/boot_id 2>/dev/null || echo "$1") != "$1" ]]; }

reboot_worker() {
    local boot
    boot=$(on 2 cat /proc/sys/kernel/random/boot_id)
    on 2 "echo 'install wireguard /bin/false' >/etc/modprobe.d/no-wireguard.conf; systemctl reboot" || true
    eventually has_booted_again "$boot"
    eventually encrypts_with userspace
}

stage_reboot() {
    under_load "$m1" reboot_worker
    echo "reboot: $failed of $sent requests failed"
}

stage_mixed() {
    ctl service scale -q web=12
    eventually reaches_both "$m1"
    eventually reaches_both "$m2"
    ctl cluster rotate-traffic-keys
    eventually reaches_both "$m1"
    eventually ctl doctor
}

# Moves, snapshots and the proxy use namespaces, files and users that the unit could deny them.
stage_data() {
    local i restic site=(curl -fsS --noproxy '*' -m 20 -k --resolve "notes.internal:443:$m1" https://notes.internal/data/born)
    restic=$(readlink -f "$(command -v restic)")
    for i in 1 2; do
        on "$i" 'mkdir -p /srv/backups; cat >/usr/local/bin/restic; chmod +x /usr/local/bin/restic' <"$restic"
    done
    ctl service rm web
    ctl ingress enable

    # The machines share no directory, so only the manager, which sets up the target, can use it.
    ctl node update --availability pause m2
    ctl service create -q --name notes --mount source=data,target=/data --route notes.internal:80 \
        --no-resolve-image --stop-signal KILL busybox:latest /busybox sh -c \
        '[ -e /data/born ] || /busybox hostname >/data/born; exec /busybox httpd -f -h /'
    eventually outside "${site[@]}" -o "$dir/born"
    ctl backup target add disk /srv/backups >/dev/null
    ctl volume backup data

    ctl node update --availability active m2
    ctl volume move data m2
    eventually outside "${site[@]}" -o "$dir/moved"
    cmp "$dir/born" "$dir/moved"
}

stage_firewall() {
    on 1 "ufw allow 22/tcp && ufw allow from $m2 to any app swarmd && ufw --force enable"
    on 2 "systemctl start firewalld && firewall-cmd --permanent --add-rich-rule='rule family=ipv4 \
        source address=$m1 service name=swarmd accept' && firewall-cmd --reload"
    serve 4
    eventually ctl doctor
}

# The machines are removed after a whole run, so a failure must bring its evidence with it.
explain_failure() {
    local i
    ctl service ps --no-trunc web || true
    for i in 1 2; do
        echo "== journal of m$i"
        on "$i" journalctl --no-pager -o short-precise -n 200 -u swarmd || true
    done
}

finish() {
    local status=$?
    ((status == 0)) || explain_failure >&2
    ((keeps_machines)) || "$here/machines.sh" down
}

keeps_machines=$#
trap finish EXIT
if [[ $# == 0 ]]; then
    set -- boot build provision deploy upgrade reboot mixed data firewall
fi
for stage; do
    "stage_$stage"
    echo "passed: $stage, after $SECONDS s"
done
