# Two nodes serve old copies of their stores, and the third replaces itself. The copies get the
# higher layout number, lack a newer bucket, expire a live cart and overwrite an atomic register.
source "$(dirname "$0")/../lib.sh"
has_skus() { cartwheel cart show bob --bucket "$1" --json | jq -e "[.items[].sku] | sort == $2"; }
has_order() { cartwheel get 17 --bucket "$1" | grep "$2"; }

set_up
cartwheel bucket create orders --atomic
cartwheel put 17 claimed --bucket orders --if-absent
two_days_ago=$(printf %012x $((($(date +%s) - 2 * 86400) * 1000)))
cartwheel cart add bob milk --again "${two_days_ago:0:8}-${two_days_ago:8}-7000-8000-000000000000"
cartwheel wait

mkdir copies volumes
for node in n2 n3; do
    stop $node
    cp -a data/$node copies/$node
done
# Neither copy may remember a later start of the other node, or it would expose the rollback.
for node in n2 n3; do start $node; done
for node in n2 n3; do ready $node; done
write_additions later
cartwheel cart add bob jam
cartwheel bucket create lists --kind cart
cartwheel cart add bob tea --bucket lists
cartwheel put 17 paid --bucket orders --if-version 1
cartwheel put 17 shipped --bucket orders --if-version 2

# After a power failure, all nodes start before their volumes are mounted.
crash n1 n2 n3
mv data/* volumes/
mv copies/* data/
for node in n1 n2 n3; do start $node; done
for node in n1 n2 n3; do ready $node; done
cartwheel wait
write_additions stranded
cartwheel put 17 cancelled --bucket orders --if-version 1
cartwheel bucket set carts --expire-after 1d --remove-idle-keys
eventually cartwheel expire
has_skus carts '[]'

stop_shoppers
for node in n1 n2 n3; do stop $node; done
mv data/* copies/
mv volumes/* data/
recipe sort-stores
recipe salvage-copies
{ cartwheel backup verify salvage || [ $? = 2 ]; } | grep 'omitted: bucket lists: .* data/n1'
mv data old
recipe new-cluster
recipe restore-copies
has_skus carts '["jam"]'
fails cartwheel cart show bob --bucket lists
has_order orders shipped

recipe compare-histories
has_order real-orders shipped
has_order copies-orders cancelled
remedy restore-again
has_skus carts '["jam", "milk"]'
has_skus lists '["tea"]'
start_shoppers
check_cluster
