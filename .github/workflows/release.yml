# Builds and checks the files of a release for a tag such as v1.2.3, and attaches them to a draft.
# docs/internals/releasing.md describes the steps around it.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  dist:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # The binary runs wherever the C library is at least as new as this image's.
    container: rust:1.95-bookworm
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: cargo xtask setup deployment guides python-client typescript-client wheel
      - run: cargo xtask dist
      - run: cargo xtask check-dist
      - name: The tag names the version of the binary
        run: test "$(target/release/tollgate --version)" = "tollgate ${GITHUB_REF_NAME#v}"
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ runner.arch }}
          path: target/dist
          if-no-files-found: error

  draft:
    needs: [ci, dist]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
      # The clients and the chart do not depend on the processor, so one copy of them is kept.
      - name: Join the files of both processors
        run: |
          (cd X64 && sha256sum --check SHA256SUMS)
          (cd ARM64 && sha256sum --check SHA256SUMS)
          mv ARM64/*-linux.tar.gz ARM64/*.deb X64
          rm X64/SHA256SUMS
          (cd X64 && sha256sum -- *) >SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Tollgate ${GITHUB_REF_NAME#v}" --notes "See CHANGELOG.md." X64/* SHA256SUMS
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
