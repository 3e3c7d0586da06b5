#!/bin/bash
# Follows the manual with the QEMU driver that swarmctl has built in: it creates a manager and a
# worker from a cloud image, uses them, switches them off and on, and destroys them.
#
#   cloud-image.sh PROGRAMS [STAGE]...    default: all stages, in order, and then `down`
#
# PROGRAMS must be optimised. Each stage continues where the previous one ended. The stage `image`
# keeps an image that exists; delete CLOUD_IMAGE_DIR to build a new one. The driver and the machines
# run in a network namespace that has only a loopback interface.
set -euo pipefail
here=$(dirname "$(readlink -f "$0")")
programs=$(readlink -f "$1")
shift
cache=${CLOUD_IMAGE_DIR:-/var/tmp/swarmd-cloud-image}
home=$cache/home
machines=$home/.local/share/swarmctl/qemu
netns=swarmd-cloud-image

die() { echo "cloud-image.sh: $*" >&2; exit 1; }
ctl() { as_user "$programs/swarmctl" "$@"; }
on() { ctl machine ssh "$@" </dev/null; }
boot_id() { on "$1" cat /proc/sys/kernel/random/boot_id; }

# The PATH must not have this directory, whose driver of the same name would be preferred.
as_user() {
    ip netns exec $netns env -i HOME="$home" PATH="$home/bin:/usr/local/bin:/usr/bin:/bin" \
        SWARMCTL_CONFIG="$home/contexts" SWARMCTL_CONTEXT=lab timeout 3600 "$@"
}

# Fails unless a command succeeds and prints $1.
expect() {
    local output
    output=$("${@:2}") || die "failed: ${*:2}"
    [[ $output == "$1" ]] || die "expected '$1' from ${*:2}: $output"
}

# Waits until node $1 has the status and the availability in $2.
await_node() {
    local deadline=$((SECONDS + 600))
    until [[ $(ctl node ls --format '{{.Hostname}} {{.Status}} {{.Availability}}') == *"$1 $2"* ]]; do
        ((SECONDS < deadline)) || die "$1 is not $2"
        sleep 5
    done
}

# The processor is emulated, so that the result does not depend on the KVM of the test machine.
create() {
    ctl machine create --driver qemu -o "image=$cache/base.raw" -o cpus=1 -o memory=1024 -o disk=4 \
        -o kvm=false --driver-timeout 20m --from "$programs" "$@"
}

stage_image() { [[ -f $cache/base.raw ]] || MACHINES_KIND=cloud MACHINES_DIR=$cache "$here/machines.sh" image; }

stage_create() {
    stage_down
    ip netns add $netns
    ip -n $netns link set lo up

    mkdir -p "$home/.ssh"
    "$here/sshd.sh" keys "$home"
    cp "$home/key.pub" "$home/.ssh/id_ed25519.pub"
    printf '%s\n' "IdentityFile $home/key" 'BatchMode yes' "UserKnownHostsFile $home/hosts" \
        'KexAlgorithms curve25519-sha256' >"$home/config"

    create --name lab --manager m1
    ctl cluster update --dispatcher-heartbeat 8s
    await_node m1 'Ready Active'
}

stage_join() {
    create w1
    await_node w1 'Ready Active'
    # The other interface has the same address on all machines.
    expect 192.168.147.3 ctl node inspect -f '{{.Status.Addr}}' w1
}

# Runs a command in a shell that has selected machine $1.
with_env() {
    local commands
    commands=$(ctl machine env --shell sh "$1")
    as_user sh -c "$commands"' exec "$@"' sh "${@:2}"
}

stage_use() {
    expect w1 on w1 hostname
    (($(on w1 df --output=size / | tail -n 1) > 3 << 20)) || die "the file system has not grown"
    expect w1 with_env w1 "$programs/swarmctl" machine active
    expect w1 with_env w1 docker info -f '{{.Name}}'
}

stage_stop() {
    # Only a graceful shutdown writes this file to the disk.
    on w1 'systemd-run -q -r -p "ExecStop=/bin/touch /root/stopped" true'
    ctl machine stop w1
    expect stopped ctl machine inspect -f '{{.Driver.State}}' w1

    ctl machine start --driver-timeout 20m w1
    await_node w1 'Ready Active'
    on w1 test -e /root/stopped || die "w1 was not shut down gracefully"
}

# The new emulator starts at once, so the old one must have released the disk and the port.
stage_kill() {
    local before after
    before=$(boot_id m1)
    ctl machine kill m1
    ctl machine start --driver-timeout 20m m1

    await_node m1 'Ready Active'
    await_node w1 'Ready Active'
    after=$(boot_id m1)
    [[ $after != "$before" ]] || die "m1 has kept running"
}

stage_destroy() {
    ctl machine rm --destroy --yes m1 w1
    ! compgen -G "$machines/*/disk.qcow2" || die "a disk remains"
    [[ $(ip netns pids $netns | xargs -r ps -o comm= -p) != *qemu* ]] || die "an emulator still runs"
}

stage_down() {
    if [[ -e /run/netns/$netns ]]; then
        ip netns pids $netns | xargs -r kill -KILL || true
        ip netns delete $netns
    fi
    rm -rf "$home"
}

finish() {
    local status=$?
    ((status == 0)) || tail -n 60 "$machines"/*/console.log >&2 || true
    ((keeps_machines)) || stage_down
}

keeps_machines=$#
trap finish EXIT
if [[ $# == 0 ]]; then
    set -- image create join use stop kill destroy
fi
for stage; do
    "stage_$stage"
    echo "passed: $stage, after $SECONDS s"
done
