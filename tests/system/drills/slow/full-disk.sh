# One bucket fills every disk. Deleting it must make the cluster writable again.
source "$(dirname "$0")/../lib.sh"
[ -n "${CAN_MOUNT-}" ] || skip "mounting a tmpfs needs root"
for node in n1 n2 n3; do
    mkdir -p data/$node
    mount -t tmpfs -o size=100m tmpfs data/$node
done
set_up
cartwheel bucket create logs

# The values are random, so that the engine cannot compress them. A refused write is retried,
# because a running compaction can cause a shortage that passes by itself.
head --bytes 1000000 /dev/urandom >value
fails as_operator --fail-early --retry 15 --retry-delay 1 \
    --request PUT --data-binary @value "$endpoint/v1/buckets/logs/keys/[1-300]" >responses.txt
tail --bytes 300 responses.txt | grep space
fails cartwheel status
check_additions
check_registers

remedy free-space
eventually cartwheel status
check_cluster
