#!/bin/bash
# Rebuilds the first control-plane node of a kubeadm cluster from its backups.
# The runbook "All hosts are gone" (docs/guide/total-loss.md) explains the steps, and sets the variables.
#
#   rebuild-kubeadm.sh version            prints the version of Kubernetes to install
#   rebuild-kubeadm.sh configure          writes kubeadm.yaml, and notes what the backup holds
#   rebuild-kubeadm.sh files              puts the saved certificates and manifests back
#   rebuild-kubeadm.sh restore [FLAG...]  restores etcd's data; the flags go to dcos-etcdctl restore
#   rebuild-kubeadm.sh start              runs kubeadm init, and deletes the lost control-plane nodes
#   rebuild-kubeadm.sh prove              compares the running cluster with the backup
#   rebuild-kubeadm.sh resume             takes a backup, with which the repository accepts the new cluster
#
# Run it as root, in the directory that has rescue.env and saved. You can repeat a step that has failed.
set -Eeuo pipefail
shopt -s inherit_errexit

KUBERNETES=/etc/kubernetes
MANIFESTS=$KUBERNETES/manifests
# What `configure` has read from the backup. The rebuilt cluster soon writes new backups, which would prove nothing.
NOTES=rebuild-notes
KINDS=namespaces,deployments,statefulsets,daemonsets
export KUBECONFIG=$KUBERNETES/admin.conf

stop() {
    printf 'error: %s\nhint: %s\n' "$1" "$2" >&2
    exit 1
}

read_backup() { dcos-etcdctl "$1" --env-file rescue.env --at "$RESTORE_AT" "${@:2}"; }

# kubectl is the parser for all YAML. With --local, it needs no cluster.
convert() { kubectl patch --local --filename "$1" --type merge --patch '{}' --output "$2"; }
as_json() { convert "$1" json; }

# edit FILE [JQ_FLAG...] FILTER: changes a file of YAML. If nothing changes, it keeps its comments.
edit() {
    local old new
    old=$(as_json "$1" | jq .)
    new=$(jq "${@:2}" <<<"$old")
    [ "$new" != "$old" ] || return 0
    new=$(convert - yaml <<<"$new")
    echo "$new" >"$1"
}

# Prints a value of the ClusterConfiguration in kubeadm.yaml, or nothing.
setting() { as_json kubeadm.yaml | jq -r "select(.kind == \"ClusterConfiguration\").$1 // empty"; }

has_external_etcd() { [ -n "$(setting etcd.external)" ]; }

# flag FILE NAME: prints the value of a flag in a manifest, or nothing.
flag() {
    [ ! -f "$1" ] || as_json "$1" | jq -r --arg flag "--$2=" '.spec.containers[0] | .command + .args
        | map(select(startswith($flag)) | ltrimstr($flag)) | last // empty'
}

# set_flag FILE NAME VALUE
# shellcheck disable=SC2016 # the variables are those of jq
set_flag() {
    edit "$1" --arg flag "--$2=" --arg value "$3" \
        '(.spec.containers[0] | .command[]?, .args[]? | select(startswith($flag))) = $flag + $value'
}

# host_path FILE PATH: prints where the node has a path of the manifest's container, or nothing if no volume has it.
host_path() {
    as_json "$1" | jq -r --arg path "$2" '.spec as $pod
        | [$pod.containers[0].volumeMounts[] | .mountPath |= rtrimstr("/")
            | select(.mountPath as $mount | $path + "/" | startswith($mount + "/"))]
        | max_by(.mountPath | length) // empty | . as $mount
        | $pod.volumes[] | select(.name == $mount.name) | .hostPath.path // empty
        | rtrimstr("/") + ($path | ltrimstr($mount.mountPath))'
}

# replace_addresses FILE OLD...: changes 10.0.0.1, but not 10.0.0.10, to the new node's address in each text.
replace_addresses() {
    local old pattern
    for old in "${@:2}"; do
        # A node with two stacks has addresses of both families. Only those of the new address's family change.
        case $old,$NEW_ADDRESS in
            *:*,*:*) pattern="(?<![\\w:])$old(?![\\w:])" ;;
            *.*,*.*) pattern="\\b${old//./\\.}\\b" ;;
            *) continue ;;
        esac
        # shellcheck disable=SC2016 # the variable is that of jq
        edit "$1" --arg old "$pattern" 'walk(if type == "string" then gsub($old; env.NEW_ADDRESS) else . end)'
    done
}

