# Two nodes start before their volumes are mounted, on empty mount points. No copy serves, so the
# recipe for old copies takes its path for one history.
source "$(dirname "$0")/../lib.sh"

set_up
crash n2 n3
mkdir copies volumes
mv data/n2 data/n3 volumes/
for node in n2 n3; do start $node; done
fails cartwheel status

stop_shoppers
for node in n1 n2 n3; do stop $node; done
mv data/n2 data/n3 copies/
mv volumes/* data/
recipe sort-stores
recipe salvage-one-history
mv data old
recipe new-cluster
remedy restore-one-history
start_shoppers
check_cluster
