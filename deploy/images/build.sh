#!/usr/bin/env bash
# Builds container images as OCI archives, without a registry and without a container engine.
#
#   build.sh broker | operator | all     compiles and packs      (root: images hold files of other owners)
#   build.sh pause                       the sandbox image of the local cluster, with a shell for looking around
#   build.sh kafka                       Kafka for pods of the local cluster, from what deploy/local/tools.sh has fetched
#   build.sh valkey | postgres           a database for pods of the local cluster, from tools.sh or packages.sh
#   build.sh released COMMIT             the broker of an earlier commit, with the commit as its tag, for upgrade tests
#
# With TIDEMILL_PROGRAMS=DIRECTORY, the broker, the CLI and the operator are taken from there instead of being compiled.
#
# Results: tidemill-<name>.tar in $TIDEMILL_IMAGE_FOLDER (default $TIDEMILL_CACHE/images), to be imported by
# `deploy/local/cluster.sh load`, `ctr images import`, `podman load` or `skopeo copy`.
# docs/decisions/0004-images-and-test-cluster-without-docker.md says why it is done this way.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
repo=$(cd "$here/../.." && pwd)
CACHE=${TIDEMILL_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/tidemill}
IMAGES=${TIDEMILL_IMAGE_FOLDER:-$CACHE/images}

die() { echo "build.sh: $*" >&2; exit 1; }

version() { sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' "$repo/Cargo.toml"; }

# The demo compiles with `quick`.
PROFILE=${TIDEMILL_PROFILE:-release}
# An image is named PREFIX<name>:TAG.
PREFIX=${TIDEMILL_IMAGE_PREFIX:-localhost/tidemill-}
TAG=${TIDEMILL_IMAGE_TAG:-$(version)}

# compile NAME...: --workspace would add the test features that the end-to-end tests enable.
compile() {
  local name programs=(-p tidemill-cli)
  for name in "$@"; do programs+=(-p "tidemill-$name"); done
  cargo build --profile "$PROFILE" --locked "${programs[@]}"
}

# Where cargo puts binaries.
binaries() {
  cargo metadata --no-deps --format-version 1 | sed "s|.*\"target_directory\":\"\([^\"]*\)\".*|\1/$PROFILE|"
}

# pack NAME IMAGE CONTEXT [ARCHIVE]: runs NAME.Containerfile on CONTEXT and writes the archive.
pack() {
  local name=$1 image=$2 context=$3 store=$work/store archive=$IMAGES/tidemill-${4:-$1}.tar
  # The store is temporary, and the driver vfs needs no support from the kernel. All timestamps are those of the commit, so
  # that equal content gives equal layers.
  local buildah=(buildah --root "$store/root" --runroot "$store/run" --storage-driver vfs)
  "${buildah[@]}" build --quiet --isolation chroot --layers --timestamp "$(commit_time)" --file "$here/$name.Containerfile" \
    --build-arg "VERSION=${image##*:}" --build-arg "REVISION=$(revision)" --tag "$image" "$context" >/dev/null
  rm -f "$archive.new"
  "${buildah[@]}" push --quiet "$image" "oci-archive:$archive.new:$image"
  mv "$archive.new" "$archive"
  printf '%s  %s compressed  %s\n' "$image" "$(size_of "$archive")" "$archive"
}

commit_time() { git -C "$repo" log -1 --format=%ct 2>/dev/null || echo 0; }
revision() { git -C "$repo" describe --always --abbrev=40 --dirty --exclude '*' 2>/dev/null || echo unknown; }
size_of() { du -h --apparent-size "$1" | cut -f1; }

build_pause() {
  local context=$work/pause
  mkdir -p "$context/bin"
  cp /bin/busybox "$context/bin/"
  for applet in sh cat echo grep ls mkdir nc nslookup ping rm sleep timeout wget; do ln -s busybox "$context/bin/$applet"; done
  pack pause localhost/tidemill-pause:1 "$context"
}

# Kafka's jars, this machine's Java, and what both need of this machine. Packing them takes a while, so the archive is kept.
build_kafka() {
  local root=$work/kafka/root java script sources
  # shellcheck source=../local/versions.env
  . "$here/../local/versions.env"
  java=$(readlink -f "$(command -v java)")
  sources=$(cat "$here"/{build.sh,kafka*} "${java%/bin/java}/release" <(echo "$KAFKA_VERSION") | sha256sum)
  [ "$(cat "$IMAGES/tidemill-kafka.sources" 2>/dev/null)" != "$sources" ] || return 0
  java=${java%/bin/java}
  mkdir -p "$root"/{bin,etc,opt/java,opt/kafka/bin}
  mkdir -m 1777 "$root/tmp"
  tar -C "$java" --dereference --exclude=lib/src.zip -cf - bin/java conf lib | tar -C "$root/opt/java" -xf -
  # Java's own libraries are there already.
  ldd /bin/bash "$java/bin/java" "$java/lib/server/libjvm.so" | grep -o '/[^ :]*\.so[^ :]*' | grep -v "^$java/" | sort -u |
    xargs cp --dereference --parents --target-directory "$root"
  cp /bin/bash /bin/busybox "$root/bin/"
  for script in sh cat cp ls mkdir; do ln -s busybox "$root/bin/$script"; done
  echo 'hosts: files dns' > "$root/etc/nsswitch.conf"
  cp -r "$CACHE/tools/kafka-$KAFKA_VERSION-$SLF4J_VERSION/jars" "$root/opt/kafka/libs"
  for script in server-start storage acls configs; do cp "$here/kafka-run.sh" "$root/opt/kafka/bin/kafka-$script.sh"; done
  pack kafka "localhost/tidemill-kafka:$KAFKA_VERSION" "$work/kafka"
  echo "$sources" > "$IMAGES/tidemill-kafka.sources"
}

# pack_database NAME: adds a shell, the user NAME and the system libraries to the programs in $work/NAME/root.
pack_database() {
  local name=$1 root=$work/$1/root applet
  mkdir "$root"/{bin,etc}
  mkdir -m 1777 "$root/tmp"
  # The official images have dash as their shell.
  cp /bin/dash "$root/bin/sh"
  cp /bin/busybox /usr/bin/timeout "$root/bin/"
  for applet in cat chmod cut grep ls mv rm sed seq sha1sum sleep sort uniq; do ln -s busybox "$root/bin/$applet"; done
  ldd "$root"/usr/local/bin/* | grep -o '/[^ :]*\.so[^ :]*' | grep -v "^$root/" | sort -u |
    xargs cp --dereference --parents --target-directory "$root"
  echo 'hosts: files dns' > "$root/etc/nsswitch.conf"
  echo "$name:x:999:999::/tmp:/bin/sh" > "$root/etc/passwd"
  pack "$name" "localhost/tidemill-$name:local" "$work/$name"
}

build_valkey() {
  local prefix=$work/valkey/root/usr/local tool
  # shellcheck source=../local/versions.env
  . "$here/../local/versions.env"
  tool=$CACHE/tools/valkey-$VALKEY_VERSION
  mkdir -p "$prefix"/{bin,lib}
  cp "$tool"/bin/valkey-{server,cli} "$prefix/bin/"
  ldd "$tool"/bin/valkey-{server,cli} | grep -o "$tool/[^ :]*\.so[^ :]*" | sort -u | xargs cp --target-directory "$prefix/lib"
  pack_database valkey
}

build_postgres() {
  local root=$work/postgres/root installed=(/usr/lib/postgresql/*/bin/initdb) prefix
  prefix=${installed[-1]%/bin/initdb}
  [ -d "$prefix" ] || die "PostgreSQL is missing; install it with deploy/local/packages.sh postgres"
  mkdir -p "$root/usr/local"
  cp -r --parents "$prefix"/bin/{initdb,pg_isready,postgres,psql} "$prefix"/lib/{dict_snowball,plpgsql}.so \
    "/usr/share/postgresql/${prefix##*/}" /usr/share/zoneinfo/{UTC,Etc} "$root"
  ln -s "../..$prefix/bin" "$root/usr/local/bin"
  pack_database postgres
}

