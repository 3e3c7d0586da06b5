# shellcheck shell=sh
# DRBD runs this when a primary has lost its peer, and before it promotes a disconnected node. The
# exit code 4 lets it continue alone. The arguments are the device's minor number, the write permit
# and the file with DRBD's state.
until [ -e "$2" ]; do
    # Only a frozen primary waits. A promotion fails at once, and a reconnection ends the freeze.
    grep -q "^ *$1: cs:[^ ]* ro:Primary/[^ ]* ds:[^ ]* . s" "$3" || exit 1
    sleep 0.2
done
exit 4