find_encryption_configs() { grep -rlE 'kind"?: *"?EncryptionConfiguration' saved || true; }

list_old_addresses() { jq -r '.items[].status.addresses[]? | select(.type == "InternalIP").address' "$NOTES/planes.json"; }

require_step() {
    [ -e "$NOTES/$1.done" ] || stop "the step '$1' has not succeeded yet" "run '$0 $1' first"
    # In a new shell, the first block of the runbook would select the newest data again.
    [ "$(<"$NOTES/$1.done")" = "$VALUES" ] || stop "the step '$1' ran with $(<"$NOTES/$1.done"), and this shell has $VALUES" \
        "set the same values again, or start again at '$0 configure'"
}

require_new_node() {
    [ ! -e /var/lib/kubelet/config.yaml ] || stop "kubeadm has already set up this node" \
        "if this is the new node and you want to start over, run 'kubeadm reset', and start again at '$0 configure'"
}

# Steps: version and configure

# Objects other than Secrets are seldom encrypted, so a saved configuration is only the second try.
read_objects() {
    local config
    read_backup objects -o json "$@" 2>"$NOTES/errors" && return
    for config in $(find_encryption_configs); do
        read_backup objects -o json --encryption-config "$config" "$@" 2>"$NOTES/errors" && return
    done
    cat "$NOTES/errors" >&2
    stop "can't read '$*' from the backup" "check that rescue.env names the backups of a kubeadm cluster"
}

note_secrets() {
    local newest
    read_backup get /registry/secrets/ --prefix --keys-only --json --quiet 2>"$NOTES/errors" >"$NOTES/secrets.json" ||
        stop "can't list the Secrets of the backup: $(cat "$NOTES/errors")" "fix that, and repeat this step"
    # Bootstrap tokens expire, so a rebuilt cluster may delete them at once.
    jq -r '.key | ltrimstr("/registry/secrets/") | select(startswith("kube-system/bootstrap-token-") | not)' \
        "$NOTES/secrets.json" >"$NOTES/secrets"
    newest=$(jq -rs 'max_by(.mod_revision).key // empty' "$NOTES/secrets.json")
    if [ -n "$newest" ]; then
        read_backup get "$newest" --print-value-only --show-secrets | LC_ALL=C sed -n '1s/^\(k8s:enc\):.*/\1/p' >"$NOTES/encrypted"
    fi
}

