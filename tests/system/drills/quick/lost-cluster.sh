# Every disk is lost. The backup must bring back the carts and registers with their quorums and
# spread, and keep what shoppers have added to the new cluster before the restore.
source "$(dirname "$0")/../lib.sh"
settings() { cartwheel bucket list --json | jq -c '.[] | {name, r, w, spread}'; }

recipe functions
# Each node gets a zone of its own, so that the spread can differ from a new cluster's.
eval "$(declare -f start | sed 's/--join/--zone zone-$1 &/')"
recipe bootstrap
cartwheel bucket set carts -w 3
cartwheel bucket set carts --expire-after 90d --remove-idle-keys
cartwheel bucket set default -r 3
cartwheel bucket set default --spread node --accept-loss
populate
settings >settings.txt
saved=$(shopped)
recipe backup
await_shoppers rpc
write_additions after-backup
write_registers after-backup
lose_disks n1 n2 n3
excuse_since "$saved"

recipe new-cluster
await_shoppers rpc
fails same_lines settings.txt < <(settings)
remedy restore-cluster
settings | same_lines settings.txt
cartwheel bucket list --json | jq -e 'all(.expire_after_s == null)'

# Writes after the backup are lost, which also shows that the checks notice a loss.
fails check_additions
fails check_registers
fails check_shopped excused.txt 2>&1 | grep missing
fails check_shopped /dev/null
sed --in-place /after-backup/d additions.txt registers.txt
check_cluster
