# The shop's access token leaks. Every node must refuse it, also after a restart, and accept its
# successor.
source "$(dirname "$0")/../lib.sh"
set_up
leaked=$(<shop.token)

# is_answered STATUS TOKEN: succeeds if every node answers a read with this status.
is_answered() {
    [ "$(curl --silent --cacert certs/ca.crt --oauth2-bearer "$2" --write-out '%{http_code} ' \
        --output 'response-#1' 'https://localhost:751[1-3]/v1/carts/ann')" = "$1 $1 $1 " ]
}
eventually is_answered 200 "$leaked"

remedy replace-token
is_answered 401 "$leaked"
is_answered 200 "$(<shop.token)"
recipe rolling-restart
is_answered 401 "$leaked"
check_cluster
