# The machine `host` as a Debian server: systemd with its journal and logins, and the administrator `alice`.
# Source trial.sh first.
# shellcheck shell=bash
. "$HERE/../systemd.sh"

# download_packages PACKAGE...: start_server installs them, so their users and units stay on that machine.
download_packages() {
    local apt=(apt-get -q -y --no-install-recommends --no-upgrade --download-only -o "Dir::Cache::archives=$SITE_DIR/debs")
    install_systemd
    debian_package curl
    debian_package jq
    mkdir -p "$SITE_DIR/debs/partial"
    set -- sudo dbus-user-session "$@"
    "${apt[@]}" install "$@" || { apt-get -q update && "${apt[@]}" install "$@"; }
}

start_server() {
    systemd_machine host 192.0.2.11
    on host find "$SITE_DIR/debs" -name '*.deb' -exec dpkg --install {} +
    # The machine hides the units that were installed before.
    cp /lib/systemd/system/{systemd-journald{.service,.socket,-dev-log.socket},systemd-logind.service} "$SITE_DIR/host/units/lib"
    find /lib/systemd/system -maxdepth 1 \( -name 'user*@.service' -o -name 'dbus.*' -o -name 'podman.*' \) \
        -exec cp -t "$SITE_DIR/host/units/lib" {} +
    # Services log to the journal, and keep their `PrivateDevices=`.
    rm "$SITE_DIR/host/units/lib/service.d/site.conf"
    on host nsenter --target 1 --mount bash -eux <<'END'
mount --make-rshared /
mount -t tmpfs -o mode=755 tmpfs /home
mknod -m 666 /dev/full c 1 7
mknod -m 666 /dev/tty c 5 0
mknod -m 666 /dev/ptmx c 5 2
echo 127.0.1.1 host >>/etc/hosts
useradd --create-home --shell /bin/bash alice
echo 'alice ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/alice
mkdir -p /var/log/journal
systemctl daemon-reload
systemctl start systemd-journald dbus systemd-logind
journalctl --flush
END
}

# log_in USER COMMANDS: runs them in a login session of their own.
log_in() {
    # shellcheck disable=SC2016
    on host nsenter --target 1 --mount --ipc --cgroup sh -c 'echo $$ >/sys/fs/cgroup/init.scope/cgroup.procs && exec "$@"' - \
        runuser --login "$1" --command "set -eo pipefail; $2"
}
