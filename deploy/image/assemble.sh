#!/bin/sh
# Puts all files of the image into a new directory: assemble.sh EXECUTABLE DIRECTORY
set -eu
mkdir "$2"
install -m 755 "$1" "$2/ringfort"
cd "$2"
ln -s ringfort ringfort-router
mkdir -m 1777 data authority certificates backups
umask 022
mkdir -p etc/ssl/certs
# From Debian's package ca-certificates. Its bundle would also have the private CAs of this machine.
cat /usr/share/ca-certificates/mozilla/*.crt >etc/ssl/certs/ca-certificates.crt
