# Docker and Swarm, for the sites that use them. Source lib.sh first.
# shellcheck shell=bash

unset "${!DOCKER_@}"
export PATH="$TOOLS/docker/usr/bin:$PATH" DOCKER_CONFIG="$SITE_DIR/docker-client"

install_docker() {
    debian_package curl
    debian_package openssl
    scripts/docker "$TOOLS/docker"
}

# docker_on MACHINE ARGUMENT...
docker_on() { on "$1" docker "${@:2}"; }

boot_docker() {
    local root="$TOOLS/docker" libraries
    libraries="$root/usr/lib/$(uname -m)-linux-gnu"
    on "$1" ln -sf "$root/usr/sbin/xtables-nft-multi" /usr/local/sbin/iptables
    on "$1" rm -rf /etc/docker/daemon.json
    daemon "$1" dockerd env PATH="/usr/local/sbin:$root/usr/sbin:$PATH" LD_LIBRARY_PATH="$libraries" \
        XTABLES_LIBDIR="$libraries/xtables" \
        dockerd --data-root "$SITE_DIR/$1/docker" --cgroup-parent "/$CGROUP" --exec-opt native.cgroupdriver=cgroupfs
}

start_docker() {
    boot_docker "$1"
    wait_for 120 docker_on "$1" version
}

## Swarm

# create_swarm MANAGER...
create_swarm() {
    local name token
    each start_docker "$@"
    docker_on "$1" swarm init --advertise-addr eth0 >/dev/null
    token=$(docker_on "$1" swarm join-token --quiet manager)
    for name in "${@:2}"; do docker_on "$name" swarm join --token "$token" "$(address_of "$1")"; done
}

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

proxy_image() { docker_on "$1" inspect --format '{{.Image}}' "$(proxy_container "$1")"; }

# check_proxy_images ID MACHINE...
check_proxy_images() {
    local name
    for name in "${@:2}"; do prints "$1" proxy_image "$name"; done
}
