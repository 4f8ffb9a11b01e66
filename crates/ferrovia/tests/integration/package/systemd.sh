# Installs the package $1 on a copy of this machine where systemd runs, and does with it what people do.
set -eu
mkdir machine
mount -t tmpfs tmpfs machine
mkdir machine/new machine/work machine/root
root=$PWD/machine/root
mount -t overlay overlay -o "lowerdir=/,upperdir=$PWD/machine/new,workdir=$PWD/machine/work" "$root"
# Hides the default dataDir, where concurrent tests create files that only root can read.
# Such a write can also make the first removal fail.
rm -rf "$root/var/lib/ferrovia" || rm -rf "$root/var/lib/ferrovia"
cp "$1" "$root/ferrovia.deb"
touch said "$root/said"
mount --bind said "$root/said"
mount -t proc proc "$root/proc"
mount -t sysfs -o ro sysfs "$root/sys"
mount -t cgroup2 cgroup2 "$root/sys/fs/cgroup"
for folder in run tmp dev; do mount -t tmpfs tmpfs "$root/$folder"; done
for device in null zero full random urandom; do
    touch "$root/dev/$device"
    mount --bind "/dev/$device" "$root/dev/$device"
done
mkdir "$root/dev/shm"
ln -s /proc/self/fd "$root/dev/fd"
ip link set lo up

# Nothing else of this machine starts there, and devices cannot be made in a container.
rm -f "$root"/etc/systemd/system/*.wants/*
mkdir -p "$root/etc/systemd/system/ferrovia.service.d"
printf '[Service]\nPrivateDevices=no\n' > "$root/etc/systemd/system/ferrovia.service.d/test.conf"
printf '[Unit]\nRequires=basic.target\nAfter=basic.target\n' > "$root/etc/systemd/system/test.target"
cat > "$root/try.sh" <<'END'
exec >> /said 2> /errors
until_true() { for _ in $(seq 300); do "$@" > /dev/null 2>&1 && return; sleep 0.1; done; }
web() { curl -s -m 100 -o /dev/null -w '%{http_code}' http://127.0.0.1/; }
main() { systemctl show -p MainPID --value ferrovia; }
until_true systemctl is-system-running
echo "systemd runs"
dpkg -i /ferrovia.deb > /printed
echo "installed: $(web)"
# The printed link creates an owner, who can write inside the service's sandbox.
editor() {
    curl -s -o /dev/null -w '%{http_code}' -b /cookies -c /cookies -H 'X-Ferrovia-Edit: 1' -H 'If-Match: *' \
        -H 'Content-Type: application/json' -d "$2" "http://127.0.0.1:8080/api/edit/$1"
}
key=$(sed -n 's/.*editor?first=//p' /printed)
echo "link: $(editor first '{"key": "'"$key"'", "name": "ann", "password": "correct horse"}')"
echo "edit: $(editor apply '{"changes": [{"path": ["http", "middlewares", "zip", "compress"], "value": {}}]}')"
echo 'http: {routers: {shop: {rul: x}}}' > /etc/ferrovia/dynamic/shop.yml
until_true sh -c "journalctl -u ferrovia -p err | grep 'did you mean'"
echo "errors: $(journalctl -u ferrovia -p err -o cat | cut -d' ' -f1 | sort -u)"
rm /etc/ferrovia/dynamic/shop.yml
first=$(main)
systemctl reload ferrovia
until_true sh -c "journalctl -u ferrovia | grep 'configuration reloaded'"
# A file with a mistake is refused, and the command says so.
sed -i.good 's/^entryPoints:/entryPoints: x/' /etc/ferrovia/ferrovia.yml
systemctl reload ferrovia || echo "refused: $(web)"
# Another port counts at once, though systemd holds the first one.
sed 's/":80"/":8001"/' /etc/ferrovia/ferrovia.yml.good > /etc/ferrovia/ferrovia.yml
systemctl reload ferrovia
echo "moved: $(curl -s -m 20 -o /dev/null -w '%{http_code}' http://127.0.0.1:8001/)"
ferrovia check | grep -o -e 'systemd listens on port 80' -e 'user ferrovia'
mv /etc/ferrovia/ferrovia.yml.good /etc/ferrovia/ferrovia.yml
systemctl reload ferrovia
dpkg -i /ferrovia.deb > /dev/null
until_true sh -c "journalctl -u ferrovia | grep 'serves now'"
[ "$(main)" = "$first" ] && echo "updated: $(web)"
# Only the running process will still have this rule.
mkdir /etc/ferrovia/rules
echo 'SecAction "id:1,phase:1,deny,status:401"' > /etc/ferrovia/rules/own.conf
cat > /etc/ferrovia/dynamic/shop.yml <<'SHOP'
http:
  routers: {shop: {rule: 'Path(`/`)', entryPoints: [web], service: noop@internal, middlewares: [waf]}}
  middlewares: {waf: {waf: {rules: /etc/ferrovia/rules, mode: block, directives: [Include own.conf]}}}
SHOP
has_rule() { [ "$(web)" = 401 ]; }
until_true has_rule
sed -i s/SecAction/SecActoin/ /etc/ferrovia/rules/own.conf
dpkg -i /ferrovia.deb > /printed 2>&1 && echo "kept: $(web)"
grep -o -e 'upgrade refused' -e 'shop@file' -e 'NOT running' /printed
ferrovia upgrade --force > /dev/null && echo forced
rm -r /etc/ferrovia/dynamic/shop.yml /etc/ferrovia/rules
kill -KILL "$first"
echo "crashed: $(web)"
# More failures than systemd allows by itself, with a client that waits.
sed -i.good 's/^entryPoints:/entryPoints: x/' /etc/ferrovia/ferrovia.yml
# For a moment after the crash there is no main process, and `kill 0` would end this script.
has_next() { next=$(main); [ "$next" != 0 ] && [ "$next" != "$first" ]; }
until_true has_next
kill -KILL "$next"
web > /late &
many() { [ "$(systemctl show -p NRestarts --value ferrovia)" -gt 8 ]; }
until_true many
mv /etc/ferrovia/ferrovia.yml.good /etc/ferrovia/ferrovia.yml
wait $!
echo "late: $(cat /late)"
dpkg --remove ferrovia > /dev/null
dpkg -i /ferrovia.deb > /dev/null
echo "back: $(web)"
dpkg --purge ferrovia > /dev/null
# Another web server keeps its port.
systemd-run --quiet --unit=other python3 -m http.server 80
until_true web
dpkg -i /ferrovia.deb > /dev/null
echo "beside another: $(systemctl is-enabled ferrovia.socket ferrovia.service | sort -u)"
systemctl stop other
systemctl enable --now ferrovia.socket ferrovia.service
echo "later: $(web)"
dpkg --purge ferrovia > /dev/null
echo "removed: $(systemctl is-active ferrovia.service)"
systemctl exit 0 || systemctl poweroff -f
END
cd "$root"
mkdir -p mnt/old
pivot_root . mnt/old
bash /try.sh &
umount -l /mnt/old
exec env -i container=docker PATH=/usr/sbin:/usr/bin:/sbin:/bin /lib/systemd/systemd --system --unit=test.target
