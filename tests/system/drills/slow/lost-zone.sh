# A data centre is cut off and then destroyed, and its nodes are replaced. Later a second one is
# destroyed, and the cluster continues without it.
source "$(dirname "$0")/../lib.sh"
survives() { cartwheel status --json | jq -r .survives | grep "$1"; }
suspects() { [ "$(cartwheel member list | grep -c suspected)" = "$1" ]; }

recipe functions
recipe bootstrap-zones
populate
eventually survives '^new writes survive the loss of one zone (of east, north, west)$'
cartwheel bucket create orders
cartwheel bucket list --json | jq -e 'all(.spread == "zone")'

# Go back to the buckets of a cluster that has gained its zones later.
for bucket in carts default; do cartwheel bucket set "$bucket" --spread node --accept-loss; done
eventually survives '^new writes .* but no zone; .* for carts, default$'
write_additions unprotected
remedy count-zones

# To the zone east, this is a failed uplink. Whatever it still acknowledges must survive it.
crash n2 n3 n5 n6
write_additions isolated || echo "the isolated zone refuses writes"
lose_disks n1 n4
for node in n2 n3 n5 n6; do start "$node"; done
for node in n2 n3 n5 n6; do ready "$node"; done
endpoint=https://localhost:7512
eventually check_additions
write_additions degraded
write_registers degraded

recipe replace-zone
check_cluster

lose_disks n3 n6
eventually suspects 2
recipe remove-zone
check_cluster
eventually survives 'one zone (of east, west), but that loss would stop further writes$'
