#!/bin/bash
# The steps of keep-etcd-copy.service. "run" stops at the first step that fails, so it prunes only after all others
# have passed. systemd calls "report" however the run has ended, even after a timeout.
set -euo pipefail

step_file=$RUNTIME_DIRECTORY/step
log=$RUNTIME_DIRECTORY/log
metrics=$RUNTIME_DIRECTORY/metrics
originals=$RUNTIME_DIRECTORY/originals
backups=$RUNTIME_DIRECTORY/backups
verified=$STATE_DIRECTORY/verified
scratch=$STATE_DIRECTORY/scratch
# The backups that the copy had in the last run, and in all runs.
present=$STATE_DIRECTORY/present
known=$STATE_DIRECTORY/known
wiped='the original was wiped or tampered with after this backup'

fail() {
    echo "$*" >&2
    exit 1
}

# Checks the settings, and sets $copy to rclone's name for $REPOSITORY.
prepare() {
    for name in ORIGINAL REPOSITORY MAX_AGE KEEP; do
        [ -n "${!name:-}" ] || fail "$name is not set: correct /etc/keep-etcd-copy.env"
    done
    case $REPOSITORY in
        /*) copy=${REPOSITORY%/} ;;
        s3://*)
            copy=${REPOSITORY%/}
            copy=copy:${copy#s3://}
            export RCLONE_CONFIG_COPY_TYPE=s3 RCLONE_CONFIG_COPY_PROVIDER=${RCLONE_CONFIG_COPY_PROVIDER:-Other} \
                RCLONE_CONFIG_COPY_ENV_AUTH=true RCLONE_CONFIG_COPY_NO_CHECK_BUCKET=true \
                RCLONE_CONFIG_COPY_ENDPOINT=${AWS_ENDPOINT_URL:-} RCLONE_CONFIG_COPY_REGION=${AWS_REGION:-}
            ;;
        *) fail "REPOSITORY must begin with / or s3://: correct /etc/keep-etcd-copy.env" ;;
    esac
    touch "$verified" "$present" "$known"
    mkdir -p "$scratch"
    export TMPDIR=$scratch
}

rclone() {
    # The endpoint of the copy must not become the default for the original.
    env -u AWS_ENDPOINT_URL rclone --quiet --low-level-retries 3 "$@"
}

# Without its disk, the copy would begin again, and look healthy.
require_old_copy() {
    [ -s "$present" ] || return 0
    rclone lsf "$copy/snapshots" | grep -Ff "$present" > /dev/null ||
        fail "the copy has none of its earlier backups: mount its disk, or correct REPOSITORY. To begin a new copy, run:" \
            "rm $present $known $verified"
}

copy_new_files() {
    # --ignore-existing: an overwritten original must not replace a good file.
    # drills/: a backup that is marked as corrupt in the original can be intact here.
    # recording-status.json: check would expect a recorder that writes to the copy.
    # --retries: the original's prune and recorder delete files that rclone has already listed.
    rclone copy --ignore-existing --retries 5 --exclude '/drills/**' --exclude recording-status.json \
        --exclude '.*.partial-*' "$ORIGINAL" "$copy"
    rclone lsf --include '*.tar.{zst,gz}' --include '*.tar.{zst,gz}.age' "${ORIGINAL%/}/snapshots" > "$originals"
    [ -s "$originals" ] || fail "the original has no backup: check ORIGINAL, and whether its files were deleted"
}

# Prints a line for each good backup of the copy that matches a condition of jq, oldest first.
list_good() {
    jq -r --rawfile verified "$verified" --rawfile known "$known" --arg wiped "$wiped" '
        ($verified | split("\n")) as $verified | ($known | split("\n")) as $known | .snapshots[] | select(.problem == null)
        | .verified = (.name | IN($verified[])) | .known = (.name | IN($known[])) | select('"$1"') | '"$2" "$backups"
}

read_backups() {
    dcos-etcdctl list "$REPOSITORY" --json > "$backups"
}

# The backup job notices a loss of data by comparing each backup with the previous one. In a wiped repository it can't,
# and backups of an empty cluster would push the good ones out of the copy.
pin_before_wipe() {
    local last name keys time new new_keys compared
    read_backups
    last=$(list_good .verified '"\(.name) \(.keys_without_lease // 0) \(.created_at)"' | tail -n 1)
    read -r name keys time <<< "$last"
    if [ -z "$name" ] || grep -qF "$name." "$originals"; then return; fi
    list_good "(.verified | not) and .created_at >= \"$time\"" "\"\(.name) \(.keys_without_lease // $keys)\"" |
        while read -r new new_keys; do
            compared=$(rclone cat "$copy/snapshots/$new.json" | jq '.continuity.earlier_revision != 0')
            # The first backup after the wipe may be pruned already. Then only the number of keys shows the loss.
            if [ "$compared" = false ] || ((new_keys <= keys / 2 && keys - new_keys >= 10)); then
                dcos-etcdctl pin "$REPOSITORY" "$name" --reason "$wiped"
            fi
        done
}

# A backup with a false, earlier time would take the place of a good daily or weekly one. Two hours allow for a slow backup.
pin_before_backdated() {
    local last name time
    last=$(list_good '.verified and .known' '"\(.name) \(.created_at | fromdate)"' | tail -n 1)
    read -r name time <<< "$last"
    for new in $(list_good "(.known | not) and (.created_at | fromdate) < ${time:-0} - 7200" .name); do
        echo "the new backup $new is older than $name. Unless you have added it, delete it in the original and in the copy"
        dcos-etcdctl pin "$REPOSITORY" "$name" --reason "$wiped"
    done
    list_good true .name > "$present"
    sort -u -o "$known" "$known" "$present"
}

# Reads each new backup once, because prune may keep any of them in place of an older one.
verify_new_backups() {
    local name path status
    list_good '.verified | not' '"\(.name) \(.path)"' | while read -r name path; do
        status=0
        dcos-etcdctl verify "$path" --quiet || status=$?
        case $status in
            0) echo "$name" >> "$verified" ;;
            # An old backup can have a retired key. If the key doesn't open the newest one, the drill fails.
            2) ;;
            # check reports a backup that is marked as bad, until an operator accepts that.
            *) read_backups && [ -z "$(list_good ".name == \"$name\"" .name)" ] || fail "$name could not be verified" ;;
        esac
    done
}

refuse_after_wipe() {
    local name
    read_backups
    name=$(list_good ".pin_reason == \$wiped" .name | tail -n 1)
    [ -z "$name" ] || fail "the original was wiped or tampered with after the backup $name, so the copy is not pruned." \
        "If the cluster has lost its data, restore that backup. Once the cluster has the right data, run:" \
        "dcos-etcdctl unpin --env-file /etc/keep-etcd-copy.env $name"
}

step() {
    echo "$1" > "$step_file"
    shift
    "$@"
}

run() {
    step settings prepare
    step copy require_old_copy
    step copy copy_new_files
    step continuity pin_before_wipe
    step continuity pin_before_backdated
    step verify verify_new_backups
    step continuity refuse_after_wipe
    # The drill comes before the check, because only another drill ends the alert of a failed one.
    # shellcheck disable=SC2086 # the settings have several flags
    step drill dcos-etcdctl drill "$REPOSITORY" ${DRILL_FLAGS:-}
    step check dcos-etcdctl check "$REPOSITORY" --max-age "$MAX_AGE" --textfile "$metrics"
    # shellcheck disable=SC2086
    step prune dcos-etcdctl prune "$REPOSITORY" $KEEP --yes --quiet
    echo finished > "$step_file"
}

# The label is not the path: after a typo in the settings, Prometheus would miss the mistyped repository for weeks.
write_metrics() {
    local file=${TEXTFILE:-/var/lib/node_exporter/etcd-copy.prom} label='repository="keep-etcd-copy"'
    if [ -n "$1" ]; then
        printf 'dcos_etcd_repository_%s\n' "check_timestamp_seconds{$label} $(date +%s)" "alarms{$label} 1" \
            "problem{$label,id=\"$1-failed\",severity=\"failure\"} 1" > "$metrics"
    fi
    (umask 022 && mkdir -p "$(dirname "$file")") &&
        sed -E 's/\{repository="([^"\]|\\.)*"/{'"$label/" "$metrics" > "$file.new" &&
        chmod 644 "$file.new" && mv -T "$file.new" "$file"
}

# curl reads the URL from a pipe, so that the process list does not show it.
send_ping() {
    local url=${PING_URL%%\?*} suffix=$1
    shift
    printf 'url = "%s"\n' "${url%/}$suffix${PING_URL#"$url"}" |
        curl --config - --globoff --fail --silent --location --max-time 10 --retry 2 --output /dev/null "$@" ||
        fail "the service at PING_URL did not get the result: curl has ended with $?"
}

report() {
    local failed=start
    touch "$log"
    # A drill that was killed leaves decrypted data.
    rm -rf "$scratch" || true
    [ ! -s "$step_file" ] || failed=$(< "$step_file")
    [ "$failed" != finished ] || failed=
    write_metrics "$failed" 2>> "$log" || {
        echo "the metrics were not written: check TEXTFILE" | tee -a "$log" >&2
        failed=${failed:-metrics}
    }
    if [ -z "$failed" ]; then
        echo "ok: the copy is up to date, drilled and pruned"
        [ -z "${PING_URL:-}" ] || send_ping ""
        return
    fi
    echo "failed: the step '$failed'. systemd's result is ${SERVICE_RESULT:-unknown}" | tee "$log.ping" >&2
    tail -c 4000 "$log" >> "$log.ping"
    [ -z "${PING_URL:-}" ] || send_ping /fail --data-binary "@$log.ping"
    exit 1
}

case ${1:-} in
    run) run 2>&1 | tee "$log" ;;
    report) report ;;
    *) fail "start this script with: systemctl start keep-etcd-copy" ;;
esac
