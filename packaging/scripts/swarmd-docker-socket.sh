# shellcheck shell=sh
# What the package swarmd-docker-socket does when it is installed, upgraded and removed. Moving the
# engine's socket takes a restart of the engine.

has_systemd() { [ -d /run/systemd/system ]; }
override=/run/systemd/system/swarmd.service.d/docker-host.conf

after_install() {
    if command -v systemctl >/dev/null; then systemctl -q enable swarmd.socket swarmd.service; fi
    has_systemd || return 0
    # systemd does not start the socket of a service that is running.
    systemctl stop swarmd.service docker.service docker.socket
    rm -f $override
    systemctl daemon-reload
    systemctl start docker.socket docker.service
    systemctl start swarmd.socket swarmd.service
}

after_upgrade() {
    if has_systemd; then systemctl daemon-reload; fi
}

before_removal() {
    if command -v systemctl >/dev/null; then systemctl -q disable swarmd.socket || true; fi
    has_systemd || return 0
    systemctl stop swarmd.socket swarmd.service docker.service docker.socket || true
}

after_removal() {
    has_systemd || return 0
    # The daemon has saved the engine's other socket. One start with the usual one replaces it.
    mkdir -p "$(dirname $override)"
    printf '[Service]\nEnvironment=DOCKER_HOST=unix:///var/run/docker.sock\n' >$override
    systemctl daemon-reload
    systemctl start docker.socket docker.service || true
    systemctl start swarmd.service || true
}
