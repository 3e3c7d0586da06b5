#!/bin/bash
# Creates three emulated machines with the driver for QEMU, reboots and patches them in turn under
# load, stops and starts one, tries an ipvlan network, and destroys them.
#
#   reboots.sh PROGRAMS [STAGE]...    default: all stages, in order, and then `machines.sh down`
#
# PROGRAMS must be optimised. It needs a static busybox. Each stage continues where the previous one ended.
set -euo pipefail
here=$(dirname "$(readlink -f "$0")")
programs=$(readlink -f "$1")
shift
machines=${MACHINES_DIR:-/var/tmp/swarmd-machines}
dir=$machines/reboots
address=198.18.31.50
volume_kib=262144
misses=0

die() { echo "reboots.sh: $*" >&2; exit 1; }
# Fails the run at its end, for a result on which no later stage depends.
miss() { echo "reboots.sh: $*" >&2; misses=$((misses + 1)); }
outside() { ip netns exec "${MACHINES_NETNS:-swarmd-machines}" "$@"; }
on() { "$here/machines.sh" ssh "$@"; }
on_each() { for i in 1 2 3; do on "$i" "$@"; done; }
get() { outside curl -fsSk --noproxy '*' -m 20 --resolve "$1.internal:443:$address" "https://$1.internal/$2"; }
boot_ids() { on_each cat /proc/sys/kernel/random/boot_id | sort; }

ctl() {
    outside env -u SWARM_SOCKET -u SWARMCTL_HOST PATH="$dir/bin:$here:$PATH" \
        SWARMCTL_CONFIG="$dir/contexts" SWARMCTL_CONTEXT=lab timeout 3600 "$programs/swarmctl" "$@"
}

# Repeats a command until it succeeds, for ten minutes at most.
eventually() {
    local deadline=$((SECONDS + 600))
    until "$@"; do
        ((SECONDS < deadline)) || die "gave up on: $*"
        sleep 2
    done
}

# Runs swarmctl, which must fail with the text $1.
refused() {
    local output
    if output=$(ctl "${@:2}" 2>&1) || [[ $output != *"$1"* ]]; then die "expected '$1' from ${*:2}: $output"; fi
}

# Asks the site $1 twice a second, and prints the time and the result of each request.
visit() {
    local error
    for _ in {1..8000}; do
        [[ -e $dir/on ]] || break
        if error=$(get "$1" etc/hostname 2>&1 >/dev/null); then
            echo "$SECONDS ok"
        else
            echo "$SECONDS failed at $(date -u +%T): ${error//$'\n'/ }"
        fi
        sleep 0.5
    done
}

with_times() { while IFS= read -r line; do echo "$(date -u +%T) $line"; done; }
has_its_data() { get "$1" data/born | cmp - "$dir/$1.born"; }

# Runs a command while the sites are visited. The stateless one must answer every request.
under_load() {
    local site status=0
    touch "$dir/on"
    for site in web pinned replicated; do visit $site >"$dir/$site.log" & done
    "$@" 2>&1 | with_times || status=$?
    rm "$dir/on"
    wait

    for site in web pinned replicated; do
        awk -v site=$site '$2 == "failed" { failed++; next }
            { if (last && $1 - last > gap) gap = $1 - last; last = $1 }
            END { printf "%s: %d of %d requests failed, longest gap %d s\n", site, failed, NR, gap }' "$dir/$site.log"
    done
    grep -m 40 failed "$dir/web.log" || true
    ((status == 0)) || die "failed: $*"
    [[ $(cut -d ' ' -f 2 "$dir/web.log" | sort -u) == ok ]] || miss "the stateless site lost requests"
    for site in pinned replicated; do eventually has_its_data $site; done
}

stage_create() {
    [[ -f $machines/base.raw ]] || "$here/machines.sh" image
    "$here/machines.sh" network
    rm -rf "$dir"
    mkdir "$dir"
    "$here/sshd.sh" keys "$dir"
    printf '%s\n' "IdentityFile $machines/key" 'BatchMode yes' "UserKnownHostsFile $dir/hosts" \
        'KexAlgorithms curve25519-sha256' >"$dir/config"

    ctl machine create --driver qemu --driver-timeout 20m --name lab --manager --from "$programs" m1 m2 m3
    ctl cluster update --dispatcher-heartbeat 8s
    [[ $(ctl machine ip m2) == 198.18.31.2 ]] || die "m2 has the wrong address"
}

serve() {
    ctl service create -q --timeout 15m --name "$1" --route "$1.internal:80" "${@:2}" --no-resolve-image --stop-signal KILL \
        busybox:latest /busybox sh -c '/busybox mkdir -p /data
        [ -e /data/born ] || /busybox hostname >/data/born; exec /busybox httpd -f -h /'
    eventually get "$1" data/born >"$dir/$1.born"
}

stage_deploy() {
    for i in 1 2 3; do "$here/machines.sh" copy $i "$(command -v busybox)"; done
    on_each 'tar -c busybox | docker import - busybox:latest'
    ctl ingress enable
    eventually ctl ingress address add $address

    serve web --replicas 2
    serve pinned --mount source=pinned,target=/data
    serve replicated --mount "source=replicated,target=/data,volume-label=swarm.volume.replicated=$((volume_kib / 1024))M"
}

all_require_reboots() { [[ $(ctl node ls | grep -c 'reboot required') == 3 ]]; }

