name: Tag

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-latest
    timeout-minutes: 240
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/tools
      - run: cargo xtask release
      - run: cargo xtask release --arch arm64
      - uses: actions/upload-artifact@v7
        with:
          name: unsigned
          path: target/downloads

  # The key is in a job of its own, in which none of the product's dependencies is compiled.
  sign:
    needs: build
    runs-on: ubuntu-latest
    environment: release
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: unsigned
          path: target/downloads
      - run: printenv RELEASE_KEY >/dev/shm/key && cargo xtask sign /dev/shm/key
        env:
          RELEASE_KEY: ${{ secrets.RELEASE_KEY }}
      - uses: actions/upload-artifact@v7
        with:
          name: downloads
          path: target/downloads
