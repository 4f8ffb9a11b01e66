# What a site gets from others: DNS, a CA, an image registry and a release. They survive a cold start.
# shellcheck shell=bash

export REGISTRY_USER=operator REGISTRY_PASSWORD=drill

## DNS and the CA

install_dns_and_ca() {
    debian_package named bind9
    debian_package haproxy
    debian_package pebble
}

# start_dns RECORD...: serves example.org with these records. $EXAMPLE/dns.key may update its TXT records. example.net
# accepts no update, and delegates a challenge to example.org.
start_dns() (
    local header=('$TTL 60' '@ SOA ns.example.org. admin.example.org. 1 60 60 600 1' '@ NS ns.example.org.')
    cd "$SITE_DIR"
    printf '%s\n' "${header[@]}" 'ns A 192.0.2.1' "$@" >org.zone
    printf '%s\n' "${header[@]}" '_acme-challenge.portal CNAME _acme-challenge.example.org.' >net.zone
    printf '%s\n' "${header[@]}" {ns.example.org,acme-v02.api.letsencrypt.org}' A 192.0.2.1' >root.zone
    cat >named.conf <<EOF
include "$EXAMPLE/dns.key";
controls {};
options { directory "$PWD"; listen-on { 192.0.2.1; }; dnssec-validation no; notify no; };
zone "example.org" { type primary; file "org.zone"; update-policy { grant acme zonesub TXT; }; };
zone "example.net" { type primary; file "net.zone"; };
# Only a recursive server follows a CNAME to another zone. With its own root, it never asks another server.
zone "." { type primary; file "root.zone"; };
EOF
    setsid --fork named -4 -g -n 1 -c named.conf &>named.log
    wait_for 60 getent hosts ns.example.org
)

# start_ca [DNS_SERVER]: runs Pebble at https://192.0.2.1:14000/dir, and saves its root as $SITE_DIR/root.pem.
start_ca() (
    cd "$SITE_DIR"
    echo '{"pebble": {"listenAddress": "192.0.2.1:14000", "managementListenAddress": "192.0.2.1:15000",
        "certificate": "services.pem", "privateKey": "services.pem.key", "httpPort": 80, "tlsPort": 443}}' >pebble.json
    PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 \
        setsid --fork pebble -config pebble.json -dnsserver "${1:-192.0.2.1}:53" &>pebble.log
    wait_for 120 curl -fsS --cacert services.pem --output root.pem https://192.0.2.1:15000/roots/0
)

# Runs Pebble under the URL of Let's Encrypt, and makes the images that are built afterwards trust it.
start_default_ca() (
    start_ca
    cd "$SITE_DIR"
    mount --bind services.pem /etc/ssl/certs/ca-certificates.crt
    cat >ca.cfg <<EOF
listen ca
    mode http
    bind 192.0.2.1:443 ssl crt services.pem
    http-request replace-path ^/directory /dir
    server pebble 192.0.2.1:14000 ssl verify none
EOF
    haproxy -D -q -n 100 -f ca.cfg
    wait_for 60 curl -fsSk https://192.0.2.1/directory
)

count_orders() { grep -c 'Issued certificate' "$SITE_DIR/pebble.log"; }

## Images

# Only unpacks the package, whose service would listen on the host.
install_registry() (
    [ ! -e "$TOOLS/registry/usr/bin/docker-registry" ] || return 0
    mkdir -p "$TOOLS"
    cd "$SITE_DIR"
    apt-get download -q docker-registry || { apt-get -q update && apt-get download -q docker-registry; }
    dpkg -x docker-registry_*.deb "$TOOLS/registry"
)

# Serves registry.example.org, behind a password.
start_registry() (
    cd "$SITE_DIR"
    ip address add $REGISTRY_ADDRESS/24 dev site
    echo 'operator:$2b$04$PE.DCQGL/POx7K.vhHF1I.sUgq8kMGTELXnmcrVAFddrVJNOHPL4G' >registry.users
    cat >registry.yml <<EOF
version: 0.1
storage: {filesystem: {rootdirectory: $PWD/registry}}
auth: {htpasswd: {realm: site, path: registry.users}}
http: {addr: "$REGISTRY_ADDRESS:443", tls: {certificate: services.pem, key: services.pem.key}}
EOF
    setsid --fork "$TOOLS/registry/usr/bin/docker-registry" serve registry.yml &>registry.log
    wait_for 60 curl -fsSk https://$REGISTRY_ADDRESS/
)

# release_image [drop-in]: puts the image into $EXAMPLE, under its name in a release. Each call gives it a new ID.
# To save time, it has no licenses or WAF rules, and is not compressed.
release_image() {
    local directory="$SITE_DIR/image"
    if [ ! -e "$directory" ]; then
        mkdir "$directory"
        strip -o "$SITE_DIR/ferrovia" "$FERROVIA"
        CORE_RULE_SET=none LICENSES=none BINARY="$SITE_DIR/ferrovia" scripts/image "$@" | tar -xC "$directory"
    fi
    sed -i "s/\"created\":\"[^\"]*/\"created\":\"$(date -u +%FT%TZ)/" "$directory/config.json"
    tar -cf "$EXAMPLE/ferrovia_${1:+$1_}image_amd64.tar.gz" -C "$directory" .
}

# Prints the ID of the latest release_image.
image_id() { echo "sha256:$(sha256sum <"$SITE_DIR/image/config.json" | cut -d' ' -f1)"; }
