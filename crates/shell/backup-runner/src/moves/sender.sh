#!/bin/sh
# Runs the sending rsync where it can read nothing but programs and one volume, and write to no disk.
# It is started in namespaces of its own. Standard input is the connection to the receiver.
set -e
jail=$1 volume=$2 list=$3
shift 3
exec 3<&0 <"$list"
mount -t tmpfs -o size=64k jail "$jail"
for dir in /usr /bin /lib /lib64; do
  if [ -L $dir ]; then
    ln -s "$(readlink $dir)" "$jail$dir"
  elif [ -d $dir ]; then
    mkdir "$jail$dir"
    mount -o bind,ro,nodev $dir "$jail$dir"
  fi
done
mkdir "$jail/volume" "$jail/dev"
# A shell opens it for every background command.
: >"$jail/dev/null"
mount -o bind,ro,nodev,noexec "$volume" "$jail/volume"
bridge='exec 4<&0 2>&-; cat <&4 >&3 & exec cat <&3'
exec chroot "$jail" rsync --rsh="sh -c '$bridge'" "$@" /volume/ peer::volume/
