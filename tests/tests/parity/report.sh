#!/bin/sh
# Prints what a step sees, in lines of the form `STEP TOPIC NAME: VALUE`. The topics `owner` and `user` need more than
# one user ID. $STEP is the name of the step.

# Usage: show NAME COMMAND...
show() {
  name=$1
  shift
  echo "$STEP $name: $("$@" 2> /dev/null | tr -s ' \t\n' '   ' | sed 's/ $//')"
}
succeeds() { if sh -c "$1" > /dev/null 2>&1; then echo yes; else echo no; fi; }
try() { show "$1" succeeds "$2"; }
# Prints a mask of /proc/self/status without the signals 32 and 33, which the C library reserves. Docker's containers
# ignore signal 32 if the daemon was started with `posix_spawn`.
signals() { printf '%x\n' $((0x$(grep "^$1:" /proc/self/status | cut -f 2) & ~0x180000000)); }

show "process directory" pwd
show "process umask" umask
show "process blocked signals" signals SigBlk
show "process ignored signals" signals SigIgn
show "process environment" sh -c "env | grep -E '^(HOME|HOSTNAME|PATH|TWICE|EMPTY)=' | sort"
show "user IDs" id
show "user file capability" /u/programs/grep CapEff /proc/self/status
try "user reads a private file" "cat /u/private"
try "user reads a file with an ACL" "cat /u/acl"
try "user writes to the root directory" "touch /new"
try "user writes to a volume of the image" "touch /data/new"
try "process writes to a volume" "touch /home/app/new/disk/$STEP /memory/$STEP"
try "process writes to /dev/stdout" "echo > /dev/stdout"
try "process opens a terminal" "exec 3<> /dev/ptmx"
# shellcheck disable=SC2016
show "user may ping" awk -v group="$(id -g)" '{print ($1 <= group && group <= $2)}' /proc/sys/net/ipv4/ping_group_range
show "process lowest port" cat /proc/sys/net/ipv4/ip_unprivileged_port_start
show "shared memory" ls /dev/shm
try "shared IPC namespace" "readlink /proc/self/ns/ipc | cmp - /dev/shm/from-sidecar"
[ "$STEP" = root ] || exit 0
touch /dev/shm/from-step

show "file names" sh -c "cd /u && find . | sort"
find /u ! -type d | while read -r path; do
  show "file $path" stat -c '%F %h %s %y' "$path"
  show "owner $path" stat -c '%u:%g %A' "$path"
done
for path in / /tmp /u/sticky /u/setgid /u/read-only /u/unlisted /data /home/app /home/app/new /work/dir /workspace; do
  show "owner $path" stat -c '%u:%g %A' "$path"
done
show "owner of a file with a large group" stat -c %u /large-group
show "file in a volume of the image" cat /data/seed
try "file rename of a directory" "mv /u/opaque /u/moved && test -f /u/moved/new"
show "file content of a recreated directory" sh -c "rm -r /u/read-only && mkdir /u/read-only && ls -a /u/read-only"
try "user changes an owner" "chown 5:6 /u/linked"
show "user after su" su app -c id

for path in / /proc /proc/sys /sys /dev /dev/pts /dev/shm /dev/mqueue /etc/hosts /etc/hostname /etc/resolv.conf \
  /data /memory /home/app/new/disk /workspace /tekton/bin /tekton/creds /tekton/results /tekton/scripts; do
  show "mount $path" sh -c "grep ' $path ' /proc/mounts | tail -n 1 | cut -d ' ' -f 4 | grep -owE '^r[ow]|noexec'"
done
show "mount types" stat -f -c %T / /proc /sys /dev /dev/pts /dev/shm /memory
try "mount of an image volume is no overlay" "stat -f -c %T /data | grep -v overlay"
show "mount sizes" stat -f -c '%b %S' /dev/shm /memory

for path in /dev/*; do
  # Docker creates this link on some kernels, but masks its target.
  [ "$path" != /dev/core ] || continue
  show "device $path" stat -c '%N %A %t,%T' "$path"
done

show "etc modes" stat -c %A /etc/hosts /etc/hostname /etc/resolv.conf
show "etc hostname" cat /etc/hostname
# Versions of Docker write the same address as fe00::0 or as fe00::.
show "etc hosts" sh -c "grep -E 'localhost|ip6-|alias.test|image' /etc/hosts | sed 's/::0/::/'"
try "etc hosts has the address of eth0" "ip -4 address show eth0 | grep -F \"inet \$(hostname -i)/\""
show "etc resolv.conf" sh -c "grep -E '^(search|options)' /etc/resolv.conf | sort"
show "etc mtab" readlink /etc/mtab

# shellcheck disable=SC2016
show "limit open files" awk '/^Max open files/ {print ($4 == $5 || $4 == 1048576 ? "highest" : $4)}' /proc/self/limits
# shellcheck disable=SC2016
show "limit processes" awk '/^Max processes/ {print ($3 == $4 ? "highest" : $3)}' /proc/self/limits
show "limit stack" sh -c "ulimit -s"
show "limit out-of-memory score" cat /proc/self/oom_score_adj
