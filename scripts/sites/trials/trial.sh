# A trial follows the manual with a real platform or application.
#
# Its script defines `install_engines`, an `up` that starts the software, and a `run_checks` that calls `check`.
# shellcheck shell=bash
HERE=$(realpath "$(dirname "$0")")
. "$HERE/../lib.sh"

# note TEXT: adds a line to the report, such as the version of a program.
note() { echo "  $*" >>"$SITE_DIR/report"; }

# check TITLE FUNCTION [ARGUMENT...]: reports whether a function succeeds. A failure does not stop the other checks.
check() {
    echo "-- $1"
    # In a process of its own, because a condition would turn off `set -e`.
    if "$0" "${@:2}"; then
        note "ok      $1"
    else
        note "FAILED  $1"
        touch "$SITE_DIR/failed"
    fi
}

# manual_block PAGE HEADING [NUMBER]: prints the first or another code block below a heading of docs/PAGE.
manual_block() {
    awk -v heading="$2" -v wanted="${3:-1}" '
        /^```/ { fenced = !fenced; if (fenced && below) number++; next }
        !fenced && /^#+ / { title = $0; sub(/^#+ /, "", title); below = title == heading }
        !fenced && /^    / { if (!indented && below) number++; indented = 1; sub(/^    /, "") }
        !fenced && indented && /^$/ { indented = 0 }
        below && (fenced || indented) && number == wanted { print; found = 1 }
        END { exit !found }' "docs/$1" || fail "docs/$1 has no such code block below \"$2\""
}

run_trials() {
    run_checks
    [ ! -e "$SITE_DIR/failed" ] || fail "a check failed"
}