# build_program NAME DIRECTORY [ARCHIVE]: the compiled DIRECTORY/tidemill-NAME on the base.
build_program() {
  local name=$1 binary context=$work/$1 base
  mkdir "$context"
  binary=$2/tidemill-$name
  base=$("$here/base.sh" "$binary")
  # An archive, because only that keeps owners.
  tar -C "$base" --sort=name --numeric-owner -cf "$context/base.tar" .
  cp "$binary" "$context/"
  # The CLI needs a subset of the broker's libraries. ARCHIVE is set only for earlier releases.
  if [ "$name" = broker ] && [ -z "${3:-}" ]; then cp "$2/tidemill" "$context/"; fi
  pack "$name" "$PREFIX$name:$TAG" "$context" "${3:-}"
  printf '    binary %s, base %s (%s)\n' "$(size_of "$binary")" "$(du -sh --apparent-size "$base" | cut -f1)" "$(tr '\n' ' ' < "$base/../packages")"
}

case $#,${1:-} in
  1,broker | 1,operator | 1,pause | 1,kafka | 1,valkey | 1,postgres) names=("$1") ;;
  1,all) names=(broker operator) ;;
  2,released) TAG=$2 ;;
  *) die "takes one of: broker, operator, pause, kafka, valkey, postgres, all, released COMMIT" ;;
esac
[ "$(id -u)" -eq 0 ] || die "packing images needs root: they hold files of other owners"
command -v buildah >/dev/null || die "buildah is missing; install it with deploy/local/packages.sh images"
umask 022
mkdir -p "$IMAGES"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
if [[ $1 =~ ^(pause|kafka|valkey|postgres)$ ]]; then
  "build_$1"
elif [ "$1" = released ]; then
  released=$("$here/../local/released.sh" "$2")
  install --strip "$released/tidemill-broker" "$work"
  build_program broker "$work" "broker-$2"
else
  cd "$repo"
  [ -n "${TIDEMILL_PROGRAMS:-}" ] || compile "${names[@]}"
  for name in "${names[@]}"; do build_program "$name" "${TIDEMILL_PROGRAMS:-$(binaries)}"; done
fi
