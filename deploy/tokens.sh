#!/bin/sh
# Creates the join tokens for the services in deploy/compose.yaml, and writes them to deploy/.env.
# Each token is valid once, for an hour. Only its owner can read the file, because it also contains the admin token.
set -eu
cd "$(dirname "$0")"
compose=${COMPOSE:-docker compose}
umask 077
first=$($compose ps -q c1)
[ -n "$first" ] || { echo "c1 does not run: $compose up -d c1" >&2; exit 1; }
tries=0
until docker exec "$first" /tenon cluster ready --server https://127.0.0.1:7070 \
        --ca /data/tls/ca.crt >/dev/null 2>&1; do
    tries=$((tries + 1))
    [ "$tries" -lt 60 ] || { echo "c1 is not ready: $compose logs c1" >&2; exit 1; }
    sleep 1
done
# Only root in the container can read the file with the admin token.
admin=$(docker cp "$first:/data/admin.token" - | tar -xO)
token() {
    TENON_TOKEN=$admin docker exec -e TENON_TOKEN "$first" /tenon tokens join "$@" \
        --server https://127.0.0.1:7070
}
# An existing file may be readable by others, so a new one replaces it.
new=$(mktemp .env.XXXXXX)
trap 'rm -f "$new"' EXIT
{
    echo "TENON_TOKEN=$admin"
    echo "TENON_IMAGE=${TENON_IMAGE:-tenon}"
    echo "TENON_BOOTSTRAP=false"
    for node in C2 C3; do
        join=$(token --node)
        echo "TENON_JOIN_$node=$join"
    done
    for agent in a1 a2 a3; do
        join=$(token --agent "$agent")
        echo "TENON_JOIN_$(echo "$agent" | tr a-z A-Z)=$join"
    done
} >"$new"
mv -f "$new" .env
echo "the tokens are in deploy/.env" >&2
