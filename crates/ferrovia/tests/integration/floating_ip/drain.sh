# Moves the address away and back while clients send requests. Takes the arguments of machines.sh.
. "$(dirname "$0")/machines.sh"

python3 "$(dirname "$0")/clients.py" ask > asked &
clients=$!
for order in drain undrain; do
    nsenter -t "$machine1" -n "$program" node $order --configFile=machine1/ferrovia.yml >&2
    case $order in
        drain) until_true has_address "$machine2" ;;
        undrain) until_true has_address "$machine1" ;;
    esac
done
kill -TERM $clients
wait $clients
cat asked
