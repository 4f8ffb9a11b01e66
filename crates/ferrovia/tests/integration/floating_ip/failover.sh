# Drains, freezes and kills nodes, and prints where the address goes. Takes the arguments of machines.sh.
. "$(dirname "$0")/machines.sh"

is_only_on() {
    local holder=machine$1 other=machine$((3 - $1))
    has_address "${!holder}" && ! has_address "${!other}"
}
# Waits until keepalived has seen the states $1 and $2 of the two nodes, and machine $3 holds the address.
expect() {
    until_true has_seen 1 "$1"
    until_true has_seen 2 "$2"
    until_true is_only_on "$3"
    echo "$1, $2: machine $3"
}

"$program" cluster drain --configFile=machine2/ferrovia.yml >&2
expect ready drained 1

kill -STOP "$ferrovia1"
expect frozen drained 2
until_true curl -fs -m 1 http://192.0.2.10/

kill -KILL "$ferrovia2"
expect frozen dead 1

kill -KILL "$ferrovia1"
start 2
expect dead drained 2
until_true curl -fs -m 1 http://192.0.2.10/

start 1
expect ready drained 1
