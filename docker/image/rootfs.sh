#!/bin/sh
# Assembles a layer of the images in ROOT: a binary, the libraries it links, root certificates and a user.
# Usage, in a build stage, from the root of the repository: rootfs.sh ROOT BINARY
set -eu
root=$1
binary=$root/usr/bin/$(basename "$2")
install -D -m 755 "$2" "$binary"
# Fails here, and not in production, if the binary needs a newer glibc than this stage has.
"$binary" check --config docker/image/metlog.toml
install -D -m 644 docker/image/metlog.toml "$root"/etc/metlog/metlog.toml
install -D -m 644 -t "$root"/usr/share/doc/metlog LICENSE-*
install -d "$root"/var/lib/dpkg/status.d
install -d -m 1777 "$root"/tmp

packages=ca-certificates
cp -L --parents /etc/ssl/certs/ca-certificates.crt "$root"
# Kafka's TLS uses OpenSSL, which looks for them here.
install -d "$root"/usr/lib/ssl
ln -s /etc/ssl/certs/ca-certificates.crt "$root"/usr/lib/ssl/cert.pem
for library in $(ldd "$binary" | grep -o '/[^ ]*'); do
    cp -L --parents "$library" "$root"
    packages="$packages $(dpkg-query --search "*$library" | tail -n 1 | cut -d: -f1)"
done
# Vulnerability scanners read package versions from status.d.
for package in $packages; do
    dpkg-query --status "$package" > "$root/var/lib/dpkg/status.d/$package"
    cp -L --parents "/usr/share/doc/$package/copyright" "$root"
done
cp -L --parents /etc/os-release "$root"

echo 'metlog:x:65532:65532::/var/lib/metlog:/sbin/nologin' > "$root"/etc/passwd
echo 'metlog:x:65532:' > "$root"/etc/group
echo 'hosts: files dns' > "$root"/etc/nsswitch.conf
