# systemd as a machine's PID 1, and the floating IP that its units hold. Source lib.sh first.
# shellcheck shell=bash

FLOATING_IP=192.0.2.10

install_systemd() {
    debian_package /lib/systemd/systemd systemd
    debian_package keepalived
    debian_package nft nftables
}

# systemd_machine NAME 192.0.2.N: like `machine`. A service logs to $SITE_DIR/NAME/disk/var/log/SERVICE.log.
systemd_machine() {
    local units="$SITE_DIR/$1/units" name
    # The host's units would set its clock and kernel, so the machine gets empty targets instead.
    mkdir -p "$units"/{etc,lib/service.d}
    cp /lib/systemd/system/{keepalived,nftables}.service "$units/lib"
    for name in sysinit basic sockets network-online multi-user; do echo '[Unit]' >"$units/lib/$name.target"; done
    echo Wants=sockets.target >>"$units/lib/multi-user.target"
    # A container may not create devices.
    printf '%s\n' '[Service]' StandardOutput=append:/var/log/%N.log PrivateDevices=no >"$units/lib/service.d/site.conf"
    machine "$@"
    on "$1" tee /etc/default/keepalived <<<DAEMON_ARGS=--log-console
    wait_for 60 on "$1" systemctl is-active multi-user.target
}

# machine_init calls this. systemd gets mounts of its own, so that container engines still see the host's cgroups.
init_systemd() {
    mount --bind "$SITE_DIR/$1/units/lib" /lib/systemd/system
    mount --bind "$SITE_DIR/$1/units/etc" /etc/systemd/system
    exec unshare --mount --ipc --cgroup "$0" exec_systemd "$1"
}

exec_systemd() {
    local cgroup="/run/cgroup/$CGROUP-systemd/$1-$EPOCHSECONDS" path
    mount --mkdir -t cgroup2 cgroup2 /run/cgroup
    mkdir -p "$cgroup"
    echo $$ >"$cgroup/cgroup.procs"
    umount --lazy /run/cgroup /sys/fs/cgroup
    for path in /sys /proc/sys/{fs,kernel,vm}; do mount --bind -o ro $path $path; done
    for path in /dev/{null,zero,random,urandom}; do
        install -D /dev/null /run$path
        mount --bind $path /run$path
    done
    touch /run/dev/console "$SITE_DIR/$1/booted"
    mount --rbind /run/dev /dev
    for path in /tmp /var/tmp; do mount -t tmpfs tmpfs $path; done
    exec env -i container=other SYSTEMD_GENERATOR_PATH=/nonexistent unshare --cgroup sh -c \
        'mount -t cgroup2 cgroup2 /sys/fs/cgroup && exec /lib/systemd/systemd --system --unit=multi-user.target'
}

## The floating IP

peer_of() { tr 12 21 <<<"$1"; }

# The machine whose name ends in 2 gets the lower priority.
priority_of() { if [[ $1 == *2 ]]; then echo 90; else echo 100; fi; }

holds_floating_ip() { [ -n "$(on "$1" ip address show dev eth0 to $FLOATING_IP)" ]; }

await_floating_ip() { wait_for 60 holds_floating_ip "$1"; }

# get HOSTNAME[/PATH] CURL_OPTION...: requests through $ADDRESS or the floating IP, and verifies the certificate.
get() {
    curl --silent --show-error --max-time 10 --cacert "$SITE_DIR/root.pem" \
        --connect-to "::${ADDRESS:-$FLOATING_IP}:" "${@:2}" "https://$1"
}
