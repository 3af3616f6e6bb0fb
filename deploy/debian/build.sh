#!/bin/bash
# Builds the Debian package: build.sh EXECUTABLE VERSION ARCHITECTURE COMPLETIONS OUTPUT
# COMPLETIONS is a directory with the files bash, zsh and fish. Runs in the root of the repository.
set -euo pipefail
executable=$1 version=$2 architecture=$3 completions=$4 output=$5
umask 022
tree=$(mktemp -d)
trap 'rm -rf "$tree"' EXIT
chmod 755 "$tree"

put() { install -D -m "$1" "$2" "$tree/$3"; }

put 755 "$executable" usr/bin/ringfort
ln -s ringfort "$tree/usr/bin/ringfort-router"
put 644 crates/ringfort/ringfort.example.toml etc/ringfort/ringfort.toml
put 644 crates/ringfort/ringfort-router.example.toml etc/ringfort/router.toml
for unit in ringfort ringfort-router; do
    put 644 "deploy/systemd/$unit.service" "usr/lib/systemd/system/$unit.service"
done
put 644 "$completions/bash" usr/share/bash-completion/completions/ringfort
put 644 "$completions/zsh" usr/share/zsh/vendor-completions/_ringfort
put 644 "$completions/fish" usr/share/fish/vendor_completions.d/ringfort.fish
put 644 LICENSE usr/share/doc/ringfort/copyright
gzip -9n <CHANGELOG.md >"$tree/usr/share/doc/ringfort/changelog.gz"

kib=$(du -sk "$tree" | cut -f1)
put 644 deploy/debian/conffiles DEBIAN/conffiles
for script in postinst prerm postrm; do
    put 755 "deploy/debian/$script" "DEBIAN/$script"
done
# With a tilde, 1.0.0-rc1 sorts before 1.0.0.
sed "s/@VERSION@/${version//-/\~}/; s/@ARCHITECTURE@/$architecture/; s/@KIB@/$kib/" deploy/debian/control >"$tree/DEBIAN/control"
(cd "$tree" && find usr -type f -exec md5sum {} + >DEBIAN/md5sums)
# Debian 11 cannot read zstd, which is Ubuntu's default.
dpkg-deb --root-owner-group -Zxz --build "$tree" "$output"
