#!/bin/bash
# The steps that swarmctl runs on a machine, as root. Standard input holds the name of one step,
# then its values, one on each line, and then the content of a file, if any. No value is ever part
# of this text. Every step can be interrupted and repeated. This file must remain ASCII.
set -u
shopt -s extglob
export LC_ALL=C DEBIAN_FRONTEND=noninteractive
PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:$PATH
# The unit runs this one, even if there is another earlier in the path.
[ ! -x /usr/bin/swarmd ] || hash -p /usr/bin/swarmd swarmd
state=/var/lib/swarmd
settings=/etc/default/swarmd
# How long a step waits for cloud-init, and for the locks of apt.
busy_seconds=300
update_error=
umask 022
cd / || exit 1

# Login scripts may print anything, so results are marked.
say() { printf '\nswarmd-machine:%s=%s\n' "$1" "${2-yes}"; }
die() { printf '%s\n' "$@" >&2; exit 1; }
has() { command -v "$1" >/dev/null; }
has_systemd() { [ -d /run/systemd/system ]; }
take() { local name; for name; do IFS= read -r "${name?}" || die "the connection was lost"; done; }

# Runs a command without a pipe to the connection, so that it finishes if the connection is lost.
quietly() {
    local output
    output=$("$@" 2>&1 9>&-) || die "$(grep -v SWMTKN <<<"$output" | tail -n 5)"
}

# Waits for a step that an interrupted run left behind.
lock() {
    has flock && exec 9>/run/swarmd-machine.lock || return 0
    flock -w 600 9 || die "another command is still changing this machine"
}

daemon_pid() {
    local pid file
    pid=$(cat $state/lock 2>/dev/null)
    for file in /proc/"${pid:-none}"/fd/*; do
        if [ "$file" -ef $state/lock ]; then echo "$pid"; return; fi
    done
    return 1
}

is_in_unit() { has_systemd && [ "$(systemctl show -p MainPID --value swarmd)" = "$1" ]; }
checksum() { sha256sum <"$1" | cut -d ' ' -f 1; }
version_of() { "$1" --version | cut -d ' ' -f 2; }
is_older() { [ "$1" != "$2" ] && printf '%s\n' "$1" "$2" | sort -VC; }
has_restic() { has restic && ! is_older "$(restic version | cut -d ' ' -f 2)" 0.17; }
# Ubuntu's kernels for virtual machines have the module in a package of its own. Debian's include it.
lacks_drbd_module() {
    grep -qsE '^ID(_LIKE)?=.*ubuntu' /etc/os-release && has modinfo && ! modinfo drbd >/dev/null 2>&1
}

# Runs apt-get like "quietly", for at most this many seconds (0 for no limit), and keeps its errors
# in "apt_error". apt itself can wait for only one of its locks, so the command is repeated.
apt_get() {
    local limit=$1 output deadline=$((SECONDS + busy_seconds))
    shift
    until output=$(timeout "$limit" apt-get -q -y -o DPkg::Lock::Timeout=1 \
        -o Dpkg::Options::=--force-confold "$@" </dev/null 2>&1 9>&-); do
        apt_error=$(tail -n 4 <<<"${output:-apt-get $1 did not finish}")
        grep -qE '^E: Could not get lock|^E: .*another process using it|^dpkg: error: .*locked by another' <<<"$output" || return 1
        ((SECONDS < deadline)) || return 1
        say waiting "another program that uses apt"
        sleep 2
    done
    # "update" succeeds with a warning if it cannot reach a source.
    apt_error=$(grep -E '^[EW]: ' <<<"$output" | head -n 2)
}

# One broken source must not prevent an installation from the others, so an error of "update" is
# shown only if the installation fails too.
apt_update() {
    apt_get "$1" update
    update_error=${apt_error:+apt-get update: $(grep -m 1 -E '^[EW]: ' <<<"$apt_error" || echo "$apt_error")}
}

apt_install() { apt_get 0 install "$@" || die "$apt_error" "$update_error"; }

# On the first boot, cloud-init may still change apt's sources, install Docker or set the host name.
wait_for_cloud_init() {
    local deadline=$((SECONDS + busy_seconds))
    # A command that cloud-init has started would wait for itself.
    has cloud-init && ! grep -qsE '/cloud-(final|init)[^/]*[.]service' /proc/self/cgroup || return 0
    while ((SECONDS < deadline)) && [[ $(timeout 60 cloud-init status 2>&1 </dev/null) == *'status: running'* ]]; do
        say waiting "cloud-init to finish"
        sleep 2
    done
}

free_bytes() {
    local dir=$1
    while [ ! -d "$dir" ]; do dir=$(dirname "$dir"); done
    echo $(($(stat -f -c '%a * %S' "$dir")))
}

# Runs swarmd with the settings that its unit would give it.
with_settings() (
    set -a +u
    # shellcheck source=/dev/null
    [ ! -f $settings ] || . $settings
    # shellcheck disable=SC2086 # The unit splits it into words too.
    if [ "$1" = run ] || ! has_systemd; then exec swarmd "$@" $SWARMD_FLAGS; fi
    exec swarmd "$@"
)

node_facts() {
    local pid flag cluster
    # The file begins with a version and a checksum. An interrupted restore has no cluster yet.
    if [ ! -e $state/restore-in-progress ] && cluster=$(tail -c +6 $state/cluster 2>/dev/null); then
        say cluster "$cluster"
        if grep -qsx "Cluster: *$cluster" $state/status; then
            say node "$(sed -n 's/^Node: *//p' $state/status)"
            say role "$(sed -n 's/^Role: *//p' $state/status)"
            say executor "$(sed -n 's/^Executor: *//p' $state/status)"
        fi
    fi
    pid=$(daemon_pid) || return 0
    say daemon "$(readlink "/proc/$pid/exe")"
    [ "/proc/$pid/exe" -ef /usr/bin/swarmd ] || say outdated
    is_in_unit "$pid" && return
    while IFS= read -r -d '' flag; do
        case ${flag%%=*} in
        --allow | --api | --audit-log | --control-socket | --gpus | --hostname | --label | --labels | \
            --log-* | --max-absence | --metrics-addr | --standby | --unlock-key-file | \
            SWARMD_@(ALLOW|API|AUDIT_LOG|GPUS|HOSTNAME|LABELS|LOG_*|MAX_ABSENCE|METRICS_ADDR|UNLOCK_KEY_FILE))
            grep -qs -e "^[^#]*${flag%%=*}" $settings || say unsaved "${flag%%=*}"
            ;;
        esac
    done < <(cat "/proc/$pid/cmdline" "/proc/$pid/environ")
}

