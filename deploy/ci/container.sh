#!/usr/bin/env bash
# Runs the broker image with the settings of docs/standalone.md. It needs root.
#
#   container.sh ARCHIVE
#
# The script starts its own containerd in private network, mount and PID namespaces, which end with the script.
set -euo pipefail
page=$(dirname "${BASH_SOURCE[0]}")/../../docs/standalone.md
archive=${1:?container.sh takes an image archive}
if [ $# -eq 1 ]; then
  work=$(mktemp -d)
  trap 'rm -rf "$work"' EXIT
  unshare --net --pid --kill-child --mount-proc "$0" "$archive" "$work"
  exit
fi
work=$2

die() { echo "container.sh: $*" >&2; exit 1; }
own_ctr() { ctr --address "$work/containerd.sock" --namespace "tidemill-${work##*.}" "$@"; }
# section HEADING: that part of the page.
section() { sed -n "/^## $1/,/^## /p" "$page"; }
# This address is reachable only if the broker listens on all addresses.
client() { timeout 30 "mosquitto_$1" -h 127.0.0.2 -p "$port" -q 1 "${@:2}"; }

await() {
  local limit=$((SECONDS + 60))
  until "$@" > "$work/await.log" 2>&1; do
    [ $SECONDS -lt $limit ] || die "timed out: $*"
    sleep 0.2
  done
}

# start HEADING: runs a new container with the image, variables, port and volume of that section.
start() {
  local text variables volume
  text=$(section "$1")
  mapfile -t variables < <(grep -oP 'TIDEMILL_\w+(=|: )\S+' <<< "$text" | sed 's/: /=/; s/^/--env=/')
  port=$(grep -m1 -oP '(-p |- ")\d+:\K\d+' <<< "$text")
  volume=$(grep -m1 -oP 'tidemill-data:\K/\S+' <<< "$text")
  # Docker initializes a named volume from the image, including the owner of the directory.
  [ -d "$work/volume" ] || cp -a "$work/image$volume" "$work/volume"
  own_ctr run --rm --snapshotter native --cgroup '' --net-host --read-only "${variables[@]}" \
    --mount "type=bind,src=$work/volume,dst=$volume,options=rbind:rw" \
    --mount "type=bind,src=$work/password,dst=/run/secrets/mqtt-password,options=rbind:ro" \
    "$(grep -m1 -oP 'localhost/tidemill-broker:\S+' <<< "$text")" broker > "$work/broker.log" 2>&1 &
  container=$!
  await client pub "${login[@]}" -t ready -n
  ! client pub -t a -n 2>/dev/null || die "$1: an anonymous client was accepted"
  ! client pub -u anna -P wrong -t a -n 2>/dev/null || die "$1: a wrong password was accepted"
}

stop() {
  own_ctr tasks kill broker
  wait "$container" || die "the broker exited with status $?"
  ! grep -q change-me "$work/broker.log" || die "the broker logged the password"
}

trap '[ $? -eq 0 ] || tail -n 20 "$work"/*.log' EXIT
ip link set lo up
mount -t tmpfs tmpfs /run
cat > "$work/containerd.toml" <<TOML
version = 2
disabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt"]
TOML
containerd --config "$work/containerd.toml" --root "$work/root" --state "$work/state" \
  --address "$work/containerd.sock" > "$work/containerd.log" 2>&1 &
await own_ctr version
own_ctr images import --snapshotter native "$archive" > /dev/null
mkdir "$work/image"
own_ctr images mount --snapshotter native "$(own_ctr images list --quiet)" "$work/image" > /dev/null
echo change-me > "$work/password"
chmod 644 "$work/password"
login=(-u anna -P change-me)

start 'Run with Docker'
client sub "${login[@]}" -c -i reader -t orders -E
client pub "${login[@]}" -t orders -m stored
stop
start 'Run with Compose'
[ "$(client sub "${login[@]}" -c -i reader -t orders -C 1)" = stored ] || die "the queued message was lost"
stop
echo "container.sh: the Docker and Compose settings work"
