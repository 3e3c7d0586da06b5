#!/usr/bin/env bash
# Builds debug programs for every target of a release, and runs those that can run on x86-64 Linux.
#
#   integration/platforms.sh [STEP]...    default: all steps, in this order
#
#   build   builds and packages all targets, as the release workflow does
#   mixed   an emulated arm64 manager joins an x86-64 one, leads, and deploys a project
#   stored  the emulated programs open the state that each release has stored
#   static  the static client deploys from a container that has nothing else
#
# PLATFORMS_DIR holds the builds (default: target/platforms). The nodes run in a user namespace with
# its own network and its own binfmt_misc, which needs Linux 6.7. The exit code is 77 if the
# toolchain for the other targets is not available.
set -euo pipefail

self=$(readlink -f "$0")
root=$(dirname "$(dirname "$self")")
dir=${PLATFORMS_DIR:-$root/target/platforms}
packages=$dir/packages
x86=$packages/x86_64-unknown-linux-gnu
arm=$packages/aarch64-unknown-linux-gnu
xtask=$root/target/debug/xtask

die() { echo "error: $*" >&2; exit 1; }
skip() { echo "SKIPPED: $*"; exit 77; }

# eventually SECONDS COMMAND...
eventually() {
    local deadline=$((SECONDS + $1))
    until "${@:2}"; do
        [ $SECONDS -lt $deadline ] || die "timed out: ${*:2}"
        sleep 1
    done
}

# Without rustup's downloads, conda-forge has a toolchain with the source of its standard library.
choose_toolchain() {
    local rust=${XDG_CACHE_HOME:-$HOME/.cache}/swarmd-tools/cross-rust-1.100
    if [ ! -x "$rust/bin/cargo" ]; then
        ! rustup target add aarch64-unknown-linux-gnu || return 0
        micromamba create -q -y -p "$rust" -c conda-forge "rust>=1.100" "rust-src>=1.100" ||
            skip "neither rustup nor conda-forge provides Rust 1.100 for arm64"
    fi
    export PATH=$rust/bin:$PATH CARGO=$rust/bin/cargo CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_LINKER=/usr/bin/gcc
}

build() {
    choose_toolchain
    rm -rf "$packages"
    CARGO_TARGET_DIR=$dir CARGO_INCREMENTAL=0 "$xtask" package --target all --profile dev \
        --format deb --format rpm --format tar --format dir
    "$xtask" release assemble --partial --url http://127.0.0.1 --out "$work/downloads" "$packages"
}

# A node executes itself, with an empty environment, so the kernel must know the emulator and its libraries.
emulate_arm() {
    local magic='\x7fELF\x02\x01\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x02\x00\xb7\x00'
    local mask='\xff\xff\xff\xff\xff\xff\xff\x00\xff\xff\xff\xff\xff\xff\xff\xff\xfe\xff\xff\xff'
    printf '#!/bin/sh\nexec %s -L /usr/aarch64-linux-gnu "$@"\n' "$(command -v qemu-aarch64-static)" >"$work/emulator"
    chmod +x "$work/emulator"

    mkdir "$work/binfmt"
    mount -t binfmt_misc none "$work/binfmt"
    printf '%s' ":arm64:M::$magic:$mask:$work/emulator:" >"$work/binfmt/register"
}

# start PROGRAMS NAME PORT VERB...
start() {
    "$1/swarmd" "${@:4}" --detach --max-absence 0 --executor sim --hostname "$2" --state-dir "$work/$2" \
        --control-socket "$work/$2/control.sock" --listen-addr "127.0.0.1:$3" --advertise-addr "127.0.0.1:$3" >/dev/null
}

# ctl PROGRAMS NODE ARGUMENT...
ctl() { "$1/swarmctl" --socket "$work/$2/control.sock" "${@:3}"; }

write_project() {
    mkdir -p "$work/shop"
    echo hello >"$work/shop/index.html"
    echo 'services: {web: {image: busybox, volumes: ["./index.html:/index.html:ro"], deploy: {replicas: 3}}}' \
        >"$work/shop/compose.yaml"
}

runs_project() { [ "$(ctl "$x86" "$1" service ls --format '{{.Name}} {{.Replicas}}')" = "shop_web 3/3" ]; }

is_leader() { [[ $(ctl "$x86" "$1" node ls --format '{{.Hostname}} {{.ManagerStatus}}') == *"$1 Leader"* ]]; }

mixed() {
    emulate_arm
    start "$x86" x86 2377 init
    start "$arm" arm 2387 join --token "$(ctl "$x86" x86 join-token -q manager)" 127.0.0.1:2377

    # The only manager that remains must lead, and the x86-64 node becomes its worker.
    ctl "$x86" x86 node demote x86
    eventually 120 is_leader arm
    write_project
    ctl "$arm" arm compose --project-directory "$work/shop" up -d --pull never
    runs_project arm || die "the arm64 leader does not run the project"

    # The x86-64 node takes over what the arm64 leader has written.
    ctl "$arm" arm node promote x86
    eventually 120 ctl "$arm" arm node demote arm
    eventually 120 is_leader x86
    eventually 120 runs_project x86
}

stored() {
    local fixture
    emulate_arm
    for fixture in "$root"/integration/fixtures/level-*; do
        "$root/integration/fixtures/open.sh" "$fixture" "$arm" alone
    done
}

static() {
    image=$("$xtask" release images --only swarmctl --base scratch --registry "platforms-$$" "$packages" | tail -n 1)
    start "$x86" x86 2377 init
    write_project
    docker run --rm --network none -v "$work/x86/control.sock:/control.sock" -v "$work/shop:/shop:ro" -w /shop \
        "$image" swarmctl --socket /control.sock compose up -d --pull never
    runs_project x86 || die "the static client has not deployed the project"
}

clean_up() {
    local node
    for node in arm x86; do
        [ ! -d "$work/$node" ] || "$x86/swarmd" stop --state-dir "$work/$node" >/dev/null || true
    done
    [ -z "${image:-}" ] || docker rmi "$image" >/dev/null || true
    [ ! -d "$work/binfmt" ] || umount "$work/binfmt" || true
    rm -rf "$work"
}

if [ "${1:-}" = --step ]; then
    work=$(mktemp -d)
    trap clean_up EXIT
    [ "$2" = build ] || ip link set lo up
    "$2"
    exit
fi

[ $# -gt 0 ] || set -- build mixed stored static
for step; do
    case $step in
    build) "$self" --step build ;;
    mixed | stored | static) unshare --map-root-user --net --mount "$self" --step "$step" ;;
    *) die "there is no step $step" ;;
    esac
    echo "passed: $step"
done