docker_facts() {
    local swarm
    if has docker; then
        swarm=$(timeout 60 docker -H unix:///var/run/docker.sock info -f '{{.ServerVersion}} {{.Swarm.LocalNodeState}}' 2>/dev/null)
        [[ $swarm != [0-9]* ]] || say docker
        [[ ${swarm#* } != @(active|pending|locked|error) ]] || say swarm
    elif [ -S /var/run/docker.sock ]; then
        say docker
        [ ! -e /var/lib/docker/swarm/docker-state.json ] || say swarm
    fi
}

step_facts() {
    local name path
    wait_for_cloud_init
    lock
    say system "$(uname -s)"
    say architecture "$(uname -m)"
    [ "${SUDO_UID:-0}" = 0 ] || say sudo
    ! has_systemd || say systemd
    for name in age-keygen apt-get dockerd drbdadm firewall-cmd git ip nft rsync ssh ufw wg; do ! has $name || say command $name; done
    if has wireguard-go || [ -d /sys/module/wireguard ] || modprobe -nq wireguard 2>/dev/null; then
        say command wireguard-go
    fi
    ! has_restic || say command restic
    ! lacks_drbd_module || say lacks_drbd_module
    if has sops || [ -x /usr/lib/swarmd/sops ]; then say command sops; fi
    if dpkg-query -W -f '${Status}' swarmd 2>/dev/null | grep -q ' installed$' ||
        { has rpm && [ -d /var/lib/rpm ] && rpm -q --quiet swarmd 2>/dev/null; }; then
        say packaged
    fi
    while IFS= read -r path; do [ ! -f "$path" ] || say file "$path $(checksum "$path")"; done
    say free_state "$(free_bytes $state)"
    say free_programs "$(free_bytes /usr/bin)"
    if has ip; then
        ip -o -4 address show up scope global | while read -r _ name _ address _; do
            say address "$name ${address%/*}"
        done
        say default_interface "$(ip -4 route show default | sed -n '1s/.* dev \([^ ]*\).*/\1/p')"
    fi
    docker_facts
    node_facts
    say time "$(date +%s)"
}

step_packages() {
    local names
    read -r -a names || die "the connection was lost"
    lock
    apt_update 0
    apt_install "${names[@]}"
}

step_docker() { quietly systemctl enable --now docker; }

# Succeeds without the result "restic" if the distribution's version is too old, or if apt fails.
step_restic() {
    candidate() { apt-cache policy restic 2>/dev/null | sed -n 's/^ *Candidate: \([0-9]\)/\1/p'; }
    has apt-get || return 0
    lock
    # A machine without a route to its mirror must not wait minutes for an optional program.
    [ "$(candidate)" ] || apt_update 60
    if is_older "$(candidate)" 0.17; then
        [ "$(candidate)" ] || say error "${update_error//$'\n'/ }"
    elif ! { apt_get 60 -d install --no-install-recommends restic && apt_get 0 install --no-install-recommends restic; }; then
        say error "${apt_error//$'\n'/ }"
    fi
    ! has_restic || say restic
}

# Succeeds if the distribution lacks the package, or if apt fails.
step_drbd() {
    is_offered() { apt-cache policy drbd-utils 2>/dev/null | grep -q '^ *Candidate: [0-9]'; }
    lock
    is_offered || apt_update 60
    is_offered || { say unavailable; return 0; }
    # The package recommends a mail server.
    if ! { apt_get 60 -d install --no-install-recommends drbd-utils && apt_get 0 install --no-install-recommends drbd-utils; }; then
        say error "${apt_error//$'\n'/ }"
    elif has_systemd; then
        # When this unit stops, it takes down all DRBD devices, including the daemon's.
        systemctl disable --now drbd.service >/dev/null 2>&1 || true
    fi
}

# Succeeds if the distribution lacks the package, or if apt fails.
step_drbd_module() {
    local kernel packages
    is_offered() { apt-cache policy "$1" 2>/dev/null | grep -q '^ *Candidate: [0-9]'; }
    kernel=$(uname -r)
    packages=("linux-modules-extra-$kernel")
    lock
    is_offered "${packages[0]}" || apt_update 60
    is_offered "${packages[0]}" || { say unavailable; return 0; }

    # The metapackage of a cloud's kernel keeps the module through upgrades. That of the generic
    # kernel would also install firmware and a newer kernel, so it is left to the user.
    if is_offered "linux-modules-extra-${kernel#*-*-}"; then
        packages+=("linux-modules-extra-${kernel#*-*-}")
    else
        say only_kernel "$kernel"
    fi
    if ! { apt_get 300 -d install --no-install-recommends "${packages[@]}" && apt_get 0 install --no-install-recommends "${packages[@]}"; }; then
        say error "${apt_error//$'\n'/ }"
    fi
}

# Succeeds with the result "missing" if the machine has no apt, or if apt fails.
step_git() {
    local entry package missing=()
    is_offered() { apt-cache policy "$1" 2>/dev/null | grep -q '^ *Candidate: [0-9]'; }
    lock
    ! has apt-get || is_offered age || apt_update 60
    for entry in git:git ssh:openssh-client age-keygen:age; do
        package=${entry#*:}
        ! has "${entry%:*}" || continue
        if ! { has apt-get && is_offered "$package" &&
            apt_get 60 -d install --no-install-recommends "$package" &&
            apt_get 0 install --no-install-recommends "$package"; }; then
            missing+=("$package")
        fi
    done
    has sops || [ -x /usr/lib/swarmd/sops ] || missing+=(sops)
    [ ${#missing[@]} = 0 ] || say missing "${missing[*]}"
}

# Writes standard input to a new file in a directory, and sets "part" to its name.
receive() {
    local dir=$1 expected=$2
    mkdir -p "$dir" && part=$(mktemp "$dir/.swarmd-XXXXXX${3-}") || exit 1
    trap 'rm -f "$part"' EXIT
    find "$dir" -maxdepth 1 -name '.swarmd-??????*' -mmin +60 -delete
    cat >"$part" && sync "$part" || exit 1
    [ "$(checksum "$part")" = "$expected" ] || die "the copy is incomplete"
}

step_file() {
    local path mode sum
    take path mode sum
    receive "$(dirname "$path")" "$sum"
    chmod "$mode" "$part" && mv -f "$part" "$path" || exit 1
    ! has restorecon || restorecon "$path"
    if [[ $path == */systemd/* ]] && has_systemd; then systemctl daemon-reload; fi
}

check_runs() {
    local output
    output=$("$1" --version 2>&1 9>&-) && return
    [[ $output == *GLIBC_* ]] || die "$(tail -n 5 <<<"$output")"
    die "the programs need a newer glibc than this machine has: $(head -n 1 <<<"$output")" \
        "hint: name a release archive or a package with --from; they need only glibc 2.28"
}

# Replaces the programs with the copies beside them, unless those do not run here.
step_programs() {
    local downgrade name old new
    take downgrade
    trap 'rm -f /usr/bin/.swarmd.new /usr/bin/.swarmctl.new' EXIT
    for name in swarmd swarmctl; do check_runs /usr/bin/.$name.new; done
    new=$(version_of /usr/bin/.swarmd.new)
    if [ "$downgrade" != yes ] && old=$(version_of /usr/bin/swarmd 2>/dev/null) && is_older "$new" "$old"; then
        die "version $new is older than the installed version $old" "hint: to downgrade, add --allow-downgrade"
    fi
    for name in swarmctl swarmd; do
        mv -f /usr/bin/.$name.new /usr/bin/$name || exit 1
        ! has restorecon || restorecon /usr/bin/$name
    done
}

step_deb() {
    local sum downgrade
    take sum downgrade
    receive /var/tmp "$sum" .deb
    chmod 644 "$part"
    [ "$(dpkg-deb -f "$part" Package)" = swarmd ] || die "the file is not the package swarmd"
    lock
    if ! has ip || ! has nft; then apt_update 0; fi
    local flags=(--no-install-recommends)
    [ "$downgrade" != yes ] || flags+=(--allow-downgrades)
    apt_install "${flags[@]}" "$part"
}

# Reports the IPv4 address of a host name, if it has one.
step_resolve() {
    local host peer
    take host
    if read -r peer _ < <(getent ahostsv4 "$host"); then say peer "$peer"; fi
}

# Connects to a TCP port, and reports the IPv4 addresses of both ends.
step_connect() {
    local host port peer
    take host port
    # shellcheck disable=SC2016 # The inner shell expands them.
    ! timeout 10 bash -c ': <>"/dev/tcp/$0/$1"' "$host" "$port" 2>/dev/null || say connected
    peer=$host
    [[ $host != *[!0-9.]* ]] || read -r peer _ < <(getent ahostsv4 "$host") || return 0
    say peer "$peer"
    say own "$(ip -4 route get "$peer" 2>/dev/null | sed -n 's/.* src \([^ ]*\).*/\1/p')"
}

# Waits for a probe that has passed the firewall. A counter also works where the port is in use.
# Reports where the probe came from, which differs from the sender's address behind NAT.
step_expect() {
    local protocol port match source table=swarmd_probe_$$
    take protocol port
    match='tcp flags syn'
    [ "$protocol" = tcp ] || match='@th,64,64 0x70726f62652d7377'
    # shellcheck disable=SC2064 # The name is local.
    trap "nft delete table ip $table" EXIT
    nft -f - <<<"table ip $table {
        set sources { type ipv4_addr; flags dynamic; size 16; }
        chain input {
            type filter hook input priority 1000;
            $protocol dport $port $match counter add @sources { ip saddr }
        }
    }" || exit 1
    SECONDS=0
    while ((SECONDS < 15)); do
        if nft list table ip "$table" | grep -q 'packets [1-9]'; then
            say arrived
            source=$(nft list set ip "$table" sources | sed -n 's/.*elements = { \([0-9.]*\).*/\1/p')
            say source "$source"
            return
        fi
        sleep 0.1
    done
}

step_probe() {
    local protocol port host
    take protocol port host
    for _ in 1 2 3; do
        # shellcheck disable=SC2016 # The inner shell expands it.
        timeout 1 bash -c 'printf probe-sw >"$0"' "/dev/$protocol/$host/$port" 2>/dev/null
        sleep 0.2
    done
}

knows_reboots() { [[ $(/usr/bin/swarmd run --help) == *'With reboot'* ]]; }

# Lets the cluster reboot a new node, unless its administrator has chosen the permissions.
allow_reboots() {
    has_systemd && knows_reboots || return 0
    grep -qsE '^[^#]*(SWARMD_ALLOW=|--allow[ =])' $settings || printf '\nSWARMD_ALLOW=reboot\n' >>$settings
}

# After a downgrade, the daemon would not start with a permission that it does not know.
drop_unknown_permission() {
    grep -qsx SWARMD_ALLOW=reboot $settings || return 0
    knows_reboots || sed -i '/^SWARMD_ALLOW=reboot$/d' $settings
}

# Adds engine labels to those in the settings. Of two assignments or two labels, the last one counts.
step_labels() {
    local labels present
    take labels
    lock
    # shellcheck source=/dev/null
    present=$(set +u; [ ! -f $settings ] || . $settings >/dev/null; printf %s "$SWARMD_LABELS")
    [[ ,$present != *,"$labels" ]] || return 0
    [[ $present != *[\'\\]* ]] || die "SWARMD_LABELS in $settings has an apostrophe or a backslash" "hint: add the labels there yourself"
    printf "\nSWARMD_LABELS='%s'\n" "${present:+$present,}$labels" >>$settings
}

# Creates a cluster, or joins the one with this manager.
step_enter() {
    local advertise manager token encrypt witness flags=(--detach)
    take advertise manager token encrypt witness
    lock
    [ ! -e $state/cluster ] || return 0
    [ -z "$advertise" ] || flags+=("--advertise-addr=$advertise")
    [ "$witness" != yes ] || flags+=(--witness)
    allow_reboots
    ! has_systemd || quietly systemctl enable swarmd
    # The daemon must not choose host processes because the engine is not ready.
    export SWARMD_EXECUTOR=docker
    if [ -z "$manager" ]; then
        # The flag of the last release takes no value.
        if [ "$encrypt" = yes ]; then flags+=(--encrypt-traffic); else export SWARMD_ENCRYPT_TRAFFIC=false; fi
        quietly with_settings init "${flags[@]}" </dev/null
    else
        quietly with_settings join "${flags[@]}" --token-file - "$manager" < <(echo "$token")
    fi
}

# Restores the cluster state from a kit. The secrets are only in memory, and only during this step.
step_restore() {
    local advertise target snapshot images key kit_bytes credential_bytes kit credentials output line flags=(--detach)
    take advertise target snapshot images key kit_bytes credential_bytes
    { IFS= read -r -N "$kit_bytes" kit && IFS= read -r -N "$credential_bytes" credentials; } || die "the connection was lost"
    lock
    [ ! -e $state/cluster ] || [ -e $state/restore-in-progress ] || return 0

    secrets=$(mktemp -d /run/swarmd-restore.XXXXXX) || exit 1
    trap 'rm -rf "$secrets"' EXIT
    printf %s "$kit" >"$secrets/kit"
    printf %s "$credentials" >"$secrets/credentials"
    printf %s "$key" >"$secrets/unlock-key"
    [ -z "$credentials" ] || flags+=("--credentials-file=$secrets/credentials")
    [ -z "$key" ] || flags+=("--unlock-key-file=$secrets/unlock-key")
    [ -z "$advertise" ] || flags+=("--advertise-addr=$advertise")
    [ -z "$target" ] || flags+=("--target=$target")
    [ -z "$snapshot" ] || flags+=("--snapshot=$snapshot")
    [ "$images" = yes ] || flags+=(--no-images)

    allow_reboots
    ! has_systemd || quietly systemctl enable swarmd
    export SWARMD_EXECUTOR=docker
    output=$(with_settings restore "${flags[@]}" "$secrets/kit" 2>&1 9>&- </dev/null) || die "$(tail -n 5 <<<"$output")"
    # A restore runs outside the unit, in which the next step starts the daemon again.
    ! has_systemd || quietly swarmd stop
    # The bar keeps the indentation.
    while IFS= read -r line; do say note "|$line"; done < <(grep -vE 'SWMTKN|SWMKEY|^node ready' <<<"$output")
}

# Starts the daemon if it is not running, and waits until it is ready.
step_start() {
    local restart key pid status
    take restart key
    lock
    drop_unknown_permission
    if pid=$(daemon_pid) && [ "$restart" = yes ] && [ ! "/proc/$pid/exe" -ef /usr/bin/swarmd ]; then
        if is_in_unit "$pid"; then quietly systemctl restart swarmd; else quietly swarmd stop; fi
    fi
    if ! daemon_pid >/dev/null && has_systemd; then
        quietly systemctl enable --now swarmd
    elif ! daemon_pid >/dev/null; then
        quietly with_settings run --detach </dev/null
    fi
    SECONDS=0
    until status=$(swarmd status 2>&1); do
        if [[ $key && $status == *locked* ]]; then echo "$key" | swarmctl cluster unlock >/dev/null 2>&1; fi
        ((SECONDS < 180)) || die "$(head -n 1 <<<"$status" | sed 's/^State: */the node is /')"
        sleep 0.2
    done
    node_facts
    say version "$(version_of /usr/bin/swarmd)"
}

step_unlock() {
    local key
    take key
    [[ $(swarmd status 2>&1) != *locked* ]] || echo "$key" | swarmctl cluster unlock
}

uses_old_library() { grep -qsE '[.]so([.;][^/]*)? [(]deleted[)]$' "/proc/$1/maps"; }

# Whether the engine or containerd runs a program or a library that an upgrade has replaced.
has_old_engine() {
    local pid
    for pid in $(cat /run/docker.pid 2>/dev/null) $(has_systemd && systemctl show -p MainPID --value containerd); do
        if [[ $(readlink "/proc/$pid/exe") == *' (deleted)' ]] || uses_old_library "$pid"; then return 0; fi
    done
    return 1
}

# The package docker.io does not restart the engine. If a restart does not help, a reboot does.
renew_engine() {
    local units=(docker.service)
    if has_systemd && has_old_engine; then
        ! systemctl -q is-active containerd.service || units+=(containerd.service)
        (quietly systemctl restart "${units[@]}") || die "the upgraded engine does not start" "$1"
    fi
    ! has_old_engine || say reboot
}

# Debian creates the file only if unattended-upgrades is installed, so kernels and the daemon's
# libraries are checked too.
reboot_facts() {
    local booted
    booted=$(sed -n 's/^btime //p' /proc/stat)
    if [ -e /run/reboot-required ] || uses_old_library "$(daemon_pid)" ||
        [ "$(find /boot -maxdepth 1 -name 'vmlinu[xz]-*' -newerct "@$booted" 2>/dev/null)" ] ||
        { ! has apt-get && [[ $(dnf needs-restarting -r 2>&1) == *'Reboot is required'* ]]; }; then
        say reboot
    fi
}

step_download() {
    lock
    if has apt-get; then
        apt_update 0
        [ -z "$update_error" ] || say warning "$update_error"
        apt_get 0 -d --with-new-pkgs upgrade || die "$apt_error" "$update_error"
        ! apt-get -s --with-new-pkgs upgrade | grep -q '^Inst ' || say upgrades
    elif has dnf; then
        quietly dnf -y --refresh --downloadonly upgrade </dev/null
        dnf -q check-update >/dev/null </dev/null || say upgrades
    else
        die "the machine has neither apt-get nor dnf" "hint: upgrade its packages yourself"
    fi
    # An earlier upgrade that the engine does not use yet needs a turn too.
    ! has_old_engine || say upgrades
    reboot_facts
}

# Installs new dependencies, such as a kernel, but removes no package and keeps edited settings.
step_patch() {
    local hint='hint: repair the packages, cancel the stalled reboots, and run the same command again'
    lock
    if has apt-get; then
        apt_get 0 --with-new-pkgs upgrade || die "$apt_error" "$hint"
    else
        (quietly dnf -y upgrade </dev/null) || die "$hint"
    fi
    renew_engine "$hint"
    reboot_facts
}

step_volumes() {
    local names
    has dockerd || return 0
    names=$(timeout 60 docker -H unix:///var/run/docker.sock volume ls -q) || die "the engine does not answer"
    say volume "${names%%$'\n'*}"
}

# Reads volume names and host paths, each followed by a null byte. A size is empty if it is unknown.
step_sizes() {
    local path deadline=$((SECONDS + 20))
    while IFS= read -r -d '' path && ((SECONDS < deadline)); do
        if [[ $path != /* ]]; then
            path=$(timeout 10 docker -H unix:///var/run/docker.sock volume inspect \
                --format '{{.Mountpoint}}' -- "$path" </dev/null 2>/dev/null)
        fi
        say size "$(timeout 10 du -sxDB1 -- "$path" 2>/dev/null | head -n 1 | cut -f 1)"
    done
}

step_leave() {
    lock
    [ -e $state/cluster ] || return 0
    quietly swarmd stop
    # A manager that was just demoted may still have a manager's certificate.
    quietly swarmd leave --force
}

take step
say begun
# shellcheck disable=SC2154 # take sets it.
"step_$step"
