# Every node is restarted in turn, as in an upgrade.
source "$(dirname "$0")/../lib.sh"
set_up
cat n?.pid >old-processes.txt

remedy rolling-restart
fails grep --line-regexp --file old-processes.txt n?.pid
check_cluster
