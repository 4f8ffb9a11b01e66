# Functions shared by the site scripts. README.md has the contract.
# shellcheck shell=bash
set -Eeuo pipefail
shopt -s inherit_errexit
trap 'echo "${BASH_SOURCE[0]-}:$LINENO: failed: $BASH_COMMAND" >&2' ERR
: "${SITE_DIR:?run this with cargo xtask sites}"
TOOLS=$(realpath -m "${CARGO_TARGET_DIR:-target}/tools")
export TOOLS PATH="$PATH:/usr/sbin:/sbin"
# A copy of the example, which a script edits as an operator would.
EXAMPLE="$SITE_DIR/checkout/examples/${0##*/}"
# The prefix of the site's cgroups.
CGROUP=${SITE_DIR##*/}
REGISTRY_ADDRESS=192.0.2.5
# The dashboard's password.
export PASSWORD=drill
[ "${1:-}" = install_engines ] || unset {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY

fail() { echo "$*" >&2; exit 1; }

# wait_for SECONDS COMMAND...: retries until the command succeeds. `set -e` does not apply within it.
wait_for() {
    local deadline=$((SECONDS + $1)) output delay=0.05 attempts=0
    until output=$("${@:2}" 2>&1); do
        ((SECONDS < deadline)) || fail "timed out after $1 s: ${*:2}: $output"
        ((++attempts < 5)) || delay=0.5
        sleep $delay
    done
}

# each FUNCTION MACHINE...: runs in parallel.
each() {
    local name pid pids=()
    for name in "${@:2}"; do
        "$1" "$name" &
        pids+=($!)
    done
    for pid in "${pids[@]}"; do wait "$pid"; done
}

# prints PATTERN COMMAND...: succeeds if the output matches the glob.
prints() {
    local output
    output=$("${@:2}") || true
    # shellcheck disable=SC2053
    [[ $output == $1 ]] || { echo "${*:2}: expected $1, got $output" >&2; return 1; }
}

# step NAME MACHINE [VARIABLE=VALUE...]: runs the block after `<!-- step: NAME -->` in the example's README.
step() {
    local commands
    commands=$(sed -n "/^<!-- step: $1 -->$/,/^\`\`\`$/p" "$EXAMPLE/README.md" | sed '1,2d;$d')
    [ -n "$commands" ] || fail "the README has no step $1"
    on "$2" env --chdir="$EXAMPLE" "${@:3}" bash -euo pipefail -c "PS4='\t $2\$ '; set -x; $commands"
}

## Installation

# debian_package COMMAND [PACKAGE]
debian_package() {
    local apt=(env DEBIAN_FRONTEND=noninteractive apt-get -q -y --no-install-recommends -o DPkg::Lock::Timeout=120)
    command -v "$1" >/dev/null || "${apt[@]}" install "${2:-$1}" || { "${apt[@]}" update && "${apt[@]}" install "${2:-$1}"; }
}

# conda_packages DIRECTORY PACKAGE...: installs into $TOOLS/DIRECTORY/bin.
conda_packages() {
    [ ! -e "$TOOLS/$1/complete" ] || return 0
    command -v micromamba >/dev/null || fail "missing: micromamba, which installs ${*:2} from conda-forge"
    rm -rf "${TOOLS:?}/$1"
    micromamba create -q -y -p "$TOOLS/$1" -c conda-forge "${@:2}"
    touch "$TOOLS/$1/complete"
}

# copy_program PROGRAM ROOT PATH: copies a stripped binary to ROOT/PATH, and its libraries below ROOT.
copy_program() {
    install -D --strip "$1" "$2/$3"
    { ldd "$1" | grep -o '/[^ ]*' || true; } | xargs -r cp -L --parents -t "$2"
}

## Reporting to the harness

# target http|https HOSTNAME IP:PORT...: where to send load. Several targets share it. With several addresses, clients
# rotate through them and try the next if connecting fails, as with several DNS records.
target() { echo "$*" >>"$SITE_DIR/targets"; }

# evidence TEXT: reports what the drill has verified.
evidence() { echo "$*" >>"$SITE_DIR/evidence"; }

# transfer_seconds SECONDS: the length of uploads and WebSockets, if 15 s do not fit the site's grace period.
transfer_seconds() { echo "$1" >"$SITE_DIR/transfer-seconds"; }

## Machines

# Prepares the new namespaces. The harness calls it before `up`.
create_network() {
    local resolver
    resolver=$(realpath -m /etc/resolv.conf)
    mount -t tmpfs -o mode=755 tmpfs /run
    echo "nameserver 192.0.2.1" >"$SITE_DIR/resolv.conf"
    [[ $resolver != /run/* ]] || install -D /dev/null "$resolver"
    mount --bind "$SITE_DIR/resolv.conf" "$resolver"
    ip link set lo up
    ip link add site address 02:00:00:00:00:01 type bridge mcast_snooping 0
    ip address add 192.0.2.1/24 dev site
    ip link set site up
    mkdir "$SITE_DIR/checkout"
    cp -r --parents examples docs/keepalived packaging/kubernetes "$SITE_DIR/checkout"
    # The certificate of the servers in services.sh. The machines trust it.
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=services \
        -addext subjectAltName=IP:192.0.2.1,DNS:acme-v02.api.letsencrypt.org,DNS:registry.example.org \
        -addext basicConstraints=CA:FALSE -out "$SITE_DIR/services.pem" -keyout "$SITE_DIR/services.pem.key"
}

# Removes the cgroups that containers and systemd leave behind. The harness calls it last.
tear_down() {
    local file
    if declare -F down; then down; fi
    for file in "$SITE_DIR"/*/pid; do [ ! -e "$file" ] || kill -KILL "$(<"$file")" || true; done
    unshare --cgroup mount --mkdir -t cgroup2 cgroup2 /run/cgroup
    wait_for 60 remove_own_cgroups
}

remove_own_cgroups() {
    local path
    for path in {/run/cgroup,/sys/fs/cgroup{,/*}}/"$CGROUP"{,-systemd}; do
        [ ! -e "$path" ] || find "$path" -type d -delete || return
    done
}

# machine NAME 192.0.2.N: creates a machine with its own eth0, hostname, processes and /run. Its changes to /etc, /opt,
# /srv, /usr and /var/{cache,lib,log} are private, and survive a power loss. These are overlays, so a container
# engine's data belongs in $SITE_DIR/NAME.
machine() {
    mkdir -p "$SITE_DIR/$1"
    echo "$2" >"$SITE_DIR/$1/address"
    power_on "$1"
}

address_of() { cat "$SITE_DIR/$1/address"; }

# on MACHINE PROGRAM...: `on edge1 "$0" FUNCTION` runs a function there.
on() {
    nsenter --target "$(<"$SITE_DIR/$1/pid")" --net --uts --pid --mount="/proc/$(<"$SITE_DIR/$1/parent")/ns/mnt" \
        env --chdir="$PWD" "${@:2}"
}

# daemon MACHINE NAME PROGRAM...: runs in the background, and logs to $SITE_DIR/MACHINE/NAME.log.
daemon() { on "$1" setsid --fork "${@:3}" </dev/null >>"$SITE_DIR/$1/$2.log" 2>&1; }

# power_off MACHINE: unplugs it before its processes die, so that peers see only silence.
power_off() {
    local pid
    pid=$(<"$SITE_DIR/$1/pid")
    ip link delete "to-$1"
    kill -KILL "$pid"
    wait_for 60 test ! -e "/proc/$pid"
    rm "$SITE_DIR/$1/pid"
}

# power_on MACHINE: the caller starts its daemons again.
power_on() {
    local address
    address=$(address_of "$1")
    rm -f "$SITE_DIR/$1"/{mounted,connected,booted}
    unshare --net --mount --uts --pid --fork --mount-proc "$0" machine_init "$1" </dev/null >>"$SITE_DIR/site.log" 2>&1 &
    disown
    wait_for 60 test -e "$SITE_DIR/$1/mounted"
    echo $! >"$SITE_DIR/$1/parent"
    pgrep --parent $! >"$SITE_DIR/$1/pid"
    ip link add "to-$1" type veth peer eth0 address "$(printf '02:00:00:00:00:%02x' "${address##*.}")" \
        netns "$(<"$SITE_DIR/$1/pid")"
    ip link set "to-$1" master site up
    on "$1" ip -batch - <<EOF
link set lo up
address add $address/24 dev eth0
link set eth0 up
route add default via 192.0.2.1
EOF
    touch "$SITE_DIR/$1/connected"
    wait_for 60 test -e "$SITE_DIR/$1/booted"
}

# cold_start MACHINE...: cuts the power of all, and boots them up to 7 s apart. The seed decides the order and the
# delays. The site's function `boot MACHINE` starts a machine's daemons, and must not wait for other machines.
# Afterwards, $SECONDS counts from the last boot.
cold_start() {
    local seed name entry order=()
    seed=$(<"$SITE_DIR/seed")
    echo "cold start with --seed $seed"
    each power_off "$@"
    for entry in $(for name; do echo "$(sha256sum <<<"$seed $name" | cut -c1-8):$name"; done | LC_ALL=C sort); do
        name=${entry#*:}
        sleep $((0x${entry%:*} % 8))
        power_on "$name"
        boot "$name"
        order+=("$name")
    done
    evidence "--seed $seed booted ${order[*]}"
    SECONDS=0
}

# A machine's PID 1. The shell reaps orphans while it waits.
machine_init() {
    local directory layer
    hostname "$1"
    mount -t tmpfs -o mode=755 tmpfs /run
    for directory in /etc /opt /srv /usr /var/{cache,lib,log}; do
        layer="$SITE_DIR/$1/disk$directory"
        mkdir -p "$layer" "$layer.work"
        mount -t overlay -o "lowerdir=$directory,upperdir=$layer,workdir=$layer.work" overlay "$directory"
    done
    cp --remove-destination "$SITE_DIR/resolv.conf" /etc/resolv.conf
    hostname | install -m 644 /dev/stdin /etc/hostname
    cp --remove-destination "$SITE_DIR/services.pem" /etc/ssl/certs/ca-certificates.crt
    printf '%s\n' '127.0.0.1 localhost' "$REGISTRY_ADDRESS registry.example.org" | install -m 644 /dev/stdin /etc/hosts
    touch "$SITE_DIR/$1/mounted"
    wait_for 60 test -e "$SITE_DIR/$1/connected"
    [ ! -e "$SITE_DIR/$1/units" ] || init_systemd "$1"
    touch "$SITE_DIR/$1/booted"
    while :; do sleep infinity || true; done
}

# load_balancer PORT CHECK_PORT CHECK_PATH IP:PORT...: a layer 4 load balancer with HTTP health checks at
# 192.0.2.1:PORT, in place of a cloud's. Needs `debian_package haproxy`.
load_balancer() {
    local server file="$SITE_DIR/load-balancer-$1.cfg"
    cat >"$file" <<EOF
global
    maxconn 400
listen site
    bind 192.0.2.1:$1
    timeout connect 1s
    timeout check 2s
    timeout client 1m
    timeout server 1m
    balance roundrobin
    option redispatch 1
    option httpchk GET $3
    default-server check port $2 inter 500ms fall 2 rise 1
EOF
    for server in "${@:4}"; do echo "    server $server $server"; done >>"$file"
    haproxy -D -f "$file"
}
