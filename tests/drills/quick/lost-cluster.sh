# Every disk is lost. The backup must bring back the carts, the table and the access keys.
set_up
recipe backup
lose_disks n1 n2 n3

remedy restore-cluster
check_cluster
