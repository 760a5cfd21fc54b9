# An item is removed by mistake. The backup must show it without undoing later writes.
source "$(dirname "$0")/../lib.sh"
set_up
recipe backup
write_additions later

removed=$(cartwheel cart remove ann first --strict --json | jq -er '.removed[0]')
recipe reclaim
fails check_additions

remedy restore-as
cartwheel cart show ann --bucket monday-carts --json | jq -e '[.items[].sku] == ["first"]'
sed --in-place "/$removed/d" additions.txt
check_cluster
