#!/usr/bin/env bash
# Pushes the images in dist/: for each program one name that stands for all architectures. Needs buildah, logged in
# (`buildah login`).
#
#   push-images.sh TAG DESTINATION    such as: push-images.sh 0.3.0 docker://registry.example.com/tidemill
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../../dist"
tag=${1:?push-images.sh takes a tag}
destination=${2:?push-images.sh takes a destination, such as docker://registry.example.com/tidemill}

for name in broker operator; do
  list=localhost/tidemill-release-$name:$tag
  buildah manifest rm "$list" >/dev/null 2>&1 || true
  buildah manifest create "$list" >/dev/null
  for archive in "tidemill-$name-$tag"-*.oci.tar; do buildah manifest add "$list" "oci-archive:$PWD/$archive" >/dev/null; done
  buildah manifest push --all "$list" "$destination/$name:$tag"
  buildah manifest rm "$list" >/dev/null
  echo "pushed $destination/$name:$tag"
done
