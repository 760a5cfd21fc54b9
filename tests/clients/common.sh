# Shared by the scripts that run clients. It enters a temporary directory. On exit it removes that
# directory and stops the processes listed in `started`.
: "${cartwheel:?must be the path of the binary}"
scratch=$(mktemp -d)
started=()
finish() {
    for process in "${started[@]}"; do
        if kill "$process" 2>/dev/null; then wait "$process" || true; fi
    done
    rm -rf "$scratch"
}
trap finish EXIT
cd "$scratch" || exit

# Reports that a client cannot be installed.
skip() { echo "skipped: $1 cannot be installed: $(tail -n 1 install.log 2>/dev/null)"; }

from_npm() {
    npm install --prefix "$scratch/npm" --silent --no-audit --no-fund "$@" >install.log 2>&1
}

# Repeats a command until it succeeds, for at most a minute.
eventually() {
    local deadline=$((SECONDS + 60))
    until "$@" >attempt.log 2>&1; do
        if [ "$SECONDS" -ge "$deadline" ]; then
            echo "not within a minute: $*"
            tail -n 20 ./*.log
            exit 1
        fi
        sleep 0.1
    done
}

# Prints the first of 100 ports below the ephemeral range.
choose_port() { echo $((20000 + RANDOM % 10000)); }

# start_three_nodes [OPTION...]
# Starts a cluster with these options of `serve`, and waits until it is ready. Sets `http_ports`
# and `node_pids`. Unlike `cartwheel dev`, it runs no background load.
start_three_nodes() {
    local port n
    port=$(choose_port)
    http_ports=()
    node_pids=()
    for n in 1 2 3; do
        "$cartwheel" serve --data n$n --name n$n --listen 127.0.0.1:$((port + n)) --join \
            --seed 127.0.0.1:$((port + 1)) --http 127.0.0.1:$((port + 80 + n)) "$@" >n$n.log 2>&1 &
        started+=($!)
        node_pids+=($!)
        http_ports+=($((port + 80 + n)))
    done
    eventually "$cartwheel" init --if-needed 127.0.0.1:$((port + 1))
    for n in "${http_ports[@]}"; do eventually curl -fsS "127.0.0.1:$n/ready"; done
    eventually "$cartwheel" status --node 127.0.0.1:$((port + 1))
}
