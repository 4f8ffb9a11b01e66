#!/usr/bin/env bash
# Runs the example for Nomad in a network of its own: $1 is its folder, $2 the program, $3 Consul.
# Nomad and carp are played.
set -euo pipefail
ip link set lo up
mkdir local
sed "s|/sbin/ifconfig|$PWD/ifconfig|; s|/etc/ferrovia|$PWD|; s|/var/run|$PWD|g" "$1/ferrovia.yml" >local/ferrovia.yml
cp -r "$1/dynamic" local/
printf '#!/bin/sh\necho "$*" >>%s/told\n' "$PWD" >ifconfig
chmod +x ifconfig
echo secret >gandi-token
: >told

# Waits until a command says something.
until_is() {
    for _ in $(seq 300); do
        [ "$("$@" 2>/dev/null)" != "" ] && return
        sleep 0.1
    done
    echo "this did not come: $*"
}
ping() { curl -sf http://127.0.0.1:8080/ping; }
told() { sed -n "$1p" told; }

start() { GANDIV5_PERSONAL_ACCESS_TOKEN_FILE=$PWD/gandi-token exec "$1" --configFile=local/ferrovia.yml >>log 2>&1; }
start "$2" &
edge=$!
until_is curl -s http://127.0.0.1:8080/ping
echo "without Consul: $(curl -s http://127.0.0.1:8080/ping), $(grep -c hooks.onReady log) hooks"
"$3" agent -dev -bind=127.0.0.1 >consul.log 2>&1 &
until_is ping
until_is grep hooks.onReady log
kill -INT "$edge"
# The first start has no demotion to take back.
until_is told 1
echo "it leaves: $(told 1); clients get $(curl -s -o /dev/null -w '%{http_code}' http://127.0.0.1/)"
wait "$edge" && echo "it has ended"
start "$2" &
until_is told 2
echo "it is back: $(told 2)"
