# Every disk is lost. The backup must bring back the carts, the table and the access keys.
source "$(dirname "$0")/../lib.sh"
set_up
recipe backup
write_additions after-backup
write_items after-backup
lose_disks n1 n2 n3

remedy restore-cluster

# Writes after the backup are lost, which also shows that the checks notice a loss.
fails check_additions
fails check_items
sed --in-place /after-backup/d additions.txt items.txt
check_cluster
