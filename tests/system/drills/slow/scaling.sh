# The cluster grows to four nodes and shrinks again. Then the node that left returns with its old
# volume, as it does when a StatefulSet is scaled down and up.
source "$(dirname "$0")/../lib.sh"
check_members() {
    local members
    members=$(cartwheel ring --json | jq -r '[.members[].name] | sort | join(" ")')
    echo "members: $members"
    [ "$members" = "$*" ]
}

set_up
recipe add-node
check_members n1 n2 n3 n4
check_cluster

remedy remove-node
check_members n1 n2 n3
check_cluster

recipe add-node
check_members n1 n2 n3 n4
endpoint=https://localhost:7514
check_cluster
