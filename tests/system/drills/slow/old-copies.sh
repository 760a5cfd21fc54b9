# Two nodes serve old copies of their stores, which then have the only replicas of new writes.
source "$(dirname "$0")/../lib.sh"
set_up
mkdir copies volumes
for node in n2 n3; do
    stop $node
    cp -a data/$node copies/$node
done
# Neither copy may remember a later start of the other node, or it would expose the rollback.
for node in n2 n3; do
    start $node
    ready $node
done
write_additions later

# After a power failure, n2 and n3 start before n1, and before their volumes are mounted.
crash n1 n2 n3
for node in n2 n3; do
    mv data/$node volumes/
    mv copies/$node data/$node
    start $node
done
ready n2
ready n3
endpoint=https://localhost:7512 write_additions stranded

for node in n2 n3; do
    stop $node
    mv data/$node copies/$node
    mv volumes/$node data/
done
recipe salvage-copies
mv data old
recipe new-cluster
remedy restore-copies
check_cluster
