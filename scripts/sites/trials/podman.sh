# What the trials of Podman share. A script sets ACCOUNT, the user who runs Podman, and defines `start_example`.
# shellcheck shell=bash
. "$(dirname "$0")/compose.sh"
. "$HERE/server.sh"

install_engines() {
    install_compose
    download_packages podman crun netavark aardvark-dns iptables uidmap slirp4netns
}

up() {
    start_server
    on host nsenter --target 1 --mount bash -eux <<'END'
mkdir /dev/net
mknod -m 666 /dev/net/tun c 10 200
# Overlays do not nest.
mount --mkdir -t tmpfs tmpfs /var/lib/containers
# A user namespace may mount these only if the machine has a complete view of them.
mount --mkdir -t proc proc /run/complete/proc
mount --mkdir -t sysfs -o ro sysfs /run/complete/sys
# The machine's cgroup may have no controllers.
printf '%s\n' '[containers]' 'pids_limit = 0' >/etc/containers/containers.conf
END
    if [ "$ACCOUNT" = root ]; then use_runc; fi
    prepare_project
    # Like a terminal that stays open.
    log_in "$ACCOUNT" 'exec sleep infinity' &>/dev/null &
    load_images podman
    start_example
    note "$(podman info --format 'Podman {{.Version.Version}} with {{.Host.OCIRuntime.Name}} and {{.Host.NetworkBackend}}')"
}

# As root, crun needs CAP_SYS_RESOURCE, which a build machine may lack.
use_runc() {
    on host install "$TOOLS/docker/usr/bin/runc" /usr/local/bin
    printf '%s\n' '[engine]' 'runtime = "runc"' | on host tee -a /etc/containers/containers.conf
}

type_in() { log_in "$ACCOUNT" "cd $PROJECT; $1"; }

podman() { type_in "podman ${*@Q}"; }

# mount_socket PATH
mount_socket() { on host sed -i "s|- /var/run/docker.sock:|- $1:|" $PROJECT/compose.yml; }

ferrovia() { podman exec example-ferrovia-1 ferrovia "$@"; }

## Applications. Each is named after what happens to it.

OUTAGES=(crash looping-crash unhealthy)
RETIREMENTS=(stop clean-stop removal)

set_mode() { put "modes/$1" <<<"$2"; }

# deploy NAME [OPTION...]: without a port label. A stopped instance exits with 143, so its code looks like a crash.
deploy() {
    podman run --detach --name "$1" --network example_default --volume $PROJECT/modes:/modes --env "MODE_FILE=/modes/$1" \
        --env STOP_CODE=143 --label traefik.enable=true --label "traefik.http.routers.$1.rule=Host(\`$1.localhost\`)" "${@:2}" app
}

routes_by_labels() {
    local name
    install -D "$TOOLS/docker/bin/busybox" "$SITE_DIR/app/bin/busybox"
    for name in cat sh sleep wget; do ln -s busybox "$SITE_DIR/app/bin/$name"; done
    cp -r "$HERE/../outages/app" "$SITE_DIR/app"
    tar -cC "$SITE_DIR/app" . | podman import --change 'CMD ["/app/run"]' --change 'EXPOSE 8000' - app
    for name in "${OUTAGES[@]}" "${RETIREMENTS[@]}"; do set_mode "$name" working; done
    deploy crash --label traefik.http.middlewares.tag.headers.customResponseHeaders.X-Tag=yes \
        --label traefik.http.routers.crash.middlewares=tag
    deploy looping-crash --restart always
    deploy stop
    deploy clean-stop --env STOP_CODE=0
    deploy removal
    for name in crash looping-crash "${RETIREMENTS[@]}"; do wait_for 60 prints 200 status_of "$name"; done
    prints '*X-Tag: yes*' visit crash --include
}

waits_for_health() {
    set_mode unhealthy unhealthy
    deploy unhealthy --health-cmd 'wget -qO- 127.0.0.1:8000/?health' --health-{interval=3s,timeout=3s,retries=2,start-period=20s}
    wait_for 60 prints '*unhealthy*health*' log_in "$ACCOUNT" 'podman logs example-ferrovia-1 2>&1'
    prints 404 status_of unhealthy
    set_mode unhealthy working
    wait_for 60 prints 200 status_of unhealthy
    wait_for 60 prints healthy podman inspect --format '{{.State.Health.Status}}' example-ferrovia-1
    ferrovia status --strict
}

alert_of() { api notifications ".open[] | select(.subject == \"$1.localhost\") | .severity"; }

# The retirements come first, so their alerts would be open before the others.
withdraws_routers() {
    local name
    podman stop stop clean-stop
    podman rm --force removal
    for name in "${OUTAGES[@]}"; do set_mode "$name" "$name"; done
    for name in "${RETIREMENTS[@]}" crash unhealthy; do wait_for 60 prints 404 status_of "$name"; done
}

reports_outages() {
    local name
    for name in "${OUTAGES[@]}"; do wait_for 120 prints error alert_of "$name"; done
    prints '*exited with code 1.*' api sites/crash.localhost .status.cause
    prints '*is unhealthy*' api sites/unhealthy.localhost .status.cause
    prints '*crash.localhost  *error*' ferrovia status
}

is_retired() {
    prints 404 status_of "dashboard/api/sites/$1.localhost" --user admin:ferrovia
    prints '' alert_of "$1"
}

reports_recoveries() {
    local name
    podman rm stop
    for name in "${OUTAGES[@]}"; do set_mode "$name" working; done
    podman start crash looping-crash
    for name in "${OUTAGES[@]}"; do wait_for 60 prints 200 status_of "$name"; done
    wait_for 180 prints 0 api notifications '.open | length'
    ferrovia status --strict
}

check_applications() {
    check "the example serves whoami and the dashboard" serves_example
    check "labels give routers and middlewares, and the image gives the port" routes_by_labels
    check "a container gets requests once it is healthy" waits_for_health
    check "a stopped, crashed or unhealthy container loses its routers" withdraws_routers
    check "a crash, a restart loop and bad health raise alerts" reports_outages
    check "a stop raises no alert" is_retired stop
    check "a stop with exit code 0 raises no alert" is_retired clean-stop
    check "a removal raises no alert" is_retired removal
    check "the alerts end after the repair" reports_recoveries
}
