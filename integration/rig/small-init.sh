#!/bin/sh
# Process 1 of a small machine of machines.sh: sets up the network and an SSH server.
set -eu
export PATH=/usr/sbin:/usr/bin

mountpoint -q /proc || mount -t proc proc /proc
mount -t sysfs sysfs /sys
mountpoint -q /dev || mount -t devtmpfs devtmpfs /dev
mkdir -p /dev/pts /dev/shm
mount -t devpts devpts /dev/pts
mount -t tmpfs tmpfs /dev/shm
mount -t tmpfs tmpfs /run
mkdir -p /run/sshd /run/lock
ln -sf /proc/self/fd /dev/fd

name=$(sed 's/.*hostname=\([^ ]*\).*/\1/' /proc/cmdline)
hostname "$name"
modprobe -a virtio_net virtio_rng || true
ip link set lo up
ip link set eth0 up
ip address add "198.18.31.${name#m}/24" dev eth0
/usr/sbin/sshd -o UsePAM=no

# The shell reaps orphans while it waits.
while :; do sleep 86400; done
