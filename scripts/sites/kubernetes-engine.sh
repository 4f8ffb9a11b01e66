# A Kubernetes cluster: the machine `control` runs the control plane and CoreDNS, and each node runs containerd, the
# kubelet and kube-proxy. Node N has the address 192.0.2.1N and the pods 10.244.N.0/24.
# shellcheck shell=bash
NODES=(node1 node2 node3)
CONTROL=192.0.2.10
PKI="$SITE_DIR/pki"
export PATH="$TOOLS/kubernetes/bin:$TOOLS/docker/usr/bin:$PATH" KUBECONFIG="$SITE_DIR/kubeconfig"
export KUBECACHEDIR="$SITE_DIR/cache" HELM_CACHE_HOME="$SITE_DIR/cache"

install_kubernetes() {
    debian_package /usr/lib/cni/ptp containernetworking-plugins
    debian_package etcd etcd-server
    debian_package nft nftables
    debian_package openssl
    scripts/docker "$TOOLS/docker"
    conda_packages kubernetes kubernetes-{server,node,client}=1.34 kubernetes-helm=4 coredns
}

## Control plane

# Issues one certificate for all servers on `control`, which is also the administrator's.
create_credentials() {
    local request=(openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes)
    mkdir "$PKI"
    "${request[@]}" -subj /CN=site -keyout "$PKI/ca.key" -out "$PKI/ca.crt"
    "${request[@]}" -subj /O=system:masters/CN=admin -CA "$PKI/ca.crt" -CAkey "$PKI/ca.key" \
        -addext basicConstraints=CA:FALSE -addext "subjectAltName=IP:$CONTROL,IP:10.96.0.1" \
        -keyout "$PKI/control.key" -out "$PKI/control.crt"
    install -m 600 /dev/stdin "$KUBECONFIG" <<EOF
apiVersion: v1
kind: Config
current-context: site
contexts: [{name: site, context: {cluster: site, user: admin}}]
clusters: [{name: site, cluster: {server: "https://$CONTROL:6443", certificate-authority: $PKI/ca.crt}}]
users: [{name: admin, user: {client-certificate: $PKI/control.crt, client-key: $PKI/control.key}}]
EOF
}

start_api_server() {
    create_credentials
    mount --mkdir -t tmpfs tmpfs "$SITE_DIR/etcd"
    machine control $CONTROL
    boot_api_server
}

# Starts the control plane again after a power loss.
boot_control() {
    boot_api_server
    start_controllers
}

boot_api_server() {
    local node
    for node in "${NODES[@]}"; do on control ip route add "10.244.${node#node}.0/24" via "192.0.2.1${node#node}"; done
    daemon control etcd etcd --data-dir "$SITE_DIR/etcd"
    daemon control api kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $CONTROL \
        --tls-cert-file "$PKI/control.crt" --tls-private-key-file "$PKI/control.key" --client-ca-file "$PKI/ca.crt" \
        --kubelet-client-certificate "$PKI/control.crt" --kubelet-client-key "$PKI/control.key" \
        --kubelet-preferred-address-types InternalIP --authorization-mode RBAC --service-cluster-ip-range 10.96.0.0/16 \
        --service-account-issuer https://kubernetes.default.svc --service-account-key-file "$PKI/control.crt" \
        --service-account-signing-key-file "$PKI/control.key"
}

# All names below example.org resolve to the load balancer.
start_controllers() {
    local common=(--kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0)
    wait_for 300 kubectl get --raw /readyz
    daemon control controllers kube-controller-manager "${common[@]}" --root-ca-file "$PKI/ca.crt" \
        --flex-volume-plugin-dir /run/volume-plugins
    daemon control scheduler kube-scheduler "${common[@]}"
    cat >"$SITE_DIR/Corefile" <<EOF
cluster.local {
    kubernetes {
        kubeconfig $KUBECONFIG site
    }
}
example.org {
    template IN A {
        answer "{{ .Name }} 60 IN A 192.0.2.1"
    }
    template IN ANY
}
EOF
    daemon control dns coredns -conf "$SITE_DIR/Corefile"
}

## Images

# add_image DIRECTORY TAG ENTRYPOINT...: adds the files in $SITE_DIR/images/DIRECTORY as an image for all nodes.
add_image() (
    local config="${2//[\/:]/-}.json"
    cd "$SITE_DIR/images"
    [ -e "$1.tar" ] || { tar -cf "$1.tar" -C "$1" . && rm -r "$1"; }
    printf '%s\n' "${@:3}" | jq -Rn --arg architecture "$(dpkg --print-architecture)" \
        --arg layer "sha256:$(openssl sha256 -r "$1.tar" | cut -d' ' -f1)" '{$architecture, os: "linux",
            config: {Entrypoint: [inputs]}, rootfs: {type: "layers", diff_ids: [$layer]}}' >"$config"
    echo "{\"Config\": \"$config\", \"RepoTags\": [\"$2\"], \"Layers\": [\"$1.tar\"]}" >>entries
    jq -s . entries >manifest.json
)

## Nodes

create_nodes() {
    local node
    copy_program /bin/sleep "$SITE_DIR/images/pause" sleep
    add_image pause registry.example.org/pause:1 /sleep infinity
    list_cgroups >"$SITE_DIR/cgroups"
    for node in "${NODES[@]}"; do
        machine "$node" "192.0.2.1${node#node}"
        configure_node "$node"
        ip route add "10.244.${node#node}.0/24" via "$(address_of "$node")"
        boot_node "$node"
    done
    for node in "${NODES[@]}"; do wait_for 300 is_node_ready "$node"; done
    rm -r "$SITE_DIR/images"
}

