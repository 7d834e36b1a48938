#!/bin/bash
# The checks of the journey `systemd`. They run as root inside of the virtual machine, in a service without delegation.
# shellcheck disable=SC2016 # The scripts of steps are expanded in their containers.
set -u
export HOME=/root NO_COLOR=1 KUBECONFIG=/dev/null
mkdir -m 777 /work && cd /work || exit
unit=/sys/fs/cgroup/system.slice/tenon-agent.service
limits='20000 100000 67108864'

fail() {
    echo "$*"
    exit 1
}

wait_until() {
    for _ in $(seq 100); do
        "$@" && return
        sleep 2
    done
    fail "timed out: $*"
}

# expect FILE TEXT
expect() { grep -qF -- "$2" "$1" || fail "\"$2\" is missing in: $(cat "$1")"; }

# Writes NAME.json, a TaskRun whose step has a script and further fields: task NAME SCRIPT FIELDS
task() {
    jq -n --arg script "$2" --argjson fields "$3" '{
        apiVersion: "tekton.dev/v1", kind: "TaskRun", metadata: {generateName: "check-"},
        spec: {taskSpec: {steps: [{name: "check", image: "localhost/busybox:1", $script} + $fields]}}
    }' >"$1.json"
}

create_image() {
    mkdir -p image/root/{bin,tmp} && cd image || return
    cp /bin/busybox root/bin/ && chroot root /bin/busybox --install -s /bin
    mkdir -p root/opt/directory && touch root/opt/directory/file
    tar -C root -cf layer.tar .
    jq -n --arg id "sha256:$(sha256sum layer.tar | cut -d' ' -f1)" \
        '{architecture: "amd64", os: "linux", config: {}, rootfs: {type: "layers", diff_ids: [$id]}}' >config.json
    echo '[{"Config": "config.json", "RepoTags": ["localhost/busybox:1"], "Layers": ["layer.tar"]}]' >manifest.json
    tar -cf ../image.tar manifest.json config.json layer.tar
    cd .. || return
}

create_tasks() {
    local show='echo limits: $(cd /sys/fs/cgroup; cat cpu.max memory.max pids.max)'
    local limited='{
        "computeResources": {"requests": {"cpu": "200m"}, "limits": {"cpu": "200m", "memory": "64Mi"}},
        "securityContext": {"runAsUser": 1000}
    }'
    task show "$show" "$limited"
    # The step waits until a check kills `sleep`, and then exceeds each of its limits.
    task exceed "sleep 3600 || true; $show"'
        cd /sys/fs/cgroup
        echo "weight: $(cat cpu.weight)"
        until grep -q "nr_throttled [1-9]" cpu.stat; do :; done; echo "CPU is limited"
        (for i in $(seq 30); do sleep 600 & done) || true
        read -r _ refused <pids.events; [ "$refused" -gt 0 ] && echo "processes are limited"
        exec dd if=/dev/zero of=/dev/null bs=100M count=1' "$limited"
    task allocate 'dd if=/dev/zero of=/dev/null bs=600M count=1' '{}'
    task crash 'kill -KILL $$' '{}'
    task remove 'rm -rf /opt/directory && mkdir /opt/directory && [ ! -e /opt/directory/file ]' '{}'
}

