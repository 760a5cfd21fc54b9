# A node's certificate expires. After renewal, the same process must serve again and catch up.
source "$(dirname "$0")/../lib.sh"
set_up
cartwheel cert node n3 --host localhost --valid-for 10s

# Prints the status of n3's /ready, whether or not its certificate is valid.
readiness() { curl -sk --output /dev/null --write-out '%{http_code}' https://localhost:7513/ready; }
is_unready() { [ "$(readiness)" = 503 ]; }
eventually is_unready
fails cartwheel status
write_additions degraded
write_registers degraded

remedy renew-certificate
endpoint=https://localhost:7513
check_cluster