# Clients reach the API server at this endpoint. If it is a lost node's own address, it must change.
move_endpoint() {
    local endpoint host port new=$NEW_ADDRESS
    endpoint=$(setting controlPlaneEndpoint)
    # kubeadm accepts HOST, HOST:PORT, IPV6 and [IPV6]:PORT.
    host=$(sed -E 's/^\[(.*)\].*/\1/; s/^([^:]*):[0-9]+$/\1/' <<<"$endpoint")
    if [ -n "$host" ] && ! jq -e --arg host "$host" 'any(.items[].status.addresses[]?; .address == $host)' \
        "$NOTES/planes.json" >/dev/null; then
        echo "Endpoint:    $endpoint, which must lead to $NEW_ADDRESS"
        return
    fi
    port=${endpoint#*"$host"}
    port=${port#]}
    [[ -z $port || $new != *:* ]] || new=[$new]
    # shellcheck disable=SC2016 # the variable is that of jq
    edit kubeadm.yaml --arg endpoint "$new$port" '(.controlPlaneEndpoint | strings) = $endpoint'
    echo "Endpoint:    $NEW_ADDRESS, because clients used a lost node's own address"
}

move_external_etcd() {
    local endpoints
    endpoints=$(sed -E 's/[^,=]*=//g; s/:2380/:2379/g' <<<"${NEW_MEMBERS:?paste the block that sets it again}")
    # Since Kubernetes 1.35, kubeadm stores a second list. It fills that one from the first.
    # shellcheck disable=SC2016 # the variable is that of jq
    edit kubeadm.yaml --arg endpoints "$endpoints" '.etcd.external |= (.endpoints = ($endpoints | split(",")) | del(.httpEndpoints))'
    echo "etcd:        external, at $endpoints"
}

# Prints where the node has the API server's encryption configuration, or nothing.
locate_encryption_config() {
    local api_server=saved$MANIFESTS/kube-apiserver.yaml path configs
    if [ -f $api_server ]; then
        path=$(flag $api_server encryption-provider-config)
        [ -z "$path" ] || host_path $api_server "$path"
        return
    fi
    # Without the saved manifest, a saved configuration is the only trace of a flag that was added by hand.
    mapfile -t configs < <(find_encryption_configs | xargs -r -d '\n' sha256sum | sort -u -k 1,1 | cut -c 67-)
    [ ${#configs[@]} -le 1 ] || stop "there are several encryption configurations: ${configs[*]}" \
        "move those that the API server did not use out of $PWD/saved, and repeat this step"
    echo "${configs[*]#saved}"
}

# `kubeadm join` generates its manifest from these settings. Without the flag, that node would store Secrets in plain text.
keep_encryption() {
    local path
    [[ $(setting apiServer.extraArgs) != *'"encryption-provider-config"'* ]] || return 0
    path=$(locate_encryption_config)
    [ -n "$path" ] || return 0
    # Up to v1beta3, the flags are a map.
    # shellcheck disable=SC2016 # the variable is that of jq
    edit kubeadm.yaml --arg path "$path" '
        .apiServer.extraArgs += if .apiVersion | endswith("v1beta3") then {"encryption-provider-config": $path}
            else [{name: "encryption-provider-config", value: $path}] end
        | .apiServer.extraVolumes += [{name: "encryption", hostPath: $path, mountPath: $path, readOnly: true, pathType: "File"}]'
    echo "Encryption:  $path, which each control-plane node needs"
}

# kubectl is not installed yet.
version() {
    mkdir -p "$NOTES"
    read_objects -n kube-system configmap kubeadm-config | jq -r '(.items[0] // .).data.ClusterConfiguration' |
        grep '^kubernetesVersion:'
}

configure() {
    local api_server=saved$MANIFESTS/kube-apiserver.yaml port taints version addresses
    require_new_node
    command -v kubectl >/dev/null || stop "kubectl is not installed" "install it in the version that '$0 version' prints"
    rm -rf "$NOTES"
    mkdir -m 700 "$NOTES"
    read_objects -n kube-system configmap kubeadm-config kubelet-config >"$NOTES/settings.json"
    read_objects -n kube-system configmap extension-apiserver-authentication >"$NOTES/ca.json"
    jq -er '(.items[0] // .).data["client-ca-file"]' "$NOTES/ca.json" >"$NOTES/ca.crt"
    read_objects nodes -l node-role.kubernetes.io/control-plane >"$NOTES/planes.json"
    read_objects -A "$KINDS" >"$NOTES/objects.json"
    note_secrets

    # The taints are those of the node that took the backup, apart from those that describe its state.
    taints=$(jq -c --arg address "$(flag "$api_server" advertise-address)" '
        (.items | map(select(any(.status.addresses[]?; .address == $address))) + .)[0].spec.taints // []
        | map(select(.key | test("^node\\.(cloudprovider\\.)?kubernetes\\.io/") | not))' "$NOTES/planes.json")
    port=$(flag "$api_server" secure-port)
    # The ConfigMap can have further entries, such as the ClusterStatus of kubeadm 1.21 and older.
    jq -er '.items[].data.ClusterConfiguration // empty' "$NOTES/settings.json" >kubeadm.yaml
    version=$(setting apiVersion)
    echo "Kubernetes:  $(setting kubernetesVersion)"
    move_endpoint
    # The next upgrade writes these settings into the manifests.
    mapfile -t addresses < <(list_old_addresses)
    replace_addresses kubeadm.yaml "${addresses[@]}"
    if has_external_etcd; then move_external_etcd; fi
    keep_encryption
    jq -er '"---", (.items[].data.kubelet // empty), "---"' "$NOTES/settings.json" >>kubeadm.yaml
    cat >>kubeadm.yaml <<END
apiVersion: $version
kind: InitConfiguration
localAPIEndpoint:
  advertiseAddress: $NEW_ADDRESS
  bindPort: ${port:-6443}
nodeRegistration:
  name: $NEW_NAME
  taints: $taints
END
    echo "Old nodes:   $(jq -r '.items | map(.metadata.name) | join(" ")' "$NOTES/planes.json"), which $NEW_NAME replaces"
    if [ -f "$api_server" ]; then
        echo "Manifests:   saved"
    else
        echo "Manifests:   NOT SAVED, so edits by hand and other static pods will be missing"
    fi
}

# Step: files

# Creates a directory and its missing parents with their saved modes, so that a private folder stays private.
make_directory() {
    [ ! -d "$1" ] || return 0
    make_directory "$(dirname "$1")"
    mkdir "$1"
    [ ! -d "saved$1" ] || chmod --reference "saved$1" "$1"
}

# put_back PATH [TAR_FLAG...]
put_back() {
    make_directory "$(dirname "$1")"
    tar -C saved -c "${1#/}" | tar -C / -xp --keep-directory-symlink "${@:2}"
}

# Backups follow links. So where pki was a link to the certificate directory, either name can have the saved files.
link_pki() {
    [ "$1" != $KUBERNETES/pki ] || return 0
    make_directory "$1"
    [ ! -d saved$KUBERNETES/pki ] || chmod --reference saved$KUBERNETES/pki "$1"
    [ -L $KUBERNETES/pki ] || [ ! -d $KUBERNETES/pki ] || rmdir $KUBERNETES/pki
    ln -sfnT "$1" $KUBERNETES/pki
}

put_back_certificates() {
    local pki file required=(ca.crt ca.key sa.key sa.pub front-proxy-ca.crt front-proxy-ca.key)
    local own=(apiserver apiserver-kubelet-client front-proxy-client)
    pki=$(setting certificatesDir)
    if ! has_external_etcd; then
        required+=(etcd/ca.crt etcd/ca.key)
        own+=(apiserver-etcd-client etcd/server etcd/peer etcd/healthcheck-client)
    fi
    # kubeadm would silently create a missing CA.
    for file in "${required[@]}"; do
        [ -f "saved$pki/$file" ] || [ -f "saved$KUBERNETES/pki/$file" ] || stop "the saved files lack $pki/$file" \
            "put your own copy at $PWD/saved$pki/$file, or see 'If the keys are lost' in the runbook"
    done
    link_pki "$pki"
    [ ! -d saved$KUBERNETES ] || put_back $KUBERNETES
    [ ! -d "saved$pki" ] || put_back "$pki"
    # These files name the old node.
    for file in "${own[@]}"; do rm -f "$pki/$file".{crt,key}; done
    rm -f $KUBERNETES/{admin,super-admin,kubelet,bootstrap-kubelet,scheduler,controller-manager}.conf
}

adapt_manifests() {
    local api_server=$MANIFESTS/kube-apiserver.yaml etcd=$MANIFESTS/etcd.yaml address manifest
    address=$(flag $api_server advertise-address | grep .)
    for manifest in "$MANIFESTS"/*; do replace_addresses "$manifest" "$address"; done
    if has_external_etcd; then
        set_flag $api_server etcd-servers "$(setting 'etcd.external.endpoints | join(",")')"
    else
        set_flag $etcd name "$NEW_NAME"
        set_flag $etcd initial-cluster "$NEW_NAME=$(flag $etcd initial-advertise-peer-urls)"
    fi
}

# A file that this host has already stays: it can belong to the new system, or to a new etcd member.
put_back_volumes() {
    local manifest paths path
    for manifest in "$MANIFESTS"/*; do
        paths=$(as_json "$manifest" | jq -r '.spec.volumes[]?.hostPath.path // empty')
        while read -r path; do
            [[ $path != /?* || $path == "$KUBERNETES"/* || ! -e saved$path ]] || put_back "$path" --skip-old-files
        done <<<"$paths"
        # The kubelet creates such a file, for example an audit log, but not its folder.
        as_json "$manifest" | jq -r '.spec.volumes[]?.hostPath | select(.type == "FileOrCreate").path' |
            while read -r path; do make_directory "$(dirname "$path")"; done
    done
}

files() {
    local version
    require_step configure
    require_new_node
    rm -f "$NOTES"/{files,restore}.done "$NOTES/started"
    version=$(kubeadm version --output short)
    [ "${version%.*}" = "$(setting kubernetesVersion | cut -d . -f 1,2)" ] ||
        stop "this is kubeadm $version" "install kubeadm, the kubelet and kubectl $(setting kubernetesVersion)"
    # The saved manifests then replace the generated ones.
    kubeadm init phase control-plane all --config kubeadm.yaml >/dev/null
    has_external_etcd || kubeadm init phase etcd local --config kubeadm.yaml >/dev/null
    put_back_certificates
    adapt_manifests
    put_back_volumes
    kubeadm init phase certs all --config kubeadm.yaml >/dev/null
    echo "The old CAs are in $(setting certificatesDir), and $MANIFESTS has:" "$(cd $MANIFESTS && echo *)"
}

# Step: restore

restore() {
    local etcd=$MANIFESTS/etcd.yaml data wal
    require_step files
    require_new_node
    if has_external_etcd; then
        echo "etcd is external, so this node has no data to restore."
        return
    fi
    data=$(host_path $etcd "$(flag $etcd data-dir)")
    [ -n "$data" ] || stop "no volume in $etcd has the --data-dir" "correct that file, and repeat this step"
    wal=$(flag $etcd wal-dir)
    [ -z "$wal" ] || set -- --wal-dir "$(host_path $etcd "$wal")" "$@"
    mkdir -p "$(dirname "$data")"
    read_backup restore --data-dir "$data" --replace \
        --name "$NEW_NAME" --initial-cluster "$(flag $etcd initial-cluster)" "$@"
}

# Step: start

# Without one of its files, the API server would exit, and kubeadm would only report a timeout.
require_api_server_files() {
    local api_server=$MANIFESTS/kube-apiserver.yaml name path
    while IFS='=' read -r name path; do
        path=$(host_path $api_server "$path")
        [ -z "$path" ] || [ -e "$path" ] || stop "the API server needs $path for $name, and the backup lacks it" \
            "put your own copy there, or delete that flag from $api_server. Then repeat this step"
    done < <(grep -oE -- "--[a-z-]*(file|config)=/[^\"' ]*" $api_server)
}

# A webhook that must pass each write has lost its pods too. kubeadm would only report that its writes time out.
explain_webhook() {
    local probe=(--dry-run=server --request-timeout 40s) errors name found
    errors=$({ kubectl -n kube-system create secret generic rebuild-probe "${probe[@]}"
        kubectl -n kube-system create configmap rebuild-probe "${probe[@]}"
        kubectl label node "$NEW_NAME" rebuild-probe=true "${probe[@]}"; } 2>&1) || true
    name=$(grep -oPm 1 'failed calling webhook "\K[^"]+' <<<"$errors") || return 0
    found=$(kubectl get mutatingwebhookconfigurations,validatingwebhookconfigurations --output json | jq -r --arg name "$name" \
        '[.items[] | select(any(.webhooks[]?; .name == $name)) | "\(.kind | ascii_downcase)/\(.metadata.name)"] | join(" ")')
    stop "the admission webhook $name does not answer, and blocks the writes of kubeadm" "save and delete it with: \
export KUBECONFIG=$KUBECONFIG; kubectl get $found -o yaml > $name.yaml && kubectl delete $found. Then repeat this step. \
When its pods run again, put it back with: kubectl create -f $name.yaml"
}

# The old CA signs the kubeconfig, so only an API server of the old cluster can answer. At the endpoint, `kubeadm init` would
# change that cluster. At an old address, it shows that the workloads and the backup job would run twice in one network.
require_old_cluster_gone() {
    local address port
    kubeadm init phase kubeconfig admin --config kubeadm.yaml >/dev/null
    ! kubectl get --raw /version --request-timeout 5s &>/dev/null ||
        stop "a running API server answers at $(setting controlPlaneEndpoint)" \
            "point that name or load balancer at $NEW_ADDRESS only, and repeat this step"
    port=$(flag $MANIFESTS/kube-apiserver.yaml secure-port)
    for address in $(list_old_addresses); do
        [[ $address != *:* ]] || address=[$address]
        ! kubectl --server "https://$address:$port" get --raw /version --request-timeout 2s &>/dev/null ||
            stop "the old cluster still runs at $address" \
                "for a rehearsal, move this node to an isolated network. Otherwise, repair the old cluster: see 'Disaster recovery'"
    done
}

start() {
    local ignored data name
    require_step restore
    require_api_server_files
    data=$(setting etcd.local.dataDir)
    ignored=DirAvailable-${data//\//-}$(printf ',FileAvailable--etc-kubernetes-manifests-%s.yaml' \
        etcd kube-apiserver kube-controller-manager kube-scheduler)
    # The cluster ran with its etcd's version, even if this patch release of kubeadm asks for a newer one.
    ignored+=,ExternalEtcdVersion
    if [ -e "$NOTES/started" ]; then
        ignored+=$(printf ',Port-%s' "$(flag $MANIFESTS/kube-apiserver.yaml secure-port)" 2379 2380 10250 10257 10259)
    else
        require_old_cluster_gone
        touch "$NOTES/started"
    fi
    # The data has the add-ons with their settings. If `init` uploaded its configuration, it would store the skipped
    # add-ons as disabled, and `kubeadm upgrade` would leave them out.
    kubeadm init --config kubeadm.yaml --ignore-preflight-errors "$ignored" \
        --skip-phases control-plane,etcd,upload-config/kubeadm,addon,show-join-command || {
        explain_webhook
        stop "kubeadm init has failed" "fix the error above, and repeat this step. After a timeout, check that the \
endpoint leads to $NEW_ADDRESS, and read 'journalctl -u kubelet' and the logs in /var/log/pods"
    }
    kubeadm init phase upload-config kubeadm --config kubeadm.yaml
    # A backup Job that seems to run on a lost node would block the CronJob.
    for name in $(jq -r '.items[].metadata.name' "$NOTES/planes.json"); do
        [ "$name" = "$NEW_NAME" ] || kubectl delete node "$name" --ignore-not-found
    done
}

# Step: prove. Each check prints one line, and fails without evidence.

check_objects() {
    local served old missing
    served=$(kubectl get "$KINDS" --all-namespaces --output json) || { echo "the API server lists no objects"; return 1; }
    # Controllers may delete the objects that are left out here.
    old=$(jq '.items | map(select(.metadata | .deletionTimestamp or .ownerReferences | not))' "$NOTES/objects.json") || return
    missing=$(jq -rs 'INDEX(.[0].items[].metadata; .uid) as $served | .[1] | map(select($served[.metadata.uid] | not))
        | .[:5] | map("\(.kind)/\(.metadata.name)") | join(", ")' <<<"$served$old") || return
    [ -z "$missing" ] || { echo "this is not the data of the backup: it lacks the old $missing"; return 1; }
    echo "the API server has the $(jq length <<<"$old") namespaces and workloads of the backup"
}

check_ca() {
    kubectl --certificate-authority "$NOTES/ca.crt" get --raw /version >/dev/null ||
        { echo "the API server has no certificate of the old CA, so old kubeconfigs and workers can't connect"; return 1; }
    echo "the API server has a certificate of the old CA"
}

check_old_secrets() {
    local served count
    served=$(kubectl get secrets --all-namespaces --output json | jq -r '.items[].metadata | "\(.namespace)/\(.name)"') ||
        { echo "the API server can't read the Secrets: give it the old --encryption-provider-config"; return 1; }
    [ -s "$NOTES/secrets" ] || { echo "the backup has no Secret to read"; return; }
    count=$(grep -cxFf "$NOTES/secrets" <<<"$served") || { echo "the API server has no Secret of the backup"; return 1; }
    echo "the API server can read $count of the backup's $(wc -l <"$NOTES/secrets") Secrets"
}

check_new_secrets() {
    local probe metrics encrypted='^apiserver_storage_transformation_operations_total\{(resource="secrets",)?'
    encrypted+='status="OK",transformation_type="to_storage",transformer_prefix="k8s:enc:'
    if ! probe=$(kubectl -n kube-system create secret generic "rebuild-probe-$RANDOM" --output name) ||
        ! kubectl -n kube-system delete "$probe" --wait=false >/dev/null || ! metrics=$(kubectl get --raw /metrics); then
        echo "can't tell how the API server stores a new Secret"
        return 1
    elif grep -qE "$encrypted" <<<"$metrics"; then
        echo "new Secrets are encrypted"
    elif [ -s "$NOTES/encrypted" ]; then
        echo "new Secrets are stored in plain text: give the API server the old --encryption-provider-config"
        return 1
    else
        echo "new Secrets are not encrypted, and the backup shows no encryption either"
    fi
}

prove() {
    local check line failed=
    require_step configure
    for check in check_objects check_ca check_old_secrets check_new_secrets; do
        if line=$($check); then echo "ok:     $line"; else echo "FAILED: $line" && failed=yes; fi
        # The last check writes, which it must not do in a foreign cluster.
        [ $check != check_objects ] || [ -z "$failed" ] || break
    done
    [ -z "$failed" ] || stop "the cluster is not back as it was" "see 'If the proof fails' in the runbook"
    echo "The cluster is back."
}

# Step: resume

# Prints the warnings about a Job and its pods. They say why a pod can't be created or started.
list_warnings() {
    kubectl -n kube-system get events --field-selector type=Warning --output json | jq -r --arg job "${1#*/}" \
        '.items[] | select(.involvedObject.name + "-" | startswith($job + "-")) | "\(.reason): \(.message)"'
}

# `kubectl wait` can wait for only one condition, and would go on waiting for a Job that has failed.
wait_for_job() {
    local deadline=$((SECONDS + 1800)) end warning shown=
    local conditions='.status.conditions // [] | map(select(.status == "True" and (.type | IN("Complete", "Failed"))))[0]'
    echo "Waiting for $1. To watch it, run: kubectl -n kube-system logs --follow $1"
    while :; do
        end=$(kubectl -n kube-system get "$1" --output json | jq -r "$conditions // empty"' | "\(.type): \(.message)"')
        while read -r warning; do
            [[ $shown == *"$warning"* ]] || echo "warning: $warning" >&2
            shown+=$warning
        done < <(list_warnings "$1")
        [[ -z $end && $SECONDS -lt $deadline ]] || break
        sleep 2
    done
    # A Job that has passed its deadline has no pod left. Without the selector, kubectl would wait for one.
    kubectl -n kube-system logs --selector "job-name=${1#*/}" --tail -1 || true
    [[ $end != Complete:* ]] || return 0
    [ -n "$end" ] || stop "the backup has not ended in 30 minutes" "run 'kubectl -n kube-system delete $1', fix the cause above, \
and repeat this step"
    stop "the backup has failed:${end#Failed:}" "fix the cause above, and repeat this step. If the cluster's bucket is gone, \
see 'If the bucket is lost' in the runbook"
}

resume() {
    local job
    [ -e "$NOTES/prove.done" ] || stop "the step 'prove' has not succeeded in $PWD" "run 'cd /root', or '$0 prove' first"
    job=$(kubectl -n kube-system get cronjob backup-etcd --ignore-not-found --output name)
    if [ -z "$job" ]; then
        echo "The cluster has no CronJob backup-etcd. Run one backup with the settings of your job, and --allow-other-cluster."
        return
    fi
    # Retries would only delay the error.
    job=$(kubectl -n kube-system create job "take-over-$RANDOM" --from "$job" --dry-run=client --output json |
        jq '.spec.backoffLimit = 0 | .spec.template.spec.containers[0].args += ["--allow-other-cluster"]' |
        kubectl -n kube-system create --filename - --output name)
    wait_for_job "$job"
}

step=${1:-}
trap '[ $BASH_SUBSHELL -gt 0 ] || stop "the step $step has stopped at the error above" "fix its cause, and repeat this step"' ERR
case $step in
    version | configure | files | restore | start | prove) ;;
    # It may follow days later, in a shell without the values.
    resume) resume; exit ;;
    *) sed -n '2,13s/^# \?//p' "$0" >&2 && exit 2 ;;
esac
for name in NEW_NAME NEW_ADDRESS RESTORE_AT; do
    [ -n "${!name:-}" ] || stop "$name is not set in this shell" "paste the first block of the runbook again, with your values"
done
command -v jq >/dev/null || stop "jq is not installed" "install it, and repeat this step"
[[ -f rescue.env && -d saved ]] || stop "$PWD needs the file rescue.env and the folder saved" "run 'cd /root', and finish 'Open the backups' first"
[[ $(ip -oneline address) == *" $NEW_ADDRESS/"* ]] ||
    stop "this host does not have the address $NEW_ADDRESS" "set NEW_ADDRESS to its own, and start again with '$0 configure'"

# Kubernetes names a node in lower case. With capitals, the new node would count as a lost one.
export NEW_NAME=${NEW_NAME,,} NEW_ADDRESS

VALUES="NEW_NAME=$NEW_NAME NEW_ADDRESS=$NEW_ADDRESS RESTORE_AT=$RESTORE_AT"
"$@"
echo "$VALUES" >"$NOTES/$step.done"
