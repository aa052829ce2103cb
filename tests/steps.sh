# shellcheck shell=bash
# Runs the functions `step_NAME` of tests/run and .ci/run, and prints their durations. They set `target`.

# The commit of the last release.
export PREVIOUS=7a94df58

declare -A started
# A script that a step calls adds its own steps to the same table, below the name of that step.
is_outermost=${STEP_DURATIONS:+no}
export STEP_DURATIONS=${STEP_DURATIONS:-$(mktemp)}
outer_step=${STEP_PATH:-}

finish_all() {
    local code=$? pid
    for pid in "${started[@]}"; do kill -- "-$pid" 2> /dev/null || true; done
    if [ "$is_outermost" != no ]; then
        printf '\nDurations of the steps. Some have run at the same time.\n'
        cat "$STEP_DURATIONS"
        rm "$STEP_DURATIONS"
    fi
    if [ $code -eq 0 ]; then echo "$0: passed in $SECONDS s"; else echo "$0: failed in step: ${step:-start}" >&2; fi
}
trap finish_all EXIT
# After a signal, the exit trap would otherwise see the code of the last step that has ended, and print "passed".
trap 'exit 130' INT
trap 'exit 143' TERM

# run STEP...: runs steps one after the other.
run() {
    local name began
    for name in "$@"; do
        declare -F "step_$name" > /dev/null && continue
        echo "$0: there is no step $name, only:$(compgen -A function step_ | sed 's/^step_/ /' | tr -d '\n')" >&2
        exit 2
    done
    for name in "$@"; do
        printf '\n=== %s\n' "$name"
        step=$name
        began=$SECONDS
        STEP_PATH="$outer_step$name / " "step_$name"
        printf '%5d s  %s\n' $((SECONDS - began)) "$outer_step$name" >> "$STEP_DURATIONS"
    done
}

# start STEP: runs a step in the background, in its own process group.
start() {
    set -m
    run "$1" > "${target:?}/$1.log" 2>&1 &
    set +m
    started[$1]=$!
}

# finish STEP: waits for a step in the background, and prints its output.
finish() {
    local code=0
    step=$1
    wait "${started[$1]}" || code=$?
    unset "started[$1]"
    cat "$target/$1.log"
    return $code
}

# run_each COMMAND...: runs all commands, also after a failure. Then prints the result of each, and fails if one has.
# A command that ends with `&` runs beside the following ones, with the CPU time that they leave.
run_each() {
    local command results logs=()
    results=$(mktemp)
    for command in "$@"; do
        if [[ $command == *' &' ]]; then
            logs+=("$(mktemp)")
            set -m
            record_result "$results" "${command% &}" chrt --idle 0 > "${logs[-1]}" 2>&1 &
            set +m
            started[$command]=$!
        else
            record_result "$results" "$command"
        fi
    done
    wait
    started=()
    cat "${logs[@]}" <(echo) "$results"
    local failures
    failures=$(grep --count --invert-match ^passed "$results" || true)
    rm "${logs[@]}" "$results"
    [ "$failures" = 0 ]
}

# record_result FILE COMMAND [PREFIX...]: runs a command, and appends its result and its duration to the file.
record_result() {
    local began=$SECONDS result=passed
    "${@:3}" bash -c "$2" || result=FAILED
    printf '%s  %4d min  %s\n' $result $(((SECONDS - began) / 60)) "$2" >> "$1"
}

# cannot_run REASON: ends a step that lacks a program or a privilege.
cannot_run() {
    echo "not run: $1" >&2
    exit 1
}
