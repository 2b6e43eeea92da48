#!/usr/bin/env bash
# Builds tidemill-broker and tidemill-operator of a commit from this repository's history, and prints their directory.
#
#   released.sh COMMIT
#
# The binaries are debug builds. They are cached in $TIDEMILL_CACHE/released/<full commit id>. The build has a temporary
# target directory, so it changes neither the working tree nor the caller's target directory.
#
# With TIDEMILL_RELEASED_PROGRAMS=DIRECTORY, it builds nothing and prints that directory.
set -euo pipefail
repo=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
CACHE=${TIDEMILL_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/tidemill}

die() { echo "released.sh: $*" >&2; exit 1; }

# copy_dependencies FROM TO: copies the compiled third-party crates of a profile directory. Cargo checks their versions,
# features and flags. It checks workspace crates only by modification time, so those are never copied.
copy_dependencies() (
  [ -d "$1/deps" ] || return 0
  mkdir -p "$2"
  cd "$1"
  # Cargo holds this lock while it writes to the directory.
  exec 7>>.cargo-lock
  flock 7
  {
    find .fingerprint build -mindepth 1 -maxdepth 1 ! -name 'tidemill*' -print0
    find deps -maxdepth 1 \( -name '*.rlib' -o -name '*.rmeta' -o -name '*.so' -o -name '*.d' \) ! -name '*tidemill*' -print0
  } | xargs -0 cp --archive --reflink=auto --parents --target-directory "$2"
)

build() {
  local own_target=${CARGO_TARGET_DIR:-$repo/target}
  echo "building $commit (once, kept in $result)" >&2
  "$repo/deploy/local/packages.sh" build
  rm -rf "$work"
  trap 'rm -rf "$work"' EXIT
  mkdir -p "$work/source" "$work/bin"
  git -C "$repo" archive "$commit" | tar -x -C "$work/source"
  copy_dependencies "$own_target/debug" "$work/target/debug"
  # --workspace, --examples and --config select the dependency features and flags that the tests use, so the copied crates fit.
  (cd "$work/source" && CARGO_TARGET_DIR=$work/target CARGO_INCREMENTAL=0 TIDEMILL_COMMIT=${commit:0:7} \
    cargo --config 'profile.dev.package."*".debug=false' build --locked --workspace --examples --bin tidemill-broker --bin tidemill-operator)
  cp "$work"/target/debug/tidemill-{broker,operator} "$work/bin/"
  mv -T "$work/bin" "$result"
}

[ $# -eq 1 ] || die "usage: released.sh COMMIT"
[ -z "${TIDEMILL_RELEASED_PROGRAMS:-}" ] || exec realpath --canonicalize-existing "$TIDEMILL_RELEASED_PROGRAMS"
commit=$(git -C "$repo" rev-parse --quiet --verify --end-of-options "$1^{commit}") ||
  die "'$1' is not a commit of this repository; in a shallow clone, run 'git fetch --unshallow' first"
mkdir -p "$CACHE/released"
releases=$(cd "$CACHE/released" && pwd)
result=$releases/$commit
work=$releases/.build
if [ ! -d "$result" ]; then
  exec 9>"$releases/.lock"
  flock 9
  [ -d "$result" ] || build >&2
fi
echo "$result"
