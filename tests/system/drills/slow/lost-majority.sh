# Two of three disks are lost, and their nodes restart empty. The third store must be salvaged.
source "$(dirname "$0")/../lib.sh"
set_up
saved=$(shopped)
cartwheel wait # A write that has reached only n2 and n3 would be lost with them.
lose_disks n2 n3
excuse_since "$saved"
start n2
start n3
fails cartwheel status
fails cartwheel member remove n3 --wait 5s

recipe salvage
recipe new-cluster
remedy restore-salvage
check_cluster
