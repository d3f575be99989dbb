#!/bin/sh
# backup.sh DIRECTORY KEEP: writes a backup of the cluster to DIRECTORY, and deletes all but the
# newest KEEP. `latest` is a link to the newest. If the backup fails, no other one is deleted.
#
# BALSA_ENDPOINTS, BALSA_PEERS or BALSA_SOCKET names the cluster.
set -eu

directory=$1
keep=$2
name=balsa-$(date -u +%Y%m%dT%H%M%SZ).backup

# In Kubernetes, uses a certificate if there is one, since the peer port may require it.
tls=/etc/balsa-tls
set --
if [ -e $tls/tls.crt ]; then
    set -- --ca $tls/ca.crt --cert $tls/tls.crt --key $tls/tls.key
elif [ -e $tls/ca.crt ]; then
    echo "error: the servers have TLS, but this job has no certificate; create the Secret" \
        "balsa-backup-tls (docs/operating/backups.md)" >&2
    exit 1
fi

# From a run that was killed.
rm -rf "$directory"/balsa-*.partial-*
balsa backup "$directory/$name" "$@"
ln -sfn "$name" "$directory/latest"
if [ -e $tls/tls.crt ] && [ ! -e $tls/own.crt ]; then
    echo "warning: this job has the servers' private key; create the Secret balsa-backup-tls" \
        "(docs/operating/backups.md)" >&2
fi

# The shell sorts the names, and so the times.
set -- "$directory"/balsa-*.backup
while [ $# -gt "$keep" ]; do
    rm "$1"
    shift
done
