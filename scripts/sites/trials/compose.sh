# The Compose example of docs/docker.md, on the machine `host`.
# shellcheck shell=bash
. "$(dirname "$0")/trial.sh"
. "$HERE/../docker.sh"
. "$HERE/../services.sh"

PROJECT=/srv/example

install_compose() {
    install_docker
    debian_package jq
    conda_packages compose docker-compose
}

# Gives the machine `docker compose` and the example's file.
prepare_project() {
    on host install "$TOOLS/docker/usr/bin/docker" /usr/local/bin
    on host install -D -t /usr/local/lib/docker/cli-plugins "$TOOLS/compose/bin/docker-compose"
    manual_block docker.md 'Docker, Compose and Swarm' | put compose.yml
    note "$(basename "$TOOLS"/compose/conda-meta/docker-compose-* | cut -d- -f1-3)"
}

# put FILE [OPTION...]: writes the input to a file of the project, with the options of `install`.
put() { on host install -D -m 644 "${@:2}" /dev/stdin "$PROJECT/$1"; }

# load_images ENGINE...: there is no registry, so the sites' application stands in for traefik/whoami.
load_images() {
    mkdir -p "$EXAMPLE"
    # shellcheck disable=SC2119
    release_image
    "$@" load <"$EXAMPLE/ferrovia_image_amd64.tar.gz"
    copy_program "$XTASK" "$SITE_DIR/whoami" xtask
    tar -cC "$SITE_DIR/whoami" . | "$@" import --change 'CMD ["/xtask", "sites", "app", "--port", "80"]' \
        --change 'EXPOSE 80' - docker.io/traefik/whoami
}

# For the trials on Docker.
start_project() {
    machine host 192.0.2.11
    start_docker host
    note "$(docker_on host version --format 'Docker {{.Server.Version}}')"
    prepare_project
    load_images docker_on host
}

compose() { docker_on host compose --project-directory $PROJECT "$@"; }

# visit NAME[/PATH] CURL_OPTION...: requests NAME.localhost from another machine, at $ADDRESS or the IPv4 address.
visit() {
    curl --silent --show-error --max-time 20 --connect-to "::${ADDRESS:-192.0.2.11}:" "${@:2}" \
        "${SCHEME:-http}://${1%%/*}.localhost${1#"${1%%/*}"}"
}

status_of() { visit "$1" --output /dev/null --write-out '%{http_code}' "${@:2}"; }

# api PATH JQ_FILTER
api() { visit "dashboard/api/$1" --fail --user admin:ferrovia | jq --raw-output "$2"; }

serves_example() {
    wait_for 120 prints 'version=1 *' on host curl --silent --max-time 20 http://whoami.localhost/
    prints 401 status_of dashboard/dashboard/
    prints 200 status_of dashboard/dashboard/ --user admin:ferrovia
}