is_node_ready() { kubectl wait --for condition=Ready --timeout 60s "node/$1"; }

boot_node() { daemon "$1" boot "$0" enter_cgroups "$1"; }

configure_node() {
    local directory="$SITE_DIR/$1"
    cat >"$directory/containerd.toml" <<EOF
version = 2
root = "$directory/containerd"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "registry.example.org/pause:1"
restrict_oom_score_adj = true
disable_apparmor = true
cni = {bin_dir = "/usr/lib/cni", conf_dir = "$directory/cni"}
EOF
    install -D /dev/stdin "$directory/cni/pods.conf" <<EOF
{"cniVersion": "0.4.0", "name": "pods", "type": "ptp",
 "ipam": {"type": "host-local", "subnet": "10.244.${1#node}.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}
EOF
    cat >"$directory/kubelet.yaml" <<EOF
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {x509: {clientCAFile: $PKI/ca.crt}}
clusterDNS: [$CONTROL]
clusterDomain: cluster.local
volumePluginDir: /run/volume-plugins
makeIPTablesUtilChains: false
protectKernelDefaults: true
# The host's swap and disk are not the node's business.
failSwapOn: false
evictionHard: {memory.available: 1Mi}
imageGCHighThresholdPercent: 100
EOF
}

# Prints a cgroup for this site in each hierarchy. In version 2, only the root may have both processes and children.
list_cgroups() {
    local controllers path name="site-${SITE_DIR##*/}"
    [ ! -e /sys/fs/cgroup/cgroup.controllers ] || { echo "unified /sys/fs/cgroup/$name"; return; }
    while IFS=: read -r _ controllers path; do
        [ -z "$controllers" ] || echo "$controllers /sys/fs/cgroup/${controllers#name=}${path%/}/$name"
    done </proc/self/cgroup
}

# Gives a node its own cgroup namespace, because a kubelet kills the pods of other kubelets that it can see.
enter_cgroups() {
    local controllers path setting
    while read -r controllers path; do
        mkdir -p "$path-$1"
        if [ "$controllers" = cpuset ]; then
            for setting in cpus mems; do cat "${path%/*}/cpuset.$setting" >"$path-$1/cpuset.$setting"; done
        fi
        echo $$ >"$path-$1/cgroup.procs"
    done <"$SITE_DIR/cgroups"
    exec unshare --cgroup "$0" run_node "$1"
}

mount_cgroups() {
    local controllers
    umount --recursive /sys/fs/cgroup
    mount -t tmpfs tmpfs /sys/fs/cgroup
    while read -r controllers _; do
        if [ "$controllers" = unified ]; then
            mount -t cgroup2 cgroup2 /sys/fs/cgroup
            mkdir -p /sys/fs/cgroup/daemons
            echo $$ >/sys/fs/cgroup/daemons/cgroup.procs
        else
            mount --mkdir -t cgroup -o "$controllers" cgroup "/sys/fs/cgroup/${controllers#name=}"
        fi
    done <"$SITE_DIR/cgroups"
}

remove_cgroups() {
    local path node
    [ -e "$SITE_DIR/cgroups" ] || return 0
    for node in "${NODES[@]}"; do
        if ip link show "to-$node"; then power_off "$node"; fi
        while read -r _ path; do
            [ ! -e "$path-$node" ] || wait_for 30 find "$path-$node" -depth -type d -delete
        done <"$SITE_DIR/cgroups"
    done
}

run_node() {
    local directory="$SITE_DIR/$1" setting node
    mount_cgroups
    # The kubelet insists on these settings, which belong to the host. It gets files in their place.
    for setting in vm/{overcommit_memory=1,panic_on_oom=0} kernel/{panic=10,panic_on_oops=1} \
        kernel/keys/{root_maxkeys=1000000,root_maxbytes=25000000}; do
        install -D /dev/stdin "/run/sysctl/${setting%=*}" <<<"${setting#*=}"
        mount --bind "/run/sysctl/${setting%=*}" "/proc/sys/${setting%=*}"
    done
    mount --make-rshared /
    echo 1 >/proc/sys/net/ipv4/ip_forward
    for node in "${NODES[@]}"; do
        [ "$node" = "$1" ] || ip route add "10.244.${node#node}.0/24" via "192.0.2.1${node#node}"
    done

    containerd --config "$directory/containerd.toml" &>>"$directory/containerd.log" &
    wait_for 120 ctr version
    [ ! -e "$SITE_DIR/images" ] || tar -c -C "$SITE_DIR/images" . | ctr --namespace k8s.io images import -
    kubelet --config "$directory/kubelet.yaml" --kubeconfig "$KUBECONFIG" --root-dir "$directory/kubelet" \
        --node-ip "$(address_of "$1")" --oom-score-adj 0 &>>"$directory/kubelet.log" &
    wait_for 300 kubectl get node "$1"
    exec kube-proxy --kubeconfig "$KUBECONFIG" --proxy-mode nftables --cluster-cidr 10.244.0.0/16 \
        --conntrack-max-per-core 0 --oom-score-adj 0 &>>"$directory/kube-proxy.log"
}
