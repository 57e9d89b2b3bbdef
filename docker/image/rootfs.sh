#!/bin/sh
# Assembles the image's file system in /rootfs: the binary, the libraries it links, root certificates and a user.
# Usage, in a build stage, from the root of the repository: rootfs.sh BINARY
set -eu
install -D -m 755 "$1" /rootfs/usr/bin/metlog
# Fails here, and not in production, if the binary needs a newer glibc than this stage has.
/rootfs/usr/bin/metlog check --config docker/image/metlog.toml
install -D -m 644 docker/image/metlog.toml /rootfs/etc/metlog/metlog.toml
install -D -m 644 -t /rootfs/usr/share/doc/metlog LICENSE-*
install -d /data /rootfs/var/lib/dpkg/status.d
install -d -m 1777 /rootfs/tmp

packages=ca-certificates
cp -L --parents /etc/ssl/certs/ca-certificates.crt /rootfs
# Kafka's TLS uses OpenSSL, which looks for them here.
install -d /rootfs/usr/lib/ssl
ln -s /etc/ssl/certs/ca-certificates.crt /rootfs/usr/lib/ssl/cert.pem
for library in $(ldd /rootfs/usr/bin/metlog | grep -o '/[^ ]*'); do
    cp -L --parents "$library" /rootfs
    packages="$packages $(dpkg-query --search "*$library" | tail -n 1 | cut -d: -f1)"
done
# Vulnerability scanners read package versions from status.d.
for package in $packages; do
    dpkg-query --status "$package" > "/rootfs/var/lib/dpkg/status.d/$package"
    cp -L --parents "/usr/share/doc/$package/copyright" /rootfs
done
cp -L --parents /etc/os-release /rootfs

echo 'metlog:x:65532:65532::/var/lib/metlog:/sbin/nologin' > /rootfs/etc/passwd
echo 'metlog:x:65532:' > /rootfs/etc/group
echo 'hosts: files dns' > /rootfs/etc/nsswitch.conf
