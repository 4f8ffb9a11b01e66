# Moves the address away and back while clients send requests. Takes the arguments of machines.sh.
. "$(dirname "$0")/machines.sh"

has_sent() { [ "$(wc -l < sent)" -ge "$1" ]; }

# The address may move faster than a busy machine starts the clients, so each phase waits for its requests.
await_requests() { until_true has_sent $(($(wc -l < sent) + 40)); }

touch sent
python3 "$(dirname "$0")/clients.py" ask > asked &
clients=$!
await_requests
for order in drain undrain; do
    nsenter -t "$machine1" -n "$program" node $order --configFile=machine1/ferrovia.yml >&2
    case $order in
        drain) until_true has_address "$machine2" ;;
        undrain) until_true has_address "$machine1" ;;
    esac
    await_requests
done
kill -TERM $clients
wait $clients
cat asked
