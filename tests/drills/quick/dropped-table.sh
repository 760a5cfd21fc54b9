# A table is dropped by mistake. It must come back without undoing later writes to other data.
source "$(dirname "$0")/../lib.sh"
set_up
recipe backup
write_additions later

table='{"TableName": "shop-orders"}'
dynamodb "$admin_key" DeleteTable "$table"
eventually fails dynamodb "$admin_key" DescribeTable "$table"
fails check_items

remedy restore-table
check_items

# The daily garbage collection must not mistake the restored items for those of the dropped table.
recipe reclaim
recipe restore-as
check_items shop-orders-monday
cartwheel cart show ann --bucket carts-monday --json | jq -e '[.items[].sku] == ["first"]'
check_cluster
