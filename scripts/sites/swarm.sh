# Docker Swarm and keepalived, for the sites that use them. Source lib.sh first.
# shellcheck shell=bash

FLOATING_IP=192.0.2.10
CGROUP=${SITE_DIR##*/}

install_swarm() {
    debian_package curl
    debian_package keepalived
    debian_package nft nftables
    debian_package openssl
    scripts/docker "$TOOLS/docker"
    # Downloads the crates whose licenses scripts/image reads.
    cargo metadata --locked --format-version 1 --filter-platform "$(rustc --print host-tuple)" >/dev/null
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

## Swarm

# docker_on MACHINE ARGUMENT...
docker_on() { "$TOOLS/docker/usr/bin/docker" --host "unix://$SITE_DIR/$1/docker.sock" "${@:2}"; }

# build_image [VARIANT]
build_image() {
    install --strip "$FERROVIA" "$SITE_DIR/ferrovia"
    CORE_RULE_SET=none CARGO_NET_OFFLINE=true BINARY="$SITE_DIR/ferrovia" scripts/image "$@" >"$SITE_DIR/image.tar"
}

load_image() { docker_on "$1" load --quiet --input "$SITE_DIR/image.tar"; }

start_docker() {
    local root="$TOOLS/docker" libraries
    libraries="$root/usr/lib/$(uname -m)-linux-gnu"
    on "$1" ln -sf "$root/usr/sbin/xtables-nft-multi" /usr/local/sbin/iptables
    on "$1" rm -rf /etc/docker/daemon.json
    daemon "$1" dockerd env PATH="/usr/local/sbin:$root/usr/bin:$root/usr/sbin:$PATH" LD_LIBRARY_PATH="$libraries" \
        XTABLES_LIBDIR="$libraries/xtables" DOCKER_SERVICE_PREFER_OFFLINE_IMAGE=1 \
        dockerd --data-root "$SITE_DIR/$1/docker" --cgroup-parent "/$CGROUP" --exec-opt native.cgroupdriver=cgroupfs \
        --host unix:///run/docker.sock --host "unix://$SITE_DIR/$1/docker.sock"
    wait_for 120 docker_on "$1" version
}

# create_swarm MANAGER...
create_swarm() {
    local name token
    each start_docker "$@"
    docker_on "$1" swarm init --advertise-addr eth0 >/dev/null
    token=$(docker_on "$1" swarm join-token --quiet manager)
    for name in "${@:2}"; do docker_on "$name" swarm join --token "$token" "$(address_of "$1")"; done
}

# deploy MANAGER FILE STACK
deploy() { docker_on "$1" stack deploy --resolve-image never --compose-file "$2" "$3"; }

# await_update MANAGER SERVICE completed|rollback_completed: deploying a service clears its last status.
await_update() { wait_for 300 prints "$3" docker_on "$1" service inspect --format '{{.UpdateStatus.State}}' "$2"; }

# proxy_container MACHINE: fails unless it is healthy.
proxy_container() { docker_on "$1" ps --quiet --filter name=_proxy --filter health=healthy | grep .; }

# await_proxies MACHINE...: waits until each one's proxy is healthy, and connected to the others.
await_proxies() {
    local name
    for name; do wait_for 180 prints $# count_ready_nodes "$name"; done
}

count_ready_nodes() {
    local container
    container=$(proxy_container "$1") && docker_on "$1" exec "$container" ferrovia cluster nodes | grep -c ' ready '
}

# Containers leave their cgroups behind.
down() {
    local file
    for file in "$SITE_DIR"/*/pid; do kill -KILL "$(<"$file")" || true; done
    wait_for 60 find /sys/fs/cgroup -ignore_readdir_race -maxdepth 3 -type d -path "*/$CGROUP*" -delete
}

## The floating IP

# start_keepalived MACHINE OTHER FILE: the machine whose name ends in 2 gets the lower priority.
start_keepalived() {
    on "$1" install -D -m 644 "$3" /etc/keepalived/keepalived.conf
    [[ $1 != *2 ]] || on "$1" sed -i 's/priority 100/priority 90/' /etc/keepalived/keepalived.conf
    on "$1" docs/keepalived/second-chance.sh "$FLOATING_IP" "$(address_of "$2")" eth0
    daemon "$1" keepalived keepalived --dont-fork --log-console --vrrp
}

await_floating_ip() { wait_for 60 prints "* $FLOATING_IP/*" on "$1" ip -brief address show eth0; }

# get HOSTNAME[/PATH] CURL_OPTION...: requests through the floating IP, and verifies the certificate.
get() {
    curl --silent --show-error --noproxy '*' --max-time 10 --cacert "$SITE_DIR/root.pem" \
        --connect-to "::${ADDRESS:-$FLOATING_IP}:" "${@:2}" "https://$1"
}

# self_signed SUBJECT_ALT_NAME FILE: writes FILE.pem and FILE.key.
self_signed() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=site -days 90 \
        -addext "subjectAltName=$1" -addext basicConstraints=CA:FALSE -out "$2.pem" -keyout "$2.key"
}
