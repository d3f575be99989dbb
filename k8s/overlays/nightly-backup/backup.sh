#!/bin/sh
# backup.sh DIRECTORY KEEP: writes a backup of the cluster to DIRECTORY, and deletes all but the
# newest KEEP of that cluster. `latest` is a link to the newest. If the backup fails, no other one
# is deleted. Backups of other clusters always stay: this one may have begun empty after a loss.
#
# BALSA_ENDPOINTS, BALSA_PEERS or BALSA_SOCKET names the cluster, and BALSA_CREDENTIALS the
# directory with the CA and a token or a certificate.
set -eu

directory=$1
keep=$2
name=balsa-$(date -u +%Y%m%dT%H%M%SZ).backup

# The 32 digits with which the header begins (docs/internals/formats.md#a-backup).
cluster_of() {
    dd if="$1" bs=1 skip=21 count=32 2>/dev/null | LC_ALL=C tr -cd 0-9a-f
}

# From a run that was killed.
rm -rf "$directory"/balsa-*.partial-*
balsa backup "$directory/$name"
ln -sfn "$name" "$directory/latest"

cluster=$(cluster_of "$directory/$name")
if [ ${#cluster} != 32 ]; then
    echo "$directory/$name names no cluster, so no old backup is deleted" >&2
    exit 1
fi

# The shell sorts the names, and so the times.
set --
for file in "$directory"/balsa-*.backup; do
    if [ "$(cluster_of "$file")" = "$cluster" ]; then
        set -- "$@" "$file"
    else
        echo "$file is of another cluster, and stays until you delete it"
    fi
done
while [ $# -gt "$keep" ]; do
    rm "$1"
    shift
done
