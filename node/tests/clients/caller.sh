#!/bin/sh
# See README.md. The first argument is `balsa`.
balsa=$1

put() {
    if [ "$2" = - ]; then
        "$balsa" -o json put "$1" 1
    else
        request="{\"key\": \"$(printf %s "$1" | base64)\", \"value\": \"MQ==\"}"
        "$balsa" -o json call KvStore/Put "$request" --idempotency-key "$2"
    fi
}

"$balsa" watch mark </dev/null &
while read -r name key; do
    echo "$name $(put "$name" "$key" 2>&1 | grep -m 1 '^{')" &
done
