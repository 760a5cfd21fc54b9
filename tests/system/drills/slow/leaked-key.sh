# An operator's private key leaks. After the CA is rotated, it must no longer be accepted.
source "$(dirname "$0")/../lib.sh"
set_up
cp -r certs/ann leaked
cartwheel status --tls leaked

remedy rotate-ca
cat certs/ca.crt >>leaked/ca.crt # The new CA is public, so it is the nodes that must refuse.
fails cartwheel ring --tls leaked
check_cluster
