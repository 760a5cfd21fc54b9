# What all drills share: the guides' recipes, a workload of carts and registers, and its checks.
set -Eeuo pipefail
shopt -s inherit_errexit
trap 'code=$?; echo "failed at ${BASH_SOURCE[0]##*/}:$LINENO: $BASH_COMMAND" >&2; exit $code' ERR
trap 'find . -maxdepth 1 -name "*.log" -exec tail --verbose --lines 15 {} +' EXIT
source "$(dirname "${BASH_SOURCE[0]}")/shoppers.sh"

# Runs the guides' block that is fenced as "sh recipe NAME", in this shell.
recipe() {
    echo "== recipe $1"
    local on_error
    on_error=$(trap -p ERR)
    # shellcheck source=/dev/null
    source "$RECIPES/$1"
    eval "$on_error" # A block that expects an exit status replaces the trap.
}

# Runs the recipe that the drill is about, except in a control run.
remedy() {
    if [ -n "$CONTROL" ]; then touch remedy-omitted; else recipe "$1"; fi
}

skip() {
    echo "$1" >skipped
    exit
}

# Succeeds if the command fails for another reason than bad arguments (254). Unlike `! COMMAND`, it
# ends the drill otherwise.
fails() {
    local code=0
    "$@" || code=$?
    if ((code == 0 || code == 254)); then
        echo "exited with $code, but must fail: $*" >&2
        return 1
    fi
}

# Repeats the command until it succeeds, for up to a minute.
eventually() {
    local deadline=$((SECONDS + 60))
    until "$@"; do
        if ((SECONDS > deadline)); then return 1; fi
        sleep 0.5
    done
}

crash() {
    local node
    for node in "$@"; do
        kill -KILL "$(<"$node.pid")"
        wait "$(<"$node.pid")" 2>/dev/null || [ $? = 137 ]
    done
}

lose_disks() {
    local node
    crash "$@"
    for node in "$@"; do rm -r "data/$node"; done
}

# The node that serves the workload.
endpoint=https://localhost:7511

https() { curl --silent --show-error --fail-with-body --cacert certs/ca.crt "$@"; }

# Sends a request with the guide's access token, which is valid for the bucket carts.
as_shop() { https --oauth2-bearer "$(<shop.token)" "$@"; }

# Sends a request with a token for all buckets, as a Basic password.
as_operator() { https --user "operator:$(<operator.token)" "$@"; }

# Bootstraps the cluster of the operations guide, and fills it.
set_up() {
    recipe functions
    recipe bootstrap
    populate
}

# Creates two access tokens and the first data, and starts the shoppers.
populate() {
    # shellcheck disable=SC2034 # The backup recipe reads it.
    CLUSTER=$(cartwheel init "${CARTWHEEL_NODE%%,*}" --if-needed --json | jq -er .cluster)
    cartwheel token create operator --right admin >operator.token
    recipe create-token
    start_shoppers
    write_additions first
    write_registers first
    await_shoppers "${shoppers[@]}"
}

# A curl glob for enough carts that every node owns some.
carts="{ann,$(seq --separator , --format cart-%g 19)}"

# Adds the SKU to every cart, and records the acknowledged additions.
write_additions() {
    as_shop --header 'Content-Type: application/json' --fail-early \
        --data "{\"sku\": \"$1\", \"quantity\": 2}" "$endpoint/v1/carts/$carts/items" |
        jq -er --arg sku "$1" '"\($sku) 2 \(.add_id // error)"' >>additions.txt
}

# Writes 20 registers whose keys start with the argument, and records it once all are acknowledged.
write_registers() {
    as_operator --fail-early --request PUT --data "$1" \
        "$endpoint/v1/buckets/default/keys/$1-[1-20]" >/dev/null
    echo "$1" >>registers.txt
}

# same_lines FILE: succeeds if the input has the file's lines, in any order.
same_lines() {
    sort >found.txt
    sort "$1" | diff --unified=0 --label acknowledged --label found - found.txt
}

check_additions() {
    as_shop --fail-early "$endpoint/v1/carts/$carts" |
        jq -r '.items[] | "\(.sku) \(.quantity) \(.add_ids | join(" "))"' | same_lines additions.txt
}

check_registers() {
    local value
    while read -r value; do
        as_operator --fail-early "$endpoint/v1/buckets/default/keys/$value-[1-20]" |
            jq -se --arg value "$value" 'map(.values) == [range(20) | [{text: $value}]]' || return
    done <registers.txt
}

# Checks that the cluster has exactly the acknowledged writes, accepts more, and is healthy.
check_cluster() {
    check_additions
    check_registers
    checks=$((${checks:-0} + 1))
    write_additions "check$checks"
    write_registers "check$checks"
    eventually cartwheel status
}
