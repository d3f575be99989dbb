#!/bin/sh
# backup.sh DIRECTORY KEEP: writes a backup of the cluster to DIRECTORY, and deletes all but the
# newest KEEP. `latest` is a link to the newest. If the backup fails, no other one is deleted.
#
# BALSA_ENDPOINTS, BALSA_PEERS or BALSA_SOCKET names the cluster, and BALSA_CREDENTIALS the
# directory with the CA and a token or a certificate.
set -eu

directory=$1
keep=$2
name=balsa-$(date -u +%Y%m%dT%H%M%SZ).backup

# From a run that was killed.
rm -rf "$directory"/balsa-*.partial-*
balsa backup "$directory/$name"
ln -sfn "$name" "$directory/latest"

# The shell sorts the names, and so the times.
set -- "$directory"/balsa-*.backup
while [ $# -gt "$keep" ]; do
    rm "$1"
    shift
done
