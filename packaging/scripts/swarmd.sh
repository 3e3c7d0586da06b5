# shellcheck shell=sh
# What the package swarmd does when it is installed, upgraded and removed. None of it touches
# /var/lib/swarmd or a task.

has_systemd() { [ -d /run/systemd/system ]; }

after_install() {
    if command -v systemctl >/dev/null; then systemctl -q enable swarmd.service || true; fi
    after_upgrade
    has_systemd || return 0
    case $(swarmd status 2>/dev/null) in
    # The unit is skipped on a machine that is not in a cluster.
    *"not running"*) systemctl start swarmd.service || true ;;
    *) systemctl -q is-active swarmd.service ||
        echo "swarmd is running outside of systemd; run: swarmd stop && systemctl start swarmd" ;;
    esac
}

after_upgrade() {
    has_systemd || return 0
    systemctl daemon-reload
    systemctl try-restart swarmd.service || echo "swarmd did not restart; see: journalctl -u swarmd" >&2
}

before_removal() {
    if command -v systemctl >/dev/null; then systemctl -q disable swarmd.service || true; fi
    has_systemd || return 0
    systemctl stop swarmd.service swarmd-driver.socket || true
}

after_removal() {
    if has_systemd; then systemctl daemon-reload; fi
    if [ -e /var/lib/swarmd/cluster ]; then
        echo "The state of this node remains in /var/lib/swarmd, and its containers keep running."
    fi
}
