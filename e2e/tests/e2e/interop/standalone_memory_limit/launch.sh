#!/usr/bin/env bash
# Runs PROGRAM in CGROUP. As in a container, a private mount makes that cgroup the root of HIERARCHY.
set -euo pipefail

echo $$ > "${CGROUP:?}/cgroup.procs"
# shellcheck disable=SC2016 # The inner shell expands the variables.
exec unshare --mount --propagation private sh -c 'mount --bind "$CGROUP" "$HIERARCHY" && exec "$PROGRAM" "$@"' sh "$@"
