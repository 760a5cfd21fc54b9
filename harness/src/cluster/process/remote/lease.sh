# The lease on a host: locks the campaign's directory, and cleans up when heartbeats on stdin end.
# The harness defines $dir, $table, $ready, $expiry (in seconds) and the function `running`.
# shellcheck disable=SC2154

fail() {
    echo "$*" >&2
    exit 1
}

# Removes the nodes, rules and files of a campaign. Without the binary, no further command runs.
clean() {
    if [ -e cartwheel ]; then mv cartwheel stopping; fi
    while pids=$(running stopping) && [ -n "$pids" ]; do
        for pid in $pids; do kill -KILL "$pid" 2>/dev/null || :; done # It may have exited already.
        sleep 0.1
    done
    nft "add table $table; delete table $table"
    rm -rf stopping store tls tokens trace
}

for need in nft:nftables flock:util-linux tar:tar timeout:coreutils; do
    command -v "${need%:*}" >/dev/null ||
        fail "${need%:*} is not on PATH; install the package ${need#*:}, and run as root"
done
nft list tables >/dev/null || fail "nftables needs root, and CAP_NET_ADMIN in a container"
[ -e "$dir" ] || mkdir -m 700 "$dir"
if [ -L "$dir" ] || [ ! -O "$dir" ]; then
    fail "$dir is a link or belongs to another user; remove it"
fi
cd "$dir" || exit
exec 9<.
flock -n 9 || fail "another campaign uses this host, or lost it less than $expiry s ago"
clean

trap '' HUP PIPE
trap 'exit 1' INT TERM
trap 'clean; cd /; rmdir "$dir"' EXIT
echo "$ready"
while [ -n "$(timeout "$expiry" head -c 1)" ]; do :; done
