# Sets up two machines with keepalived and a floating IP, for the scripts that source it. $1: the program, $2: the
# directory with keepalived's example.
set -eu
program=$1 examples=$2
bridge=192.0.2.1
ip link set lo up
ip link add br0 type bridge mcast_snooping 0
ip link set br0 up
ip address add $bridge/24 dev br0
cat > routes.yml <<END
http:
  routers: {all: {rule: "PathPrefix(\`/\`)", service: app}}
  services: {app: {loadBalancer: {servers: [{url: "http://$bridge:9000"}]}}}
END
python3 "$(dirname "$0")/clients.py" serve $bridge &

until_true() {
    for _ in $(seq 300); do
        "$@" > /dev/null 2>&1 && return
        sleep 0.1
    done
    echo "never: $*"
    tail -n 5 machine*/*.log
    exit 1
}
has_own_network() { [ "$(readlink "/proc/$1/ns/net")" != "$(readlink /proc/self/ns/net)" ]; }
# Starts Ferrovia on machine $1, and waits until it serves.
start() {
    local machine=machine$1
    nsenter -t "${!machine}" -n "$program" --configFile="$machine/ferrovia.yml" >> "$machine/ferrovia.log" 2>&1 &
    eval "ferrovia$1=$!"
    until_true nsenter -t "${!machine}" -n "$program" healthcheck --condition=serving \
        --configFile="$machine/ferrovia.yml"
}
for number in 1 2; do
    mkdir -p machine$number/state
    unshare -n sleep infinity &
    eval "machine$number=$!"
    machine=$!
    until_true has_own_network $machine
    until_true ip link add port$number type veth peer name eth0 netns $machine
    ip link set port$number master br0 up
    cat > machine$number/ferrovia.yml <<END
entryPoints: {web: {address: ":80"}, traefik: {address: "127.0.0.1:8080"}}
ping: {}
dataDir: $PWD/machine$number/state
providers: {file: {filename: $PWD/routes.yml}}
END
    priority=$((110 - 10 * number))
    sed "s#/usr/local/bin/ferrovia#$program#; s#/etc/ferrovia#$PWD/machine$number#; s/priority .*/priority $priority/
        /enable_script_security/d" "$examples/keepalived.conf" > machine$number/keepalived.conf
    nsenter -t $machine -n sh -ec "ip link set lo up; ip link set eth0 up
        ip address add 192.0.2.1$number/24 dev eth0
        '$examples/second-chance.sh' 192.0.2.10 192.0.2.1$((3 - number)) eth0"
    start $number
    nsenter -t $machine -n keepalived --dont-fork --log-console --use-file="$PWD/machine$number/keepalived.conf" \
        --pid="$PWD/machine$number/pid" --vrrp_pid="$PWD/machine$number/vrrp" > machine$number/keepalived.log 2>&1 &
done
# shellcheck disable=SC2154
has_address() { nsenter -t "$1" -n ip -o address show eth0 | grep -q 192.0.2.10/; }
# Succeeds if keepalived on machine $1 has seen the state $2 last.
has_seen() {
    local results
    results=$(for check in ready serving; do
        grep -o "VRRP_Script($check) .*" "machine$1/keepalived.log" | tail -n 1 | grep -c succeeded
    done | xargs)
    case $2 in
        ready) [ "$results" = "1 1" ] ;;
        drained) [ "$results" = "0 1" ] ;;
        dead | frozen) [ "$results" = "0 0" ] ;;
    esac
}
until_true has_seen 1 ready
until_true has_seen 2 ready
until_true has_address "$machine1"
until_true curl -s -m 1 http://192.0.2.10/
