#!/bin/sh
# Keeps connections open when a floating IP moves between two machines. Run it as root on both machines, once after
# every boot, as second-chance.service does:
#
#     second-chance.sh ADDRESS OTHER DEVICE
#
# ADDRESS is the floating IP, OTHER the other machine's own address, DEVICE the interface of both addresses.
#
# Both machines accept packets for ADDRESS, but only the keepalived master answers ARP for it. Packets of an unknown
# connection belong to the other machine and are forwarded to it; it replies to the client directly. If the other
# machine is silent for two seconds, forwarding stops and those connections are reset, so that clients reconnect.
# keepalived's advert_int must therefore be at most 1.
set -eu
[ $# = 3 ] || { sed -n '2,6s/^# \{0,1\}//p' "$0" >&2; exit 2; }
address=$1 other=$2 device=$3

sysctl -qw net.ipv4.conf.all.arp_ignore=1 net.ipv4.conf.all.arp_announce=2
sysctl -qw net.ipv4.conf.all.rp_filter=0 "net.ipv4.conf.$device.rp_filter=0"
ip address replace "$address/32" dev lo

# Add the table first so that the delete succeeds, which makes the script idempotent.
nft -f - <<RULES
add table ip second_chance
delete table ip second_chance
table ip second_chance {
    set alive {
        type iface_index
        flags dynamic,timeout
        timeout 2s
    }
    chain arriving {
        type filter hook prerouting priority mangle
        ip saddr $other update @alive { iif }
        # A VRRP backup sends nothing, so echo the master's advertisements as a heartbeat. dup decrements the TTL.
        ip protocol vrrp ip ttl 255 ip saddr $other dup to $other device $device
        ip protocol vrrp ip ttl 254 fib saddr type local update @alive { iif } drop
        ip daddr $address tcp flags & (syn | rst) == 0 ct state invalid iif @alive goto unknown
    }
    # A packet that neither machine knows returns once, and then reaches TCP. dup alone would loop forever.
    chain unknown {
        ip ttl > 3 ip ttl set 3
        ip ttl > 1 dup to $other device $device drop
    }
}
RULES
# Otherwise conntrack would adopt unknown connections from mid-stream packets.
sysctl -qw net.netfilter.nf_conntrack_tcp_loose=0
