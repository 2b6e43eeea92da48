# A tag v1.2.3 becomes a release: programs and images for two architectures, charts, install.yaml. Started by hand it only
# builds, to see whether a release would work. docs/contributing/releasing.md tells the whole way.
name: Release
on:
  push:
    tags: ["v*"]
  workflow_dispatch:
permissions:
  contents: read

jobs:
  dist:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # Images hold the libraries of the machine that builds them, and programs need its C library or a newer one: Debian 12.
    # Packing an image mounts folders.
    container:
      image: rust:1-bookworm
      options: --privileged
    timeout-minutes: 120
    env:
      TAG: ${{ github.ref_type == 'tag' && github.ref_name || 'v0.0.0-trial' }}
      REGISTRY: ghcr.io/${{ github.repository }}
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-go@v6
        with:
          go-version: stable
          cache: false
      - name: make dist
        run: |
          git config --system --add safe.directory "$PWD"
          make dist "TAG=${TAG#v}" "REGISTRY=${REGISTRY,,}"
        shell: bash
      - name: Check the CLI archive
        run: |
          tar -C /tmp --strip-components=1 -xzf dist/tidemill-cli-*.tar.gz
          /tmp/kubectl-tidemill --version
      - uses: actions/upload-artifact@v6
        with:
          name: dist-${{ runner.arch }}
          path: dist/
          if-no-files-found: error

  publish:
    if: github.ref_type == 'tag'
    needs: dist
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
      REGISTRY: ghcr.io/${{ github.repository }}
    steps:
      - uses: actions/checkout@v6
      # Later ones overwrite equal names, which are the charts and install.yaml: the same content.
      - uses: actions/download-artifact@v7
        with:
          path: dist
          merge-multiple: true
      - name: Images
        run: |
          buildah login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<< "$GH_TOKEN"
          deploy/release/push-images.sh "${GITHUB_REF_NAME#v}" "docker://${REGISTRY,,}"
      - name: Release
        run: |
          cd dist
          rm SHA256SUMS
          sha256sum -- * > ../SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --verify-tag --draft --generate-notes -- * ../SHA256SUMS
