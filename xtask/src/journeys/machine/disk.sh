#!/bin/sh
# Builds the virtual machine of the journey `systemd` as root: disk.sh DIRECTORY
# The results in the directory are `kernel` and `disk`, a Debian 12 with systemd.
set -eu
umask 022
cd "$1"
export DEBIAN_FRONTEND=noninteractive LC_ALL=C PATH="$PATH:/usr/sbin:/sbin"

if [ ! -d base ]; then
    rm -rf base.partial
    debootstrap --variant=minbase bookworm base.partial
    mv base.partial base
fi
rm -rf root
cp -a base root

inside() { unshare --mount --pid --fork --mount-proc=root/proc chroot root "$@"; }
printf '#!/bin/sh\nexit 101\n' >root/usr/sbin/policy-rc.d
chmod +x root/usr/sbin/policy-rc.d
inside apt-get update -q
inside apt-get install -q -y --no-install-recommends -o Dpkg::Options::=--force-unsafe-io \
    systemd dbus dbus-user-session libpam-systemd kmod passt uidmap busybox-static jq

# The kernel contains the drivers for NVMe and ext4. It is only unpacked, because it needs no initial RAM disk.
package=$(inside apt-cache depends linux-image-cloud-amd64 | sed -n 's/ *Depends: //p')
inside sh -c "cd /tmp && apt-get download -q $package"
dpkg-deb --extract root/tmp/linux-image-*.deb root/tmp/kernel
mv root/tmp/kernel/lib/modules root/usr/lib/
mv root/tmp/kernel/boot/vmlinuz-* kernel
inside depmod "${package#linux-image-}"
printf 'overlay\ntun\n' >root/etc/modules-load.d/tenon.conf

inside useradd --create-home ci
echo machine >root/etc/hostname
printf '127.0.0.1 localhost machine\n' >root/etc/hosts
: >root/etc/resolv.conf
rm -rf root/tmp/* root/var/cache/apt root/var/lib/apt/lists root/etc/systemd/system/timers.target.wants

# The second disk contains the files of the journey.
mkdir root/journey
cat >root/etc/systemd/system/journey.service <<'UNIT'
[Unit]
Requires=multi-user.target
After=multi-user.target
SuccessAction=poweroff-immediate
FailureAction=poweroff-immediate

[Service]
Type=oneshot
ExecStart=mount -o ro /dev/nvme0n2 /journey
ExecStart=bash /journey/checks.sh
StandardOutput=tty
TTYPath=/dev/ttyS1
UNIT

rm -f disk.partial
mkfs.ext4 -q -d root disk.partial 4G
rm -rf root
mv disk.partial disk
