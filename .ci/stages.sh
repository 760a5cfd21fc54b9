# Shared by .ci/run and .ci/nightly: runs named stages, and reports their times and skipped checks.
#
# A script or test that cannot run a check prints "skipped: REASON". A skip is an error unless
# "STAGE: REASON" matches the extended regular expression in EXPECTED_SKIPS.
export CARGO_TERM_COLOR=${CARGO_TERM_COLOR:-never} RUST_BACKTRACE=1
source "$(dirname "${BASH_SOURCE[0]}")/isolate.sh"
set -o pipefail
timings=()
skips=()

# stage NAME COMMAND...
# `set -e` has no effect inside COMMAND, so a function must return the status of each step itself.
stage() {
    local name=$1 start=$SECONDS status=0 result=passed log reason
    shift
    printf '\n== %s\n' "$name"
    log=$(mktemp)
    "$@" 2>&1 | tee "$log" || status=$?
    while read -r reason; do
        skips+=("$name: $reason")
        result=incomplete
    done < <(LC_ALL=C sed -n 's/.*skipped: //p' "$log" | sort -u)
    rm "$log"
    if [ "$status" != 0 ]; then
        printf '== %s: FAILED after %d s\n' "$name" $((SECONDS - start))
        exit 1
    fi
    timings+=("$(printf '%5d s  %-10s  %s' $((SECONDS - start)) "$result" "$name")")
}

# check_stage_names NAME...
# Exits unless every name is in the array `stages`.
check_stage_names() {
    local name
    for name in "$@"; do
        # shellcheck disable=SC2154 # The caller sets `stages`.
        if [[ " ${stages[*]} " != *" $name "* ]]; then
            echo "error: unknown stage $name; the stages are ${stages[*]}" >&2
            exit 254
        fi
    done
}

# Prints the result of each stage. Exits with 2 if a check was skipped unexpectedly.
summary() {
    printf '\n%7s  %-10s  %s\n' TIME RESULT STAGE
    printf '%s\n' "${timings[@]}"
    if [ ${#skips[@]} = 0 ]; then
        echo "All stages passed in $SECONDS s."
        return
    fi
    echo "Nothing failed in $SECONDS s, but these checks did not run:"
    local skip status=0
    for skip in "${skips[@]}"; do
        if [[ -n ${EXPECTED_SKIPS-} && $skip =~ $EXPECTED_SKIPS ]]; then
            echo "  $skip"
        else
            echo "  $skip (error: not in EXPECTED_SKIPS)"
            status=2
        fi
    done
    exit "$status"
}

# has_packages PACKAGE...
# Succeeds if these Debian packages are installed or can be. Otherwise it prints why not.
has_packages() {
    dpkg --status "$@" >/dev/null 2>&1 && return
    [ "$(id -u)" = 0 ] && apt-get update -qq &&
        DEBIAN_FRONTEND=noninteractive apt-get install -qq -y "$@" && return
    echo "skipped: some of these packages are missing and cannot be installed: $*"
    return 1
}

# Succeeds if `campaign --network kernel` can run here, after installing its packages where that is
# possible. Otherwise it prints why the stage is skipped.
has_kernel_network() {
    if ! command -v ip >/dev/null || ! command -v nft >/dev/null; then
        has_packages iproute2 nftables || return 1
    fi
    local flags=-Urn
    if [ "$(id -u)" = 0 ]; then flags=-n; fi
    unshare "$flags" sh -c 'ip link add name br0 type bridge && nft add table inet t' && return
    echo "skipped: this machine allows no network namespace with a bridge and nftables"
    return 1
}

# Succeeds if `campaign --nemesis power` can run here. Otherwise it prints why power is skipped.
has_power_loss() {
    [ "$(id -u)" = 0 ] && command -v mkfs.ext4 >/dev/null && losetup --find >/dev/null && return
    echo "skipped: power needs root, mkfs.ext4 and loop devices"
    return 1
}

# can_test NEED
# Succeeds if the tests marked `#[ignore = "needs NEED"]` can run here. Otherwise it prints that
# they are skipped. A need without a case counts as met, so that its tests run or fail.
can_test() {
    case $1 in
    "a kernel network") has_kernel_network ;;
    "a user namespace") unshare --user nft --version ;;
    cachestat)
        printf '6.5\n%s\n' "$(uname -r)" | sort --check --version-sort &&
            stat --file-system --format %T "${CARGO_TARGET_DIR:-target}" | grep -E 'ext|xfs'
        ;;
    FUSE) can_test mounts && true </dev/fuse ;;
    git) git --version ;;
    "GNU tools") ps --version && setsid --version && timeout --version ;;
    Linux) [ "$(uname)" = Linux ] ;;
    "loop devices") can_test mounts && has_power_loss ;;
    mounts) unshare --mount mount -t tmpfs tmpfs /tmp ;;
    setpriv) setpriv --bounding-set=-sys_ptrace unshare --net nft list tables ;;
    esac >/dev/null 2>&1 && return
    echo "skipped: the tests that need $1"
    return 1
}
