#!/bin/sh
# Runs a command without root, in a root directory that holds only the system's programs, its trust
# store, its resolver and the given paths. It is started in new mount and PID namespaces.
#
# Usage: jail.sh EMPTY_DIR USER_ID [ro|rw SOURCE TARGET]... -- COMMAND...
#
# The variables KEY_NAME become the files /keys/NAME, which exist only in memory.
set -eu
root=$1 user=$2
shift 2
umask 022

# A repository decides how much memory its commit needs, and a core dump could have its secrets.
echo 1000 >/proc/self/oom_score_adj
# shellcheck disable=SC3045 # Dash, Bash and BusyBox have both options.
ulimit -c 0 && { ulimit -d 2097152 2>/dev/null || true; }

mount -t tmpfs -o size=600m,mode=755,nosuid jail "$root"
cd "$root"
mkdir -p dev etc keys proc programs tmp
: >dev/null
: >dev/urandom

# One call of mount makes the system's mounts, because a check should cost little.
{
  echo "/dev/null dev/null none bind"
  echo "/dev/urandom dev/urandom none bind"
  links=
  for dir in /usr /bin /sbin /lib /lib64; do
    if [ -L $dir ]; then
      links="$links $dir"
    elif [ -d $dir ]; then
      echo "$dir .$dir none bind,ro,nodev,nosuid,X-mount.mkdir"
    fi
  done
  # Other directories below /etc/ssl and /etc/pki hold private keys.
  for dir in /etc/ssl/certs /etc/pki/tls/certs /etc/pki/ca-trust /etc/ca-certificates \
    /etc/crypto-policies; do
    [ ! -d $dir ] || echo "$dir .$dir none bind,ro,nodev,nosuid,X-mount.mkdir"
  done
  for file in /etc/resolv.conf /etc/hosts; do
    [ -f $file ] || continue
    : >".$file"
    echo "$file .$file none bind,ro"
  done
} >etc/fstab
mount --all --no-mtab --no-canonicalize --fstab etc/fstab
# shellcheck disable=SC2086 # It is a list of paths without spaces.
[ -z "$links" ] || cp -P $links .

has_paths=
while [ "$1" != -- ]; do
  if [ -d "$2" ]; then mkdir -p ".$3"; else : >".$3"; fi
  mount -o "bind,$1,nodev,nosuid" "$2" ".$3"
  has_paths=1
  shift 3
done
shift
if [ -n "$has_paths" ]; then
  mount -t proc -o nosuid,nodev,noexec proc proc
  ln -s /proc/self/fd/0 dev/stdin
fi

echo "git:x:$user:$user::/tmp:/bin/sh" >etc/passwd
echo "hosts: files dns" >etc/nsswitch.conf
umask 077
printf '%s\n' "${KEY_SSH-}" >keys/SSH
printf '%s\n' "${KEY_HOSTS-}" >keys/HOSTS
printf '%s\n' "${KEY_CA-}" >keys/CA
printf 'password=%s\n' "${KEY_TOKEN-}" >keys/TOKEN
unset KEY_SSH KEY_HOSTS KEY_CA KEY_TOKEN OLDPWD
umask 022
chown "+$user:+$user" keys/* tmp

exec chroot --userspec="+$user:+$user" --groups="+$user" . "$@"
