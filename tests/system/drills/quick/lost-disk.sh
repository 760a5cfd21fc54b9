# One disk is lost. Its replacement must get everything, including what was written meanwhile.
source "$(dirname "$0")/../lib.sh"
set_up
lose_disks n3
write_additions degraded
write_registers degraded
await_shoppers rpc
fails cartwheel status

remedy replace-disk
check_cluster

# The other two replicas would hide an empty n3, so rebuild the cluster from its store alone.
saved=$(shopped)
cartwheel wait
lose_disks n1 n2
stop n3
excuse_since "$saved"
cartwheel backup --to salvage --from-stores data/n3 || [ $? = 2 ]
rm -r data
recipe new-cluster
recipe restore-salvage
check_cluster
