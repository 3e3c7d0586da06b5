#!/bin/bash
# Gives a host of hosts.sh its own system directories and an SSH server, so that programs can be
# installed on it.
#
#   sshd.sh keys DIR          make a key, and a client configuration that trusts the hosts
#   sshd.sh serve DIR         run on a host: accept that key for root, for "deploy", who may use
#                             sudo, and for "guest", who needs a password for it
#   sshd.sh offer DIR PACKAGE VERSION PROGRAM
#                             run on a host: let apt find a package with this program in /usr/bin
#   sshd.sh client DIR CMD... run CMD with an ssh that uses the configuration, and without the
#                             sockets and the contexts of this machine
#
# With SSH_FAULT=lost, the client's ssh reports a lost connection after each step of swarmctl that
# it has not seen before. With SSH_FAULT=cut, it ends every input after one megabyte.
set -euo pipefail
verb=$1 dir=$2
shift 2

# Keeps all changes below $1 in the host's memory. Further arguments are mounts that must stay.
private() {
    local layer=/run/layers$1 kept
    mkdir -p "$layer"/{upper,work,merged}
    mount -t overlay -o "lowerdir=$1,upperdir=$layer/upper,workdir=$layer/work" overlay "$layer/merged"
    for kept in "${@:2}"; do mount --rbind "$1/$kept" "$layer/merged/$kept"; done
    mount --move "$layer/merged" "$1"
}

serve() {
    private /etc hosts hostname
    private /usr
    private /var/lib docker
    private /var/cache
    private /var/log
    rm -rf /var/lib/swarmd /var/lib/apt/lists/* /etc/apt/sources.list* /etc/default/swarmd \
        /usr/bin/{swarmd,swarmctl,restic} /usr/local/bin/restic
    useradd -p '*' -d / deploy
    useradd -p '*' -d / guest
    printf '%s\n' 'deploy ALL=NOPASSWD: ALL' 'guest ALL=ALL' >/etc/sudoers.d/rig
    install -m 644 "$dir/key.pub" /etc/ssh/rig_keys
    mkdir -p /run/sshd
    # With another home, logins do not run the tester's .bashrc.
    /usr/sbin/sshd -f /dev/null -h "$dir/key" -o AuthorizedKeysFile=/etc/ssh/rig_keys -o StrictModes=no \
        -o SetEnv=HOME=/run -o 'Subsystem=sftp internal-sftp'
}

offer() {
    local root=/run/offers/$1 repo=/run/repo
    install -D -t "$root/usr/bin" "$3"
    mkdir -p "$root/DEBIAN" $repo
    printf '%s\n' "Package: $1" "Version: $2" 'Architecture: all' 'Maintainer: rig' 'Description: mock' >"$root/DEBIAN/control"
    dpkg-deb --build "$root" "$repo/$1.deb"
    cat "$root/DEBIAN/control" - >>$repo/Packages <<END
Filename: ./$1.deb
Size: $(stat -c %s "$repo/$1.deb")
SHA256: $(sha256sum <"$repo/$1.deb" | cut -d ' ' -f 1)

END
    echo "deb [trusted=yes] file:$repo ./" >/etc/apt/sources.list
}

faulty_ssh() {
    local ssh=(/usr/bin/ssh -F "$dir/config" "$@") input seen
    [[ ${SSH_FAULT:-} && $* == *'read -r -N'* ]] || exec "${ssh[@]}"
    input=$(mktemp -p /run)
    cat >"$input"
    [ "$SSH_FAULT" = lost ] || exec "${ssh[@]}" < <(head -c 1M "$input")
    seen=$dir/seen-$({ printf '%s\n' "$@" | grep -A 1 -x -e --; head -c 64K "$input"; } | md5sum | cut -c 1-32)
    "${ssh[@]}" <"$input"
    rm "$input"
    ! mkdir "$seen" 2>/dev/null || exit 255
}

case $verb in
keys)
    ssh-keygen -q -t ed25519 -N '' -f "$dir/key"
    echo "* $(cat "$dir/key.pub")" >"$dir/known_hosts"
    printf '%s\n' "IdentityFile $dir/key" 'IdentitiesOnly yes' 'IdentityAgent none' 'BatchMode yes' \
        "UserKnownHostsFile $dir/known_hosts" 'KexAlgorithms curve25519-sha256' >"$dir/config"
    mkdir "$dir/bin"
    printf '#!/bin/sh\nexec "%s" ssh "%s" "$@"\n' "$(readlink -f "$0")" "$dir" >"$dir/bin/ssh"
    printf '#!/bin/sh\nexec /usr/bin/scp -F "%s" "$@"\n' "$dir/config" >"$dir/bin/scp"
    chmod +x "$dir"/bin/{ssh,scp}
    ;;
serve | offer)
    [[ $(hostname) == *-h[0-9]* ]] || { echo "sshd.sh: run $verb on a host of the rig" >&2; exit 2; }
    "$verb" "$@"
    ;;
ssh) faulty_ssh "$@" ;;
client)
    unset SWARM_SOCKET SWARMCTL_HOST SWARMCTL_CONTEXT
    export PATH=$dir/bin:$PATH SWARMCTL_CONFIG=$dir/contexts
    exec unshare --mount sh -c 'mount -t tmpfs none /run && exec "$@"' sh "$@"
    ;;
*) exit 2 ;;
esac
