# Background shoppers, which add to carts throughout a drill. Every addition has its own SKU, and
# shopped.txt lists the acknowledged ones. Failed requests are expected, and are only logged.
# shellcheck disable=SC2154 # lib.sh sets endpoint.

# One shopper uses the HTTP API with an access token, and the other the RPC API with a certificate.
shoppers=(http rpc)
shopper_carts=20

# add_by_SHOPPER CART SKU
add_by_http() {
    as_shop --header 'Content-Type: application/json' --max-time 10 \
        --data "{\"sku\": \"$2\"}" "https://localhost:751$((RANDOM % 3 + 1))/v1/carts/$1/items"
}
add_by_rpc() { cartwheel cart add "$1" "$2"; }

# shop SHOPPER: makes up to ten additions per second, until it is killed.
shop() {
    local count sku response
    for ((count = 0; ; count++)); do
        sku=$1-$BASHPID-$count
        if response=$("add_by_$1" "shopper-$((count % shopper_carts + 1))" "$sku" 2>&1); then
            echo "$sku" >>shopped.txt
        else
            echo "$sku: $response" >>shoppers.log
        fi
        sleep 0.1
    done
}

start_shoppers() {
    local shopper
    touch shopped.txt
    for shopper in "${shoppers[@]}"; do
        shop "$shopper" &
        echo $! >"$shopper.pid"
    done
}

stop_shoppers() { crash "${shoppers[@]}"; }

# Prints the number of acknowledged additions, which marks a point in time.
shopped() { wc --lines <shopped.txt; }

# has_shopped_since MARK SHOPPER: requires two additions, because the first may have begun earlier.
has_shopped_since() {
    [ "$(tail --lines "+$(($1 + 1))" shopped.txt | grep --count "^$2-")" -ge 2 ]
}

# await_shoppers SHOPPER...: waits until each has begun another addition and had it acknowledged.
await_shoppers() {
    local mark shopper
    mark=$(shopped)
    for shopper in "$@"; do
        if ! eventually has_shopped_since "$mark" "$shopper"; then
            echo "no traffic: the additions of the $shopper shopper are not acknowledged" >&2
            return 1
        fi
    done
}

# excuse_since MARK: moves the additions since the mark to excused.txt. Call it after destroying W
# disks, with a mark from before the backup or `wait` that has saved the earlier ones.
excuse_since() {
    stop_shoppers
    tail --lines "+$(($1 + 1))" shopped.txt >excused.txt
    sed --in-place "$(($1 + 1)),\$d" shopped.txt
    start_shoppers
}

# check_shopped FILE: succeeds if the file lists additions, and the carts have each exactly once.
check_shopped() {
    local wrong
    if [ ! -s "$1" ]; then
        echo "no traffic: $1 lists no addition" >&2
        return 1
    fi
    as_shop --fail-early "$endpoint/v1/carts/shopper-[1-$shopper_carts]" |
        jq -r '.items[] | select(.quantity == 1) | .sku' | sort >in-carts.txt || return
    wrong=$(sort "$1" | comm -23 - in-carts.txt | paste --serial --delimiters ' ') || return
    if [ -n "$wrong" ]; then
        echo "acknowledged, but missing or doubled: $wrong" >&2
        return 1
    fi
}

# The runner calls this after every drill. A read can miss a write until its hints are handed off.
finish_shopping() {
    await_shoppers "${shoppers[@]}"
    stop_shoppers
    eventually check_shopped shopped.txt
    shopped >checked
}
