#!/usr/bin/env bash
# Checks that a broker without the default Cargo features rejects each config that needs one, before it touches any data.
#
#   small-broker.sh PROGRAM
set -euo pipefail
broker=$(realpath "$1")
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
cd "$work"

# rejects FEATURE ARGUMENT...
rejects() {
  local output status=0
  output=$(timeout 60 "$broker" "${@:2}" 2>&1) || status=$?
  [[ $status -eq 1 && $output == *"Cargo feature \`$1\`"*'cargo install'* && ! -e data ]] && return
  echo "small-broker.sh: '${*:2}' must report the feature $1 and create no data; it exited with $status: $output" >&2
  return 1
}

while read -r feature config; do
  echo "$config" > config.yaml
  rejects "$feature" serve --config config.yaml --data data
  rejects "$feature" check-config config.yaml
done <<'CASES'
kafka       kafka: {bootstrapServers: '127.0.0.1:1'}
kafka       bridges: [{name: b, kafka: {bootstrapServers: '127.0.0.1:1'}}]
kubernetes  coordination: kubernetes
databases   valkey: {address: '127.0.0.1:1'}
databases   postgres: {}
databases   hbase: {}
CASES
rejects kafka check-kafka
