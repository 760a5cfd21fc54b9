# Every disk is lost. The backup must bring back the carts and registers, and keep what shoppers
# have added to the new cluster before the restore.
source "$(dirname "$0")/../lib.sh"
set_up
saved=$(shopped)
recipe backup
await_shoppers rpc
write_additions after-backup
write_registers after-backup
lose_disks n1 n2 n3
excuse_since "$saved"

recipe new-cluster
await_shoppers rpc
remedy restore-cluster

# Writes after the backup are lost, which also shows that the checks notice a loss.
fails check_additions
fails check_registers
fails check_shopped excused.txt 2>&1 | grep missing
fails check_shopped /dev/null
sed --in-place /after-backup/d additions.txt registers.txt
check_cluster
