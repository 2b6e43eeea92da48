#!/usr/bin/env bash
# Makes in dist/ what a release consists of, as far as this machine can: programs and images are for its architecture, and
# images need root on a Debian system. `make dist` calls this; docs/contributing/releasing.md says what to do with it.
#
#   dist.sh [TAG [REGISTRY [PART...]]]    parts: charts manifest programs images; all by default
#
# TAG is a semantic version without a `v`, by default that of the workspace. REGISTRY is where REGISTRY/broker and
# REGISTRY/operator will be pulled from; charts and install.yaml name them. Without REGISTRY, the images are
# localhost/tidemill-broker and localhost/tidemill-operator.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
repo=$(cd "$here/../.." && pwd)
cd "$repo"
# shellcheck source=../local/versions.env
. deploy/local/versions.env
export TIDEMILL_CACHE=${TIDEMILL_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/tidemill}
helm=$TIDEMILL_CACHE/tools/helm-$HELM_VERSION/bin/helm
tag=${1:-$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' Cargo.toml)}
image_prefix=localhost/tidemill-
[ -z "${2:-}" ] || image_prefix=$2/
out=${TIDEMILL_DIST:-$repo/dist}
parts=("${@:3}")
[ ${#parts[@]} -gt 0 ] || parts=(charts manifest programs images)

die() { echo "dist.sh: $*" >&2; exit 1; }

platform() {
  local machine
  machine=$(uname -m)
  case $machine in
    x86_64) machine=amd64 ;;
    aarch64) machine=arm64 ;;
    *) ;;
  esac
  echo "$(uname -s | tr '[:upper:]' '[:lower:]')-$machine"
}

programs() {
  local name folder=tidemill-$tag-$platform cli=tidemill-cli-$tag-$platform target
  cargo build --release --locked -p tidemill-broker -p tidemill-operator -p tidemill-cli
  target=$(cargo metadata --no-deps --format-version 1 | sed 's/.*"target_directory":"\([^"]*\)".*/\1/')
  mkdir "$work/$cli"
  cp LICENSE "$target/release/tidemill" "$work/$cli/"
  for name in kubectl-tidemill kubectl_complete-tidemill; do ln -s tidemill "$work/$cli/$name"; done
  cp -a "$work/$cli" "$work/$folder"
  for name in broker operator; do cp "$target/release/tidemill-$name" "$work/$folder/"; done
  for name in "$folder" "$cli"; do tar -C "$work" --owner=0 --group=0 -czf "$out/$name.tar.gz" "$name"; done
}

images() {
  local name
  if [ "$(id -u)" -ne 0 ] || ! command -v dpkg-query >/dev/null; then
    echo "dist.sh: no images: they need root on a Debian system" >&2
    return 0
  fi
  deploy/local/packages.sh images
  TIDEMILL_IMAGE_PREFIX=$image_prefix TIDEMILL_IMAGE_TAG=$tag TIDEMILL_IMAGE_FOLDER=$work/images deploy/images/build.sh all
  for name in broker operator; do mv "$work/images/tidemill-$name.tar" "$out/tidemill-$name-$tag-$platform.oci.tar"; done
}

# The charts, with the images of this release as their default.
charts() {
  local chart
  cp -r charts "$work/charts"
  sed -e "s|^  repository: .*|  repository: ${image_prefix}operator|" -e "s|^brokerImage: .*|brokerImage: ${image_prefix}broker:$tag|" \
    charts/tidemill/values.yaml > "$work/charts/tidemill/values.yaml"
  for chart in "$work"/charts/*/; do
    "$helm" package "$chart" --version "$tag" --app-version "$tag" --destination "$out" >/dev/null
  done
}

# The same for those who do not use Helm: `kubectl apply -f install.yaml`.
manifest() {
  local namespace=tidemill-system
  {
    cat crds/mqttclusters.yaml
    echo ---
    cat crds/mqttusers.yaml
    printf -- '---\napiVersion: v1\nkind: Namespace\nmetadata:\n  name: %s\n' "$namespace"
    "$helm" template tidemill "$out/tidemill-$tag.tgz" --skip-tests --namespace "$namespace" --kube-version "$KUBERNETES_VERSION" |
      sed -e '/helm\.sh\/chart: /d' -e '/managed-by: Helm/d'
  } > "$out/install.yaml"
}

[[ $tag =~ ^[0-9]+\.[0-9]+\.[0-9]+(-[0-9A-Za-z.-]+)?$ ]] || die "'$tag' is no semantic version like 1.2.3 or 1.2.3-rc.1"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
platform=$(platform)
deploy/local/packages.sh build
deploy/local/tools.sh helm
rm -rf "$out"
mkdir -p "$out"
for part in "${parts[@]}"; do "$part"; done
(cd "$out" && sha256sum -- * > "$work/sums" && mv "$work/sums" SHA256SUMS)
ls -lh "$out"
