# Shared by the trials of docs/applications.md. The proxy runs on the machine `edge`, the application on `app`.
#
# A script sets NAME and PORT, which replace those of the manual's example. EDIT is an optional sed script for it.
# shellcheck shell=bash source-path=SCRIPTDIR
. "$(dirname "$0")/trial.sh"

export CLIENT=192.0.2.1 EDGE=192.0.2.11 APP=192.0.2.21
export HOST=${NAME:?}.example.org URL=https://$NAME.example.org
export PAYLOAD="$SITE_DIR/payload" PAYLOAD_BYTES=100000000
CERTIFICATE="$SITE_DIR/example.pem"
[ "${1:-}" = install_engines ] || export {SSL_CERT_FILE,CURL_CA_BUNDLE,GIT_SSL_CAINFO}="$CERTIFICATE"

## Installation

install_clients() {
    debian_package curl
    debian_package jq
    debian_package openssl
}

# npm_packages DIRECTORY PACKAGE...: installs into $TOOLS/DIRECTORY/node_modules.
npm_packages() {
    [ ! -e "$TOOLS/$1/complete" ] || return 0
    command -v npm >/dev/null || fail "missing: npm, which installs ${*:2}"
    npm install --prefix "$TOOLS/$1" --ignore-scripts --no-audit --no-fund "${@:2}"
    touch "$TOOLS/$1/complete"
}

# npm_version DIRECTORY PACKAGE
npm_version() { jq -r .version "$TOOLS/$1/node_modules/$2/package.json"; }

## The proxy

# Starts both machines and the proxy. It uses only options that Traefik has too, so `--ferrovia` can name that.
start_site() {
    head -c $PAYLOAD_BYTES /dev/urandom >"$PAYLOAD"
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=example.org \
        -addext 'subjectAltName=DNS:*.example.org' -out "$CERTIFICATE" -keyout "$CERTIFICATE.key"
    printf '%s\n' '127.0.0.1 localhost' "$EDGE "{"$NAME",wiki}.example.org >"$SITE_DIR/hosts"
    machine edge $EDGE
    machine app $APP
    mount --bind "$SITE_DIR/hosts" /etc/hosts
    know_site edge
    mkdir "$SITE_DIR/dynamic"
    echo "tls: {certificates: [{certFile: $CERTIFICATE, keyFile: $CERTIFICATE.key}]}" >"$SITE_DIR/dynamic/tls.yml"
    daemon edge proxy "$FERROVIA" --entryPoints.websecure.address=:443 --providers.file.directory="$SITE_DIR/dynamic" \
        --log.level=INFO --accessLog.format=json --accessLog.filePath="$SITE_DIR/edge/access.log"
    route
}

# know_site MACHINE: gives it the site's names and certificate.
know_site() {
    on "$1" cp "$SITE_DIR/hosts" /etc/hosts
    on "$1" cp "$CERTIFICATE" /etc/ssl/certs/ca-certificates.crt
}

# Replaces the dynamic file with standard input, and returns when the proxy has applied it. An extra router shows that.
configure() {
    local mark=/revision-$SRANDOM file="$SITE_DIR/next.yml"
    cat >"$file"
    sed -i "/^  routers:/a\\    revision: {rule: Path(\`$mark\`), priority: 1000, service: noop@internal, tls: {}}" "$file"
    mv "$file" "$SITE_DIR/dynamic/site.yml"
    wait_for 60 prints 418 status "$URL$mark"
}

# route [MIDDLEWARE] [SED_SCRIPT]: applies the manual's example, with the middleware `compress` or `tag`.
route() {
    {
        manual_block applications.md 'Applications behind Ferrovia' |
            sed -e "s/home/$NAME/g; s/10.0.0.5:8123/$APP:$PORT/" -e "${1:+s/tls: {\}/&, middlewares: [$1]/}" \
                -e "${EDIT:-}" -e "${2:-}"
        case ${1:-} in
            compress) echo '  middlewares: {compress: {compress: {}}}' ;;
            tag) echo '  middlewares: {tag: {headers: {customResponseHeaders: {X-Tag: new}}}}' ;;
        esac
    } | configure
}

## Rounds

# in_rounds TITLE FUNCTION: checks it with the manual's configuration, with `compress`, and across a reload.
in_rounds() {
    route
    ROUND="plain" check "$@"
    route compress
    ROUND="compress" check "$1, with compress" "${@:2}"
    route
    ROUND="reload" check "$1, across a reload" "${@:2}"
    route
}

# Marks the middle of a live connection. In the last round, it changes both the router and the service.
midway() {
    [ "$ROUND" = reload ] || return 0
    route tag 's/loadBalancer: {/&responseForwarding: {flushInterval: 50ms}, /'
    prints new curl -sS -o /dev/null -w '%header{x-tag}' "$URL"
}

# upload COMMAND...: runs a client that sends $PAYLOAD. In the last round, a slow link makes it outlast the reload.
upload() {
    [ "$ROUND" = reload ] || { "$@"; return; }
    tc qdisc add dev to-edge root tbf rate 16mbit burst 64k latency 50ms
    "$@" &
    local client=$! sent
    wait_for 300 has_sent 3000000
    midway
    sent=$(sent_bytes)
    tc qdisc delete dev to-edge root
    wait $client
    ((sent < PAYLOAD_BYTES)) || fail "the upload ended before the reload"
    # A client that retries would hide a broken request.
    (($(failed_requests) == 0)) || fail "the access log has failed uploads"
}

sent_bytes() { tc -s -j qdisc show dev to-edge | jq '.[0].bytes'; }
has_sent() { (($(sent_bytes) > $1)); }
failed_requests() {
    jq -s 'map(select((.RequestMethod | test("^P")) and .DownstreamStatus >= 499)) | length' "$SITE_DIR/edge/access.log"
}

## Clients

# status CURL_ARGUMENT...
status() { curl -sS -m 60 -o /dev/null -w '%{http_code}' "$@"; }

# session CURL_ARGUMENT...: follows redirects and keeps cookies, like a browser.
session() {
    curl -fsSL -m 300 --compressed -H 'Accept: text/html' -b "$SITE_DIR/cookies" -c "$SITE_DIR/cookies" "$@"
}
forget_cookies() { rm -f "$SITE_DIR/cookies"; }

# background PROGRAM...: runs a client until the check ends. `shows` and `count` read its output.
background() {
    "$@" &>"$SITE_DIR/client.log" &
    # shellcheck disable=SC2064
    trap "kill $! || true; cat '$SITE_DIR/client.log'" EXIT
}
shows() { wait_for 120 grep -q -- "$1" "$SITE_DIR/client.log"; }
count() { grep -c -- "$1" "$SITE_DIR/client.log"; }

# browse URL: opens it in a new Chromium, whose output is the page's console.
browse() {
    background chromium --headless --no-sandbox --disable-gpu --disable-background-networking --remote-debugging-port=0 \
        --ignore-certificate-errors --enable-logging=stderr --user-data-dir="$(mktemp -d -p "$SITE_DIR")" "$1"
}