stage_reboot() {
    local before began=$EPOCHSECONDS largest
    before=$(boot_ids)
    on_each touch /run/reboot-required
    eventually all_require_reboots

    under_load ctl node reboot --all --if-needed
    [[ -z $(comm -12 <(echo "$before") <(boot_ids)) ]] || die "a machine was not rebooted"

    # DRBD logs the size of each resync.
    largest=$(on_each journalctl -q _TRANSPORT=kernel "--since=@$began" |
        sed -n 's/.*will sync \([0-9]*\) KB.*/\1/p' | sort -n | tail -n 1)
    echo "largest resync: ${largest:-none} of $volume_kib KiB"
    ((${largest:-$volume_kib} < volume_kib / 4)) || miss "the replicated volume had no partial resync"
}

# The machines reach no mirror. They get a package whose upgrade replaces the engine's program and
# leaves the old one running, as that of docker.io does. On m1 it asks for a reboot, and restarts the
# daemon, as the package swarmd does, which locks the manager that swarmctl is connected to.
offer_upgrade() {
    on "$1" bash -e <<'END'
mkdir -p /srv/repo/package/DEBIAN && cd /srv/repo
build() {
    printf '%s\n' 'Package: engine-patch' "Version: $1" 'Architecture: all' 'Maintainer: rig' 'Description: mock' >package/DEBIAN/control
    dpkg-deb --build package patch.deb
}
build 1 && dpkg -i patch.deb
printf '%s\n' '#!/bin/sh' 'dockerd=$(command -v dockerd)' 'cp "$dockerd" "$dockerd.new"' \
    'mv "$dockerd.new" "$dockerd"' '[ "$(hostname)" = m1 ] || exit 0' \
    'systemctl restart swarmd' 'touch /run/reboot-required' >package/DEBIAN/postinst
chmod 755 package/DEBIAN/postinst
build 2
printf '%s\n' "$(<package/DEBIAN/control)" 'Filename: ./patch.deb' "Size: $(stat -c %s patch.deb)" \
    "SHA256: $(sha256sum <patch.deb | cut -d ' ' -f 1)" >Packages
echo 'deb [trusted=yes] file:/srv/repo ./' >/etc/apt/sources.list
END
}

stage_patch() {
    local before
    before=$(boot_ids)
    for i in 1 2 3; do offer_upgrade $i; done
    ctl cluster update --autolock >/dev/null

    under_load ctl machine patch --all
    [[ $(on_each dpkg-query -W engine-patch | grep -c '2$') == 3 ]] || die "a machine was not upgraded"
    # shellcheck disable=SC2016 # The machines expand it.
    [[ $(on_each 'readlink /proc/$(cat /run/docker.pid)/exe') != *deleted* ]] || die "an old engine still runs"
    [[ $(comm -12 <(echo "$before") <(boot_ids) | wc -l) == 2 ]] || miss "only m1 needed a reboot"
}

lacks_a_manager() { [[ $(ctl node ls) == *Unreachable* ]]; }

# m1 is the manager of the context, and comes back locked.
stage_power() {
    ctl machine stop m1
    ! "$here/machines.sh" runs 1 || die "m1 still runs"
    eventually lacks_a_manager
    refused 'lose its quorum' machine stop m2
    ctl machine start --driver-timeout 20m m1
    eventually has_its_data pinned
    eventually has_its_data replicated
}

# Whether a command that fetches a URL finds a task of each machine in the range of the ipvlan network.
finds_all_machines() {
    local host found
    found=$(for host in {160..167}; do "$@" "http://198.18.31.$host/etc/hostname" || true; done | sort | xargs)
    echo "found on the ipvlan network: $found"
    [[ $found == 'm1 m2 m3' ]]
}

stage_ipvlan() {
    local parent
    parent=$(on 1 ip route show default | cut -d ' ' -f 5)
    ctl network create --driver ipvlan --scope swarm -o "parent=$parent" \
        --subnet 198.18.31.0/24 --gateway 198.18.31.254 --ip-range 198.18.31.160/29 lan
    ctl service create -q --timeout 10m --name lan --mode global --network lan --hostname '{{.Node.Hostname}}' \
        --no-resolve-image --stop-signal KILL busybox:latest /busybox httpd -f -h /

    eventually finds_all_machines outside curl -fs --noproxy '*' -m 5
    eventually finds_all_machines ctl exec lan /busybox wget -qO-
    ctl service rm lan
    eventually ctl network rm lan
}

stage_destroy() {
    refused 'only copy' machine rm --destroy --yes m1 m2 m3
    ctl service rm web pinned replicated
    eventually ctl volume rm pinned
    # The drained machine may have kept an empty volume of this name.
    eventually ctl volume rm --all-nodes replicated
    eventually ctl machine rm --destroy --yes m1 m2 m3
    ! compgen -G "$machines/m?.qcow2" || die "a disk remains"
}

explain_failure() {
    local i
    ctl node ls
    ctl node reboot --status
    ctl task ls --no-trunc
    ctl volume replication ls
    ctl ingress status
    for i in 1 2 3; do
        echo "== journal or console of m$i"
        on $i journalctl --no-pager -o short-precise -n 400 -u swarmd -u docker || tail -n 40 "$machines/m$i.console"
    done
}

finish() {
    local status=$?
    rm -f "$dir/on"
    ((status == 0)) || explain_failure >&2 || true
    ((keeps_machines)) || "$here/machines.sh" down
}

keeps_machines=$#
trap finish EXIT
if [[ $# == 0 ]]; then
    set -- create deploy reboot patch power ipvlan destroy
fi
for stage; do
    earlier_misses=$misses
    "stage_$stage"
    if ((misses == earlier_misses)); then
        echo "passed: $stage, after $SECONDS s"
    else
        echo "failed: $stage, after $SECONDS s"
        explain_failure >&2 || true
    fi
done
((misses == 0)) || die "$misses checks have failed"