install_services() {
    ln -s /journey/tenon /usr/bin/tenon
    tenon version || fail "the program does not run on Debian 12; build it with glibc 2.36 or older"
    cp /journey/systemd/*.service /etc/systemd/system/
    mkdir -p /etc/tenon /etc/systemd/system/tenon-agent.service.d
    # In an emulated machine, a restart of the agent can take longer than the default lease.
    echo TENON_COORDINATOR_LEASE_MS=300000 >/etc/tenon/coordinator.env
    # udev does this on a complete system.
    chmod 666 /dev/net/tun
    create_image
    create_tasks
    TENON_IMAGES_DIR=/var/tmp/images-root tenon images load image.tar
    runuser -u ci -- env HOME=/home/ci TENON_IMAGES_DIR=/var/tmp/images-ci tenon images load image.tar
    systemctl daemon-reload
    systemctl start tenon-coordinator
}

# Starts the agent with the overrides that the manual describes: start_agent USER BACKEND
start_agent() {
    systemctl stop tenon-agent
    printf '[Service]\nUser=%s\nMemoryMax=400M\nRestart=on-failure\n' "$1" \
        >/etc/systemd/system/tenon-agent.service.d/override.conf
    printf 'TENON_AGENT_BACKEND=%s\nTENON_AGENT_PIDS_LIMIT=20\nTENON_IMAGES_DIR=/var/tmp/images-%s\n' "$2" "$1" \
        >/etc/tenon/agent.env
    systemctl daemon-reload
    systemctl start tenon-agent
}

# Runs NAME.json on the cluster, and writes the events to NAME.log.
run_on_cluster() {
    TENON_SERVER=https://127.0.0.1:7070 TENON_TOKEN=$(cat /var/lib/tenon/admin.token) \
        timeout 400 tenon run -o json -f "$1.json" >"$1.log" 2>&1
}

agent_pid() { systemctl show --value -p MainPID tenon-agent; }

# Succeeds if an agent other than the process $1 is connected, and sets `agent` to its process ID.
has_new_agent() {
    agent=$(agent_pid)
    [ "$agent" != "$1" ] && journalctl --quiet "_PID=$agent" | grep -q 'connected to'
}

has_limits() { [ "$(cd "$1" && cat cpu.max memory.max pids.max 2>&1 | xargs)" = "$limits 20" ]; }

# Sets `sleeper` to the process `sleep` of a step below the agent's unit, and `group` to its control group.
find_sleeping_step() {
    for group in "$unit"/tenon-container-*; do
        [ -d "$group" ] || continue
        while read -r sleeper; do
            grep -qsx sleep "/proc/$sleeper/comm" && return
        done <"$group/cgroup.procs"
    done
    return 1
}

limits_hold_across_restarts() {
    start_agent "$1" containers
    run_on_cluster exceed &
    wait_until find_sleeping_step
    systemd-run --quiet --wait true
    systemctl daemon-reload
    has_limits "$group" || fail "systemd has removed the limits of the step"

    agent=$(agent_pid)
    systemctl restart tenon-agent
    wait_until has_new_agent "$agent"
    has_limits "$group" || fail "the step has no limits after a restart"
    kill -KILL "$agent"
    wait_until has_new_agent "$agent"
    has_limits "$group" || fail "the step has no limits after a crash"

    kill "$sleeper" || fail "the step did not survive the restarts"
    wait
    for text in "limits: $limits 20" 'weight: 29' 'CPU is limited' 'processes are limited' OOMKilled; do
        expect exceed.log "$text"
    done
    [ "$(agent_pid)" = "$agent" ] || fail "the agent has stopped"
}

the_memory_limit_of_the_unit_kills_only_the_step() {
    agent=$(agent_pid)
    run_on_cluster allocate
    [ $? = 5 ] || fail "the step did not fail: $(cat allocate.log)"
    expect allocate.log OOMKilled
    [ "$(agent_pid)" = "$agent" ] || fail "the agent has stopped"
}

the_host_backend_recognises_a_lack_of_memory() {
    start_agent root host
    the_memory_limit_of_the_unit_kills_only_the_step
    run_on_cluster crash
    expect crash.log 'killed by signal 9'
    ! grep OOMKilled crash.log || fail "a signal was reported as a lack of memory"
}

# A shell command for a local run that prints the limits of its step.
show_limits='TENON_IMAGES_DIR=/var/tmp/images-$(id -un) tenon run --backend containers -o json -f /work/show.json'

a_login_shell_has_limits() {
    runuser -l "$1" -c "grep session- /proc/self/cgroup && $show_limits" >login.log 2>&1
    expect login.log "limits: $limits"
}

a_service_without_delegation_is_told_a_command_that_works() {
    sh -c "$show_limits" >service.log 2>&1
    expect service.log 'steps run without limits'
    expect service.log 'systemd-run --scope -p Delegate=yes'
    # Two runs share their group with each other and with their shell.
    echo "$show_limits >first.log 2>&1 & $show_limits >second.log 2>&1; wait" >two-runs.sh
    systemd-run --quiet --scope -p Delegate=yes sh two-runs.sh
    expect first.log "limits: $limits"
    expect second.log "limits: $limits"
}

a_container_with_a_cgroup_namespace_has_limits() {
    echo "umount /sys/fs/cgroup && mount -t cgroup2 none /sys/fs/cgroup && $show_limits; true" >container.sh
    systemd-run --quiet --scope -p Delegate=yes unshare --cgroup --mount sh container.sh >container.log 2>&1
    expect container.log "limits: $limits"
}

# The state directory is on an overlay, as in a container without a volume. Linux 6.1 has no user attributes on tmpfs.
a_step_removes_a_directory_of_its_image() {
    mkdir -p overlay/{lower,upper,work,state}
    mount -t overlay -o lowerdir=overlay/lower,upperdir=overlay/upper,workdir=overlay/work none overlay/state
    TENON_IMAGES_DIR=/var/tmp/images-root tenon run --state-dir overlay/state --backend containers -f remove.json
}

failures=0
check() {
    local start=$SECONDS
    if ("$@") >check.log 2>&1; then
        echo "ok: $* ($((SECONDS - start)) s)"
    else
        failures=$((failures + 1))
        echo "FAILED: $*"
        cat check.log
        journalctl --quiet --no-pager --lines 15 --identifier tenon
    fi
}

check install_services
[ "$failures" = 0 ] || exit
for user in root ci; do
    check limits_hold_across_restarts "$user"
    check the_memory_limit_of_the_unit_kills_only_the_step
done
check the_host_backend_recognises_a_lack_of_memory
systemctl stop tenon-agent tenon-coordinator
check a_step_removes_a_directory_of_its_image
check a_login_shell_has_limits root
check a_login_shell_has_limits ci
check a_service_without_delegation_is_told_a_command_that_works
check a_container_with_a_cgroup_namespace_has_limits
[ "$failures" = 0 ] && echo 'all checks passed'
# The machine is switched off next. This waits until the serial port has sent all output.
stty -F /dev/ttyS1 drain sane
