# Abandoned carts fill the smallest disk, while the other nodes go on accepting them. That node then
# blocks expiry, and the guide's way out must remove them all and no other cart.
source "$(dirname "$0")/../lib.sh"
[ -n "${CAN_MOUNT-}" ] || skip "mounting a tmpfs needs root"
mkdir -p data/n3
mount -t tmpfs -o size=100m tmpfs data/n3
# A reap takes a round per partition.
cp -r "$RECIPES" recipes
RECIPES=$PWD/recipes
sed --in-place 's/cartwheel init/& --partitions 16/' recipes/bootstrap
set_up

# One change with 12 additions of 8 KB, whose ids are 40 days old.
time=$(printf %012x $((($(date +%s) - 40 * 86400) * 1000)))
for line in {10..21}; do
    jq -n --arg id "${time:0:8}-${time:8}-7000-8000-0000000000$line" \
        --arg sku "$(head --bytes 6000 /dev/urandom | base64 --wrap 0)" '{add_id: $id, sku: $sku}'
done | jq -s '{add: .}' >change.json
as_shop --header 'Content-Type: application/json' --fail-early --retry 5 --data @change.json \
    "$endpoint/v1/carts/abandoned-[1-1200]/changes" >/dev/null

# No cart is as old as this period, so only the remedy can remove any.
cartwheel bucket set carts --expire-after 90d --remove-idle-keys
fails cartwheel expire >expire.txt
grep 'the disk of n3 is too full' expire.txt

remedy expire-without-node
cartwheel list --bucket carts >keys.txt
fails grep --max-count 1 '^abandoned-' keys.txt
eventually cartwheel status
cartwheel expire
check_cluster
