# Starts the two nodes of examples/company ($1) with the program $2, each in a network and with folders of its own, and says
# what a load balancer and a client see of them.
set -eu
# What this writes outside the test's folder stays in its namespaces.
for folder in /run /etc /var/lib; do
    layer=$PWD/layers$folder
    mkdir -p "$layer"
    mount -t tmpfs tmpfs "$layer"
    mkdir "$layer/new" "$layer/work"
    mount -t overlay overlay -o "lowerdir=$folder,upperdir=$layer/new,workdir=$layer/work" "$folder"
done
mkdir -p /run/netns /etc/ferrovia /var/lib/ferrovia
printf '%s\n' "127.0.0.1 localhost" "10.1.0.1 edge1" "10.1.0.2 edge2" >/etc/hosts
cp -r "$1"/. /etc/ferrovia
openssl rand -hex 32 >/etc/ferrovia/secret

ip netns add edge1
ip netns add edge2
ip link add to2 netns edge1 type veth peer name to1 netns edge2
for number in 1 2; do
    ip -n "edge$number" link set lo up
    ip -n "edge$number" addr add "10.1.0.$number/24" dev "to$((3 - number))"
    ip -n "edge$number" link set "to$((3 - number))" up
    # The servers, for want of a network with others.
    for server in 10.0.0.5 10.0.0.6; do ip -n "edge$number" addr add "$server/32" dev lo; done
    ip netns exec "edge$number" python3 -c '
import http.server
class Shop(http.server.BaseHTTPRequestHandler):
    def do_GET(self): self.send_response(200); self.end_headers(); self.wfile.write(b"shop")
http.server.ThreadingHTTPServer(("0.0.0.0", 3000), Shop).serve_forever()' 2>/dev/null &
done

on() { # a command on a node, which has its own name and data
    local node=$1
    shift
    mkdir -p "data/$node"
    ip netns exec "$node" unshare --uts --mount bash -c '
        hostname "$0"; mount --bind "$1" /var/lib/ferrovia; shift; exec "$@"' "$node" "$PWD/data/$node" "$@"
}
until_true() { for _ in $(seq 300); do "$@" >/dev/null 2>&1 && return; sleep 0.1; done; echo "never: $*" >&2; }
ping() { on edge1 curl -s -m 5 "http://$1:8080/ping"; }
ask() { on edge1 curl -sk -m 5 --connect-to "::$1:443" https://shop.example.org/; }
both() { [ "$(on edge1 "$program" nodes | grep -c '^edge[12] .*ready')" = 2 ]; }

program=$2
for node in edge1 edge2; do
    on "$node" "$program" --configFile=/etc/ferrovia/ferrovia.yml >"$node.log" 2>&1 &
done
served() { [ "$(ask edge1)$(ask edge2)" = shopshop ]; }
until_true both
until_true served
echo "nodes: $(on edge1 "$program" nodes | grep -o '^edge[12]' | paste -sd' ')"
echo "clients get: $(ask edge1) $(ask edge2)"
on edge2 "$program" node drain >/dev/null
until_true sh -c "! ip netns exec edge1 curl -sf http://10.1.0.2:8080/ping"
echo "drained: $(ping edge1) $(ask edge2)"
