#!/bin/sh
# Runs a command whose root directory holds only the system's programs, one volume and one file.
# It is started in new mount, network and PID namespaces.
#
# Usage: jail.sh EMPTY_DIR VOLUME ro|rw FILE COMMAND...
set -e
jail=$1 volume=$2 mode=$3 file=$4
shift 4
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
touch "$jail/dev/null" "$jail/input"
mount -o bind /dev/null "$jail/dev/null"
mount -o bind,ro "$file" "$jail/input"
target=$jail/volume
if [ -f "$volume" ]; then
  # The name is FILE_ENTRY in host_path/layout.rs.
  target=$target/.swarmd-file
  touch "$target"
fi
mount -o "bind,$mode,nodev,noexec" "$volume" "$target"
exec chroot "$jail" "$@"
