# Shared by .ci/run and .ci/nightly: runs named stages and reports how long each took.
export CARGO_TERM_COLOR=${CARGO_TERM_COLOR:-never} CARGO_INCREMENTAL=0 RUST_BACKTRACE=1
timings=()

# stage NAME COMMAND...
# `set -e` has no effect inside COMMAND, so a function must return the status of each step itself.
stage() {
    local name=$1 start=$SECONDS
    shift
    printf '\n== %s\n   %s\n' "$name" "$*"
    if ! "$@"; then
        printf '== %s: FAILED after %d s: %s\n' "$name" $((SECONDS - start)) "$*"
        exit 1
    fi
    timings+=("$(printf '%5d s  %s' $((SECONDS - start)) "$name")")
}

summary() {
    printf '\nAll stages passed:\n'
    printf '%s\n' "${timings[@]}"
}
