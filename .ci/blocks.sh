# Shared by .ci/docs and the drills: extracts shell blocks from Markdown, and runs them.
source "$(dirname "${BASH_SOURCE[0]}")/isolate.sh"

# macOS has bash 3.2, and neither of these programs.
if ((BASH_VERSINFO[0] < 5)) || ! type setsid timeout >/dev/null 2>&1; then
    echo "skipped: running the documentation's commands needs Linux with bash 5, setsid and timeout"
    exit 0
fi

# to_script MARK PAGE
# Prints the blocks fenced as "sh MARK" as a script with the page's line numbers. Each opening fence
# records its line in $PROGRESS, and each closing fence checks the status of the last command. In a
# block fenced as "sh MARK exit=N", that status must be N, and other commands may exit with N too.
# A fence that ends in "needs=PROGRAM" is reported as skipped unless PROGRAM is on the PATH.
to_script() {
    awk -v mark="$1" '
        !fence && match($0, /^ *```+/) {
            fence = substr($0, 1, RLENGTH)
            indent = index($0, "`") - 1
            info = substr($0, RLENGTH + 1)
            need = match(info, / needs=[a-z-]+$/) ? substr(info, RSTART + 7) : ""
            if (need) info = substr(info, 1, RSTART - 1)
            code = match(info, / exit=[0-9]+$/) ? substr(info, RSTART + 6) : ""
            if (code) info = substr(info, 1, RSTART - 1)
            check = "[ $? = " code " ] || exit 1"
            if (info ~ /^sh ./ && info !~ /^sh (test|nightly|recipe [a-z-]+)$/) {
                print FILENAME ":" FNR ": mark it `test`, `nightly` or `recipe NAME`" >"/dev/stderr"
                exit 1
            }
            marked = info == "sh " mark
            if (marked && need) {
                skip = "echo \"skipped: the blocks that need " need "\""
                printf "if ! command -v %s >/dev/null; then %s; else ", need, skip
            }
            if (marked && code) printf "set +e; trap \047%s\047 ERR; ", check
            print marked ? "echo " FNR " >\"$PROGRESS\"" : ""
            next
        }
        $0 == fence && fence {
            ending = code ? check "; trap - ERR; set -e" : "(exit $?)"
            print !marked ? "" : need ? ending "; fi" : ending
            fence = marked = ""
            next
        }
        { print marked ? substr($0, indent + 1) : "" }
        END { print "echo end >\"$PROGRESS\"" }
    ' "$2"
}

# Succeeds if this output of to_script contains a block.
has_blocks() { grep -q 'echo [0-9]* >"$PROGRESS"$' "$1"; }

# The live processes of the script that is running, which has a Unix session of its own.
processes() { ps -o pid=,stat= -s "$session" | awk '$2 !~ /^Z/ { print $1 }'; }

stop_processes() {
    [ -n "$session" ] || return 0
    local pids deadline=$((SECONDS + 10))
    processes | xargs kill -TERM 2>/dev/null || true
    while pids=$(processes || true) && [ -n "$pids" ]; do
        if ((SECONDS > deadline)); then xargs kill -KILL <<<"$pids" 2>/dev/null || true; fi
        sleep 0.1
    done
    session=
}

# make_scratch BINARY
# Creates $scratch, which is removed on exit, and puts BINARY on the PATH as `cartwheel`. The caller
# creates the working directory, $work.
make_scratch() {
    scratch=$(mktemp -d)
    work=$scratch/work
    session=
    trap 'stop_processes; rm -rf "$scratch"' EXIT
    mkdir "$scratch/bin" "$scratch/tmp"
    ln -s "$1" "$scratch/bin/cartwheel"
    export PATH=$scratch/bin:$PATH TMPDIR=$scratch/tmp PROGRESS=$scratch/progress
    # The example shop keeps its secret there, by default in the home directory.
    export XDG_STATE_HOME=$scratch/state
    unset CARGO_TARGET_DIR
}

# run_in_session LIMIT COMMAND...
# Runs COMMAND in $work, and then stops every process that it started. Returns the command's status,
# or 124 if it exceeded the time limit.
run_in_session() {
    local status=0
    (cd "$work" && exec setsid timeout --kill-after 10s "$@") &
    session=$!
    wait "$session" || status=$?
    stop_processes
    return "$status"
}
