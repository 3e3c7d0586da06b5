#!/bin/bash
# Creates three emulated machines with the driver for QEMU, reboots and patches them in turn under
# load, stops and starts one, and destroys them.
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

die() { echo "reboots.sh: $*" >&2; exit 1; }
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

# Asks the site $1 twice a second, and prints the time and the result of each request.
visit() {
    for _ in {1..8000}; do
        [[ -e $dir/on ]] || break
        if get "$1" etc/hostname &>/dev/null; then echo "$SECONDS ok"; else echo "$SECONDS failed"; fi
        sleep 0.5
    done
}

# Runs a command while the sites are visited. The stateless one must answer every request.
under_load() {
    local site status=0
    touch "$dir/on"
    for site in web pinned replicated; do visit $site >"$dir/$site.log" & done
    "$@" || status=$?
    rm "$dir/on"
    wait

    for site in web pinned replicated; do
        awk -v site=$site '$2 == "failed" { failed++; next }
            { if (last && $1 - last > gap) gap = $1 - last; last = $1 }
            END { printf "%s: %d of %d requests failed, longest gap %d s\n", site, failed, NR, gap }' "$dir/$site.log"
    done
    ((status == 0)) || die "failed: $*"
    [[ $(cut -d ' ' -f 2 "$dir/web.log" | sort -u) == ok ]] || die "the stateless site lost requests"
    for site in pinned replicated; do get $site data/born | cmp - "$dir/$site.born"; done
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
    ctl service create -q --name "$1" --route "$1.internal:80" "${@:2}" --no-resolve-image --stop-signal KILL \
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
    echo "largest resync: ${largest:?no resync was logged} of $volume_kib KiB"
    ((largest < volume_kib / 4)) || die "the replicated volume was copied in full"
}

# The machines reach no mirror. They get a package whose upgrade restarts the engine, as that of
# docker.io does, and asks for a reboot on m1.
offer_upgrade() {
    on "$1" bash -e <<'END'
mkdir -p /srv/repo/package/DEBIAN && cd /srv/repo
build() {
    printf '%s\n' 'Package: engine-patch' "Version: $1" 'Architecture: all' 'Maintainer: rig' 'Description: mock' >package/DEBIAN/control
    dpkg-deb --build package patch.deb
}
build 1 && dpkg -i patch.deb
printf '%s\n' '#!/bin/sh' 'systemctl restart docker' '[ "$(hostname)" != m1 ] || touch /run/reboot-required' >package/DEBIAN/postinst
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
    [[ $(comm -12 <(echo "$before") <(boot_ids) | wc -l) == 2 ]] || die "only m1 needed a reboot"
}

stage_power() {
    ctl machine stop m3
    ! "$here/machines.sh" runs 3 || die "m3 still runs"
    [[ $(ctl machine stop m2 2>&1) == *'lose its quorum'* ]] || die "a second manager was stopped"
    ctl machine start --driver-timeout 20m m3
    eventually get pinned data/born
}

stage_destroy() {
    [[ $(ctl machine rm --destroy --yes m1 m2 m3 2>&1) == *'only copy'* ]] || die "volumes were not protected"
    ctl service rm web pinned replicated
    eventually ctl volume rm pinned
    eventually ctl volume rm replicated
    eventually ctl machine rm --destroy --yes m1 m2 m3
    ! compgen -G "$machines/m?.qcow2" || die "a disk remains"
}

if [[ $# == 0 ]]; then
    trap '(($? == 0)) || on_each journalctl -n 60 -u swarmd || true; "$here/machines.sh" down' EXIT
    set -- create deploy reboot patch power destroy
fi
for stage; do
    "stage_$stage"
    echo "passed: $stage, after $SECONDS s"
done
